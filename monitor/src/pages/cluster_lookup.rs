//! PURE. The result of asking the coordinators for a page's data, and how the page reports what is missing.

use super::{PageModel, last_known};
use web::listings::Source;

/// Shown instead of a list.
pub(super) const NO_LIST: &str = "No node answered, so there is no list";

/// The result of asking one node after another, with the nodes that failed to answer.
#[derive(Debug, Clone)]
pub struct ClusterLookup<T> {
    /// The answer, or why there is none.
    pub outcome: Result<LookupAnswer<T>, LookupFailure>,
    /// One sentence for each node that failed to answer.
    pub missing: Vec<String>,
}

/// The answer of the one node whose answer is used.
#[derive(Debug, Clone)]
pub struct LookupAnswer<T> {
    pub node: String,
    pub value: T,
    /// What the answer lacks, if the node says that it is partial.
    pub partial: Option<String>,
}

/// Why there is no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LookupFailure {
    /// A node answered that the requested item does not exist.
    Unknown,
    /// Every node that was asked runs a release without that route.
    Unsupported,
    /// No node answers, or no answer is usable.
    Nobody,
}

impl<T> ClusterLookup<T> {
    pub fn value(&self) -> Option<&T> {
        self.outcome.as_ref().ok().map(|answered| &answered.value)
    }

    /// What the answer lacks, if its node says that it is partial.
    pub(crate) fn partial(&self) -> Option<&str> {
        self.outcome.as_ref().ok()?.partial.as_deref()
    }

    /// The notice for a page: what the answer lacks, or why there is no answer. While there is no leader, the
    /// notice also names the node that answered.
    pub(super) fn source_notice(&self, model: &PageModel) -> Source {
        let partial = self.partial().map(program::capital);
        let text = match &self.outcome {
            Ok(_) if model.view.leader.is_some() => {
                return Source { text: String::new(), missing: partial.into_iter().collect() };
            }
            Ok(answered) => last_known(&model.view, &answered.node),
            Err(LookupFailure::Unknown) => "No node that answers knows it.".to_owned(),
            Err(LookupFailure::Unsupported) => "The nodes run a release that can't answer this.".to_owned(),
            Err(LookupFailure::Nobody) => "No node answered.".to_owned(),
        };
        Source { text, missing: self.missing.iter().cloned().chain(partial).collect() }
    }
}
