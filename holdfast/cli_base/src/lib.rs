//! What all parts of the `holdfast` command share: its errors, its output, and the ways to reach and question a cluster.

mod arguments;
pub mod authorship;
pub mod connection;
pub mod error;
pub mod leader;
pub mod long_work;
pub mod monitor;
pub mod no_cluster;
pub mod node_name;
pub mod outage;
pub mod password;
pub mod print;
pub mod profile;
pub mod protection;
pub mod restart;
pub mod roll_call;
pub mod running_stack;
pub mod style;
pub mod symptoms;
pub mod table;
pub mod upgrade_notice;
pub mod verdict;
pub mod wrap;

pub use arguments::{ClusterArgs, amount, pair};
pub use error::{CliError, EXIT_NOT_SO, EXIT_UNKNOWN};
