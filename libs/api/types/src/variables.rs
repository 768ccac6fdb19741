//! Variables that a run passes by name: how their values get from a client to the workers without being stored.
//!
//! A task carries only the names. The client *offers* the values to the leader, which keeps them in memory, and repeats
//! the offer for the sake of a new leader. A worker asks for them with the lease of such a task.
//!
//! Nodes of earlier releases answer these routes with 404.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The variable in a task's `env` that holds its [`PassedNames`] as JSON.
pub const VARIABLE: &str = "HOLDFAST_VARIABLES";
/// The label of the workers that understand [`VARIABLE`].
pub const LABEL: &str = "holdfast/variables";
/// The value of [`LABEL`].
pub const LABEL_VALUE: &str = "yes";
/// The most variables that one run passes by name.
pub const MAX_VARIABLES: usize = 256;
/// The most bytes of their names and values together.
pub const MAX_BYTES: usize = 64 * 1024;

/// The variables that a task needs from the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PassedNames {
    /// The id of the run whose client offers the values.
    pub run_id: String,
    /// The names of the variables.
    pub names: Vec<String>,
}

impl PassedNames {
    /// Names the variables that a run offers.
    pub fn new(run_id: &str, variables: &Variables) -> PassedNames {
        PassedNames { run_id: run_id.to_owned(), names: variables.values.keys().cloned().collect() }
    }

    /// Reads the names from a task's `env`. Returns `None` if the task has none.
    pub fn from_env(env: &BTreeMap<String, String>) -> serde_json::Result<Option<PassedNames>> {
        env.get(VARIABLE).map(|json| serde_json::from_str(json)).transpose()
    }

    /// Returns the entry for a task's `env`.
    pub fn variable(&self) -> (String, String) {
        (VARIABLE.to_owned(), serde_json::json!(self).to_string())
    }
}

/// The variables that a run passes by name: at most 256, with 64 KiB in all.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Variables {
    /// The value of each variable, by name.
    #[serde(deserialize_with = "crate::unique::map")]
    pub values: BTreeMap<String, String>,
}

impl Variables {
    /// Says which limit these variables exceed, if any.
    pub fn excess(&self) -> Option<String> {
        let count = self.values.len();
        let bytes: usize = self.values.iter().map(|(name, value)| name.len() + value.len()).sum();
        if count > MAX_VARIABLES {
            return Some(format!(
                "{count} variables are passed by name; at most {MAX_VARIABLES} are allowed"
            ));
        }
        (bytes > MAX_BYTES).then(|| {
            format!(
                "the variables that are passed by name have {bytes} bytes; at most {MAX_BYTES} are allowed"
            )
        })
    }
}

/// Shows only the names, so that no value ends up in a log line.
impl std::fmt::Debug for Variables {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_list().entries(self.values.keys()).finish()
    }
}
