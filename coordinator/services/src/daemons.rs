//! Check-ins of recovery daemons. Through the nodes, the daemons learn of each other and of *holds* (an operator's
//! pauses and take-overs), even without a quorum. The monitor learns from the nodes what the daemons are doing.
//!
//! Each check-in *brings* the daemon's copy of the holds, and the node merges it with its own. A hold has a version, and
//! the higher version wins. So an operator lifts a hold by issuing a higher version. A hold is *liftable* if its version
//! is low enough for that, and the node accepts no other holds.

mod kept_holds;

pub use kept_holds::KeptHolds;

use api::check_in::{DaemonFacts, FullCheckIn};
use api::holds::{MAX_TAKE_OVERS, TakeOver, max_version};
use api::name::{MAX_NODE_ID_BYTES, one_line};
use api::service::{DaemonContact, MAX_DAEMONS, MAX_NOTE_CHARS, MAX_NOTES};
use api::witness::{DaemonState, HeldIncident};
use coordinator_core::members::checks::MAX_MEMBERS;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a silent daemon stays listed.
const REMEMBERED: Duration = Duration::from_secs(86_400);

/// The daemons that have checked in at this node, and their holds.
pub struct Daemons {
    /// Each daemon's last check-in and when it came, the most recent first.
    check_ins: Mutex<Vec<(FullCheckIn, Instant)>>,
    /// The newest holds, which may not be saved yet.
    holds: Mutex<KeptHolds>,
    /// The holds in the file; locked while the file is written.
    saved: Arc<tokio::sync::Mutex<KeptHolds>>,
    /// The file in which the holds are saved.
    path: PathBuf,
}

impl Daemons {
    pub fn open(data_dir: &Path) -> std::io::Result<Daemons> {
        let path = data_dir.join(api::holds::FILE);
        let saved = KeptHolds::read(&program::durable::read_or_empty(&path)?);

        // Earlier releases accepted any version, so the file may have holds that must be made liftable or dropped.
        let liftable = KeptHolds { holds: saved.holds.clone().liftable(now_ms()), ..saved.clone() };
        Ok(Daemons {
            check_ins: Mutex::default(),
            holds: Mutex::new(liftable),
            saved: Arc::new(saved.into()),
            path,
        })
    }

    /// Lists the daemons that have checked in recently, and forgets the others.
    pub fn contacts(&self) -> Vec<DaemonContact> {
        let mut check_ins = self.check_ins.lock();
        check_ins.retain(|(_, at)| at.elapsed() < REMEMBERED);
        check_ins.iter().map(|(daemon, at)| daemon.contact(at.elapsed().as_millis() as u64)).collect()
    }

    /// The newest holds that any daemon has brought.
    pub fn holds(&self) -> KeptHolds {
        self.holds.lock().clone()
    }

    /// The last state of each daemon that sends one, by its id.
    pub fn states(&self) -> BTreeMap<String, DaemonState> {
        let check_ins = self.check_ins.lock();
        check_ins.iter().filter_map(|(daemon, _)| Some((daemon.id.clone(), daemon.state.clone()?))).collect()
    }

    /// The last facts of each daemon that sends any, by its id.
    pub fn facts(&self) -> BTreeMap<String, DaemonFacts> {
        let check_ins = self.check_ins.lock();
        check_ins.iter().filter_map(|(daemon, _)| Some((daemon.id.clone(), daemon.facts.clone()?))).collect()
    }

    /// Records a check-in and returns the newest holds. Refuses a check-in with a hold that is not liftable.
    pub fn check_in(&self, mut daemon: FullCheckIn) -> Result<KeptHolds, String> {
        sanitize(&mut daemon);

        let brought = daemon.holds();
        let now_ms = now_ms();
        // `liftable` changes only the holds whose version is too high.
        let are_all_liftable = brought.clone().liftable(now_ms) == brought;
        if !are_all_liftable {
            let why =
                format!("the `version` of a pause or take-over must be at most {}", max_version(now_ms));
            return Err(why);
        }

        // Take `pause_ends` out of the check-in before that is stored, because `sanitize` does not limit its size. The
        // merge does limit it: it keeps an end time only for each pause that the node keeps.
        let pause_ends = daemon.pause_ends.take();
        let pauses = daemon.pauses.take().unwrap_or_default().sanitized(now_ms);
        let holds = self.merge(&KeptHolds::new(brought, pauses, pause_ends));

        // A caller without an id is not a daemon, so it is not listed.
        if !daemon.id.is_empty() {
            self.record(daemon);
        }
        Ok(holds)
    }

