//! The contract that every Holdfast program shares.
//!
//! Wire types, error codes and metric declarations are defined here once. A type says what may cross a socket, and the
//! programs decide what to do about it.
//!
//! To submit work and read its results, start with [`task`] and [`run`]. To write a worker, start with [`worker`]. The
//! module [`cluster`] has a node's status, its health and the cluster's members, and [`error`] has the errors of all
//! endpoints.
//!
//! The comments on the wire types also appear in the OpenAPI document, so they describe the JSON. A field that is
//! called "null" or "absent" is `None` in Rust, unless it is a list, a map or a string, which is then empty. The "state
//! machine" is the data that Raft replicates: tasks, runs, workers and settings.
//!
//! Invariant: a field or code that was released keeps its name and meaning. Later releases only add new ones.

#![warn(missing_docs)]

pub mod access;
pub mod admin;
mod bounded;
pub mod change;
pub mod check_in;
pub mod cluster;
pub mod condition;
pub mod divergence;
pub mod drill;
pub mod error;
pub mod event;
pub mod failpoint;
pub mod fleet;
pub mod history;
pub mod holds;
pub mod installation;
pub mod integrity;
mod label_limit;
pub mod last_words;
pub mod metrics;
pub mod metrics_page;
pub mod name;
pub mod openmetrics;
pub mod order;
pub mod outcome;
pub mod page;
pub mod past;
pub mod performance;
pub mod pod;
pub mod pool;
pub mod probe;
pub mod protection;
pub mod relay;
pub mod repair;
pub mod repair_orders;
pub mod report;
pub mod run;
pub mod run_search;
pub mod service;
pub mod start;
pub mod task;
pub mod timeline;
pub mod tree;
pub mod trends;
pub mod unique;
pub mod upgrade;
pub mod variables;
pub mod witness;
pub mod work;
pub mod worker;

pub use access::Role as AccessRole;
pub use error::{ErrorCode, Problem};

/// The version of Holdfast, as it appears in reports and in the metric `holdfast_build_info`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The text that `--version` prints. In a release build, it includes the commit.
pub const BUILD: &str = match option_env!("HOLDFAST_BUILD") {
    Some(build) => build,
    None => VERSION,
};

/// The request header that marks a request from one of Holdfast's own programs.
///
/// A server normally accepts only the host names that it knows as its own, because a foreign web page can point its own
/// name at the server's address. Holdfast's programs may use any name that leads to the server, such as a load
/// balancer's name, an alias, or the name in another node's config. No web page can send this header, because browsers
/// reserve the headers that begin with `sec-`.
pub const BY_PROGRAM: &str = "sec-holdfast-program";

/// The header in which a node that forwards a request gives its own node id.
pub const FORWARDED_BY: &str = "x-holdfast-forwarded-by";

/// The request header in which a client gives a key to a write that has no id of its own. If the client sends the
/// request twice with the same key, it takes effect only once.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The response header that says that the request had already taken effect earlier.
pub const IDEMPOTENCY_REPLAYED: &str = "idempotency-replayed";

/// The response header that has the address of the leader that served the request.
pub const SERVED_BY: &str = "x-holdfast-served-by";

/// The header with which a request asks for the cluster's members. In the response, its value is the cluster's id
/// followed by the members' addresses, separated by spaces.
pub const MEMBERS: &str = "x-holdfast-members";

/// The request header that names the cluster for which the request is meant. A node of another cluster refuses the
/// request.
pub const CLUSTER: &str = "x-holdfast-cluster";

/// The response header that marks a refusal from a node that has had no contact with a majority of the voters for
/// several seconds.
pub const NO_QUORUM: &str = "x-holdfast-no-quorum";

/// The response header that says why a node has not accepted a request's token. Its value is an
/// [`access::TokenRefusal`].
pub const TOKEN_REFUSAL: &str = "x-holdfast-token-refusal";

/// The response header of an admin call that has stopped waiting for its work. Its value is the id of the operation
/// that continues the work.
pub const STILL_RUNNING: &str = "x-holdfast-still-running";
