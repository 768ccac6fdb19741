//! IO. The nodes that the daemon asks for reports, and their addresses.
//!
//! The *roster* is the list of those nodes. It begins with the addresses in the config, which are called *seeds*, and
//! gains the other members that the nodes report. It is saved in `recovery_dir`, so that it survives a restart.

use crate::config::{Config, is_this_host};
use crate::paths::{self, Writer};
use api::cluster::Report;
use program::condition::Reason;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tokio::sync::watch;
use triage::evidence::roster::{self, Change, Roster, Target};
use triage::{ClusterView, NodeReport, ScrapeFailure};

/// The most bytes that are read of the saved roster.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The current address of each node in the roster, by node id. Other tasks follow the roster through this channel.
pub type Directory = watch::Receiver<BTreeMap<String, Target>>;

/// The nodes that the daemon asks for reports.
#[derive(Debug)]
pub struct Members {
    roster: Roster,
    /// The roster as it was last read from `file` or written to it.
    saved: Roster,
    file: PathBuf,
    /// The addresses in the config, by node id.
    configured: BTreeMap<String, String>,
    directory: watch::Sender<BTreeMap<String, Target>>,
}

impl Members {
    /// Loads the members that an earlier daemon has saved, and adds the nodes of the config.
    pub fn load(config: &Config) -> Self {
        let file = config.recovery_dir.join(roster::FILE);
        let mut roster = read_saved_roster(&file, config).unwrap_or_default();
        let configured: BTreeMap<_, _> =
            config.nodes.iter().map(|node| (node.id.clone(), node.address())).collect();
        roster.set_seeds(config.nodes.iter().map(|node| node.address()).collect());
        configured.iter().for_each(|(id, address)| roster.name_seed(id, address));
        Members {
            directory: watch::Sender::new(roster.by_node()),
            saved: roster.clone(),
            roster,
            file,
            configured,
        }
    }

    pub fn directory(&self) -> Directory {
        self.directory.subscribe()
    }

    pub(super) fn targets(&self) -> Vec<Target> {
        self.roster.targets()
    }

    /// Updates the address of each member that has answered at a new one. It also removes from `answers` those that come
    /// from no address of the roster.
    pub(super) fn follow_moves(&mut self, answers: &mut Vec<NodeReport>) {
        let changes = self.roster.apply_moves_and_filter_answers(answers);
        self.publish(&changes);
    }

    /// Each node's report or failure, by node id.
    ///
    /// Several addresses may claim one id. Each loop below overwrites the entries of the loops before it, so a report
    /// wins over a failure.
    pub(super) fn answers(&self, view: &ClusterView) -> BTreeMap<String, Result<Report, ScrapeFailure>> {
        let mut answers = BTreeMap::new();

        // A voter is `unwatched` if no address leads to it. Name the other node that is at its address instead.
        for (id, target) in self.roster.by_node() {
            if let Some(stranger) = view.node_at(&target.address)
                && view.quorum.unwatched.contains(&id)
            {
                answers.insert(id, Err(ScrapeFailure::Stranger { who: stranger.name().to_owned() }));
            }
        }

        for node in view.nodes.iter() {
            if let Some(id) = &node.node_id
                && let Some(failure) = &node.failure
            {
                answers.insert(id.clone(), Err(failure.clone()));
            }
        }

        // Go backwards, so that the first of two reports with the same id is the one that stays.
        for node in view.nodes.iter().rev() {
            if let Some(id) = &node.node_id
                && let Some(report) = &node.report
            {
                answers.insert(id.clone(), Ok(report.clone()));
            }
        }
        answers
    }

    /// Updates the roster from a round. Returns true if the roster has a member that the round did not ask.
    pub fn update_from_round(&mut self, view: &ClusterView, cluster_id: &str) -> bool {
        // The daemon's config gives each seed's node id, so no address has to be recognised as another name of a seed.
        let changes = self.roster.update_members(view, cluster_id, |_| false);
        self.publish(&changes);
        self.roster.has_member_outside(view)
    }

    /// Logs the changes, and passes the current addresses on to the check-in tasks.
    fn publish(&self, changes: &[Change]) {
        changes.iter().for_each(|change| tracing::info!("{change}"));
        self.directory.send_replace(self.roster.by_node());
    }

    /// Writes the roster if it has changed. A failed write raises the condition `CannotSave`, and a success clears it.
    pub fn save(&mut self) {
        let written =
            if self.saved == self.roster { Ok(()) } else { paths::replace_json(&self.file, &self.roster) };
        if written.is_ok() {
            self.saved.clone_from(&self.roster);
        }
        Reason::CannotSave.about(self.file.display()).set(
            written.err().map(|error| format!("can't write {}: {error}", self.file.display())),
            "Free space in the daemon's recovery_dir, or make it writable.",
        );
    }

    /// The voters that this config does not name, and that no running daemon is known to be able to start.
    pub fn unguarded<'a>(&'a self, view: &'a ClusterView) -> impl Iterator<Item = &'a String> {
        view.quorum.voters.iter().filter(move |voter| {
            !self.configured.contains_key(*voter)
                && !view.live_daemons().iter().any(|daemon| view.guards(daemon, voter))
        })
    }

    /// Whether a configured node has moved to an address that is not known to be this host's. A data directory that the
    /// node has left here is outdated, so the daemon must not start a process on it.
    pub(super) async fn has_moved_away(&self, id: &str, address: &str) -> bool {
        if self.configured.get(id).is_none_or(|configured| configured == address) {
            return false;
        }
        let address = address.to_owned();
        !matches!(tokio::task::spawn_blocking(move || is_this_host(&address)).await, Ok(Ok(true)))
    }
}

/// Reads the saved roster.
///
/// The daemon sends its token to the addresses in this file. If it has a token, it therefore ignores the file unless
/// everyone who can write the file is the daemon's own user, or can write the token file too.
fn read_saved_roster(file: &Path, config: &Config) -> Option<Roster> {
    let mut trusted = config.token_file.as_deref().map(paths::writers).unwrap_or_default();
    trusted.insert(Writer::User(rustix::process::geteuid().as_raw()));
    let access = client::http::Access::from_flags(config.token_file.as_deref(), None).ok()?;
    if access.token().is_some() && !paths::writers(file).is_subset(&trusted) {
        tracing::info!("{} is not used, because another user can change it", file.display());
        return None;
    }
    serde_json::from_slice(&paths::read(file, MAX_FILE_BYTES).ok()?).ok()
}
