//! A node leaves its whole state behind, identity and database included, and joins a cluster as a new member.
//!
//! The running process only writes a plan and restarts. The next start carries it out before anything is open.
//!
//! Invariant: the plan is removed last, and no node runs while it exists. After a crash at any point, the next
//! start does all of it again.

use super::identity::{Identity, Member, lock};
use super::{DataError, data_dir};
use coordinator_config::Config;
use coordinator_store::quarantine::{put_back, quarantine};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The name of the plan's file in the data directory.
pub(crate) const PLAN: &str = "start_over.json";

/// Which cluster the node joins at its next start.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StartOver {
    pub node_id: String,
    pub cluster_id: String,
    pub members: Vec<Member>,
    pub why: String,
}

impl StartOver {
    pub(crate) fn save(&self, folder: &Path) -> Result<(), DataError> {
        let write = || program::durable::replace(&folder.join(PLAN), &serde_json::to_vec_pretty(self)?);
        write().map_err(|source| DataError::Directory { path: folder.into(), source })
    }
}

/// Carries out the plan in the data directory, if there is one.
pub fn finish(config: &Config) -> Result<(), DataError> {
    let folder = &config.data_dir;
    let path = folder.join(PLAN);
    let quarantine_root = folder.join("quarantine");
    let failed = |source| DataError::Directory { path: folder.clone(), source };
    match path.metadata() {
        Err(error) if super::is_gone(&error) => return Ok(()),
        found => found.map_err(failed)?,
    };

    let lock = lock(folder)?;
    let plan: StartOver = serde_json::from_slice(&std::fs::read(&path).map_err(failed)?)
        .map_err(|e| DataError::Damaged { path: path.clone(), why: format!("can't be read: {e}") })?;
    if plan.node_id != config.node_id {
        return Err(DataError::Foreign {
            path: folder.clone(),
            owner: plan.node_id,
            node_id: config.node_id.clone(),
        });
    }

    // The state goes into quarantine, except for the plan itself and a *foreign* database, which is not this node's.
    put_back(&quarantine_root).map_err(failed)?;
    let database = config.db_path();
    let own_files = coordinator_store::files_of(&database).map_err(|e| failed(std::io::Error::other(e)))?;
    let database_is_foreign = database.try_exists().map_err(failed)? && own_files.is_empty();
    let mut state = data_dir::state_files(config).map_err(failed)?;
    state.retain(|file| {
        let is_foreign = database_is_foreign && coordinator_store::paths_of(&database).contains(file);
        *file != path && !is_foreign
    });
    let moved = quarantine(&state, &quarantine_root, "set-aside", &plan.why).map_err(failed)?;
    super::identity::point_after_quarantine();

    let mut identity = Identity::open_locked(folder, &config.node_id, lock)?;
    identity.bind_to_cluster(&plan.cluster_id, plan.members)?;
    super::identity::point_before_end();

    std::fs::remove_file(&path).and_then(|()| std::fs::File::open(folder)?.sync_all()).map_err(failed)?;
    program::passing!(warn, why = plan.why, quarantine = ?moved, "this node starts over as a new member");
    Ok(())
}