    fn record(&self, daemon: FullCheckIn) {
        let mut check_ins = self.check_ins.lock();
        check_ins.retain(|(known, _)| known.id != daemon.id);
        check_ins.insert(0, (daemon, Instant::now()));
        check_ins.truncate(MAX_DAEMONS);
    }

    /// Ids of the daemons whose last check-in had exactly these take-overs.
    pub fn ids_with_take_overs(&self, take_overs: &[TakeOver]) -> Vec<String> {
        let check_ins = self.check_ins.lock();
        let informed = check_ins.iter().filter(|(daemon, _)| daemon.take_overs == take_overs);
        informed.map(|(daemon, _)| daemon.id.clone()).collect()
    }

    /// Merges `brought` into the node's holds, and returns the result. The file is saved in the background. If
    /// saving fails, the next call tries again.
    fn merge(&self, brought: &KeptHolds) -> KeptHolds {
        let mut kept = self.holds.lock();
        kept.merge(brought);

        // If an earlier save still has the lock, a later check-in saves the change.
        if let Ok(mut saved) = Arc::clone(&self.saved).try_lock_owned()
            && *saved != *kept
        {
            let path = self.path.clone();
            let kept = kept.clone();
            tokio::task::spawn_blocking(move || -> std::io::Result<()> {
                program::durable::replace(&path, &serde_json::to_vec(&kept)?)?;
                *saved = kept;
                Ok(())
            });
        }
        kept.clone()
    }
}

fn now_ms() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0)
}

fn sanitize_take_overs(take_overs: &mut Vec<TakeOver>) {
    take_overs.truncate(MAX_TAKE_OVERS);
    take_overs.shrink_to_fit();
    for TakeOver { kind, nodes, by, .. } in take_overs {
        *nodes = sanitized_nodes(nodes);
        [kind, by].into_iter().for_each(|text| *text = one_line(text, MAX_NODE_ID_BYTES));
    }
}

fn sanitize_state(state: &mut DaemonState) {
    let clean = |text: &mut String| *text = one_line(text, MAX_NOTE_CHARS);
    state.guards = sanitized_nodes(&state.guards);
    state.webhook.iter_mut().for_each(clean);
    let limits = state.limits.iter().take(MAX_MEMBERS);
    state.limits = limits.map(|(key, value)| (one_line(key, MAX_NODE_ID_BYTES), *value)).collect();

    for incidents in [&mut state.incidents, &mut state.suspected] {
        incidents.truncate(MAX_NOTES);
        incidents.shrink_to_fit();
        for HeldIncident { id, cause, nodes, evidence, instruction, .. } in incidents {
            *nodes = sanitized_nodes(nodes);
            [id, cause, evidence, instruction].into_iter().for_each(clean);
        }
    }
}

fn sanitized_nodes(nodes: &[String]) -> Vec<String> {
    nodes.iter().take(MAX_MEMBERS).map(|node| one_line(node, MAX_NODE_ID_BYTES)).collect()
}

/// Limits the length of the texts and lists in a check-in, and puts each text on one line.
fn sanitize(check_in: &mut FullCheckIn) {
    sanitize_take_overs(&mut check_in.take_overs);
    check_in.state.iter_mut().for_each(sanitize_state);
    check_in.facts.iter_mut().for_each(DaemonFacts::bound);

    let clean = |text: &mut String| *text = one_line(text, MAX_NOTE_CHARS);
    let FullCheckIn { id, host, listen, pause, notes, .. } = check_in;
    [id, host, listen].into_iter().chain(&mut pause.why).for_each(clean);

    notes.truncate(MAX_NOTES);
    notes.shrink_to_fit();
    for note in notes {
        note.nodes = sanitized_nodes(&note.nodes);
        [&mut note.cause, &mut note.status]
            .into_iter()
            .chain(&mut note.host_evidence)
            .chain(&mut note.retry)
            .for_each(clean);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_facts_of_a_daemon_are_relayed_within_bounds_until_it_sends_none() {
        let folder = tempfile::tempdir().unwrap();
        let daemons = Daemons::open(folder.path()).unwrap();
        let check_in = |fields| daemons.check_in(serde_json::from_value(fields).unwrap()).unwrap();

        let long = "x".repeat(10_000);
        let repair = json!({"cause": "hung", "host_evidence": long, "explanation": {"reason": long}});
        check_in(json!({"id": "d1", "facts": {"host": "a\nb", "repairs": vec![repair; 200]}}));
        let facts = &daemons.facts()["d1"];
        assert_eq!((facts.host.as_str(), facts.repairs[0].cause.as_str()), ("a b", "hung"));
        assert!(json!(facts).to_string().len() <= 64 << 10);

        check_in(json!({"id": "d1"}));
        assert!(daemons.facts().is_empty());
    }
}
