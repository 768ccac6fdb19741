//! Which projects a worker has run lately. Such a worker is *warm*: it probably has most of the project's files.
//!
//! Like [`super::past`], this is in no checksum or snapshot, and only influences what the leader proposes.

use super::{Machine, Worker};
use xxhash_rust::xxh3::xxh3_64;

/// The hash of a project's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProjectKey(u64);

/// A worker's last projects, the latest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecentProjects([Option<ProjectKey>; 8]);

impl RecentProjects {
    pub(super) fn note(&mut self, project: ProjectKey) {
        let oldest = self.0.len() - 1;
        let replaced = self.0.iter().position(|known| *known == Some(project)).unwrap_or(oldest);
        self.0[..=replaced].rotate_right(1);
        self.0[0] = Some(project);
    }
}

impl Worker {
    pub(crate) fn is_warm_for(&self, project: ProjectKey) -> bool {
        self.form.projects.0.contains(&Some(project))
    }
}

impl Machine {
    pub(crate) fn project_of_run(&self, run: u64) -> Option<ProjectKey> {
        self.runs.get(run)?.spec.project.as_deref().map(key_of)
    }

    /// The ids of the workers that have lately run this project.
    pub fn warm_workers(&self, project: &str) -> Vec<String> {
        let project = key_of(project);
        let warm = self.workers.values().filter(|worker| worker.is_warm_for(project));
        warm.map(|worker| worker.id().to_owned()).collect()
    }
}

fn key_of(project: &str) -> ProjectKey {
    ProjectKey(xxh3_64(project.as_bytes()))
}
