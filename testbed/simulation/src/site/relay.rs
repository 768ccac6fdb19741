//! Check-ins: the daemons and the nodes merge their holds, with the code that the programs use.

use super::daemon::Daemon;
use super::host::Process;
use super::omissions::Omission;
use super::time;
use crate::world::World;
use api::holds::Holds;
use recovery::decide::holds;

/// Steps between two check-ins of a daemon.
pub const CHECK_IN_STEPS: u64 = 10;

impl World {
    /// The daemon checks in at every node that it reaches, and reads the files of the silent nodes on its host.
    pub fn check_in(&mut self, number: usize, daemon: &mut Daemon) {
        let Some(own) = daemon.history().map(|history| history.holds()) else { return };
        for at in 0..self.nodes.len() {
            let host = &mut self.site.hosts[at];
            let listens = matches!(host.process, Process::Up | Process::Failed | Process::Stray { .. });
            let answers = listens && self.nodes[at].paused_until <= self.now && !daemon.deaf.contains(&at);
            if answers && !daemon.dry_run {
                host.check_ins.insert(format!("daemon-{number}"), (daemon.state(self.now), self.now));
            }
            if answers && !daemon.dry_run && host.holds != own {
                host.holds.merge(&own);
            }
            if (answers || daemon.local.contains(&at)) && daemon.relayed != host.holds {
                daemon.relayed.merge(&host.holds);
            }
        }
    }

    /// Before it decides, the daemon adopts what the nodes have relayed.
    pub fn adopt_holds(&mut self, daemon: &mut Daemon) {
        let Some(history) = daemon.history() else { return };
        let (own, relayed) = (history.holds(), &daemon.relayed);
        let heeded = match daemon.omission {
            Omission::PauseRelay => Holds { take_overs: relayed.take_overs.clone(), ..Holds::default() },
            Omission::TakeOverRelay => Holds { pause: relayed.pause.clone(), ..Holds::default() },
            _ => relayed.clone(),
        };
        let records = holds::adopt(history, &heeded.into(), time(self.now));
        if records.iter().any(|record| record.pause_version.is_some()) {
            self.faults.count("pause or resume relayed");
        }
        if records.iter().any(|record| record.take_over.is_some()) {
            self.faults.count("take-over relayed");
        }
        daemon.told.merge(&own);
        if daemon.write_all(&records, self.now) {
            daemon.told.merge(&daemon.relayed);
        }
    }
}
