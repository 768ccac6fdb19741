//! Not a member: the observer's config still names a node that the cluster does not list.
//!
//! The cluster knows better than the config. That such a node is down is no failure.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::fault::finding::Severity;

/// A note for each such node.
pub fn detect(now: &ClusterView, window: &Window, _: &Limits) -> Vec<Finding> {
    let note = |name: &String| {
        let held = window.held(now, |s| s.non_members.contains(name));
        let evidence = vec![format!("{name} is not a member any more; take it out of `nodes`")];
        Finding::new(Cause::NotMember, Severity::Info, held, vec![name.clone()], evidence)
    };
    now.non_members.iter().map(note).collect()
}
