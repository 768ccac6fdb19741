//! What sits between a socket and a handler, the same for every Holdfast program that serves HTTP.
//!
//! - [`bind`] listens on an address.
//! - [`connections`] limits the number of connections, does the TLS handshake, and disconnects slow clients.
//! - [`tls`] loads a certificate, and reloads it when it is renewed.
//! - [`routes`] passes a request to its handler.
//! - [`route_table`] declares routes with their descriptions, and makes the OpenAPI document from them.
//! - [`guard`] refuses requests from foreign web pages.
//! - [`names`] knows the host names under which this program may be reached.
//! - [`probe`] recognizes the health checks of load balancers and orchestrators.
//! - [`body`] reads a request's body, within limits of size and time.
//! - [`orders`] ensures that a change takes effect at most once, and not after its sender has given up.
//! - [`compress`] compresses responses with gzip.
//! - [`passwords`] verifies passwords, and limits the attempts to log in.
//! - [`answer`] makes error responses.
//! - [`expiry`] reports when certificates expire.
//! - [`scrapes`] notes whether Prometheus collects the metrics.
//! - [`time`] parses times and durations.

pub mod answer;
pub mod bind;
pub mod body;
pub mod compress;
pub mod connections;
pub mod expiry;
pub mod guard;
pub mod names;
pub mod orders;
pub mod passwords;
pub mod probe;
pub mod route_table;
pub mod routes;
pub mod scrapes;
pub mod time;
pub mod tls;
mod write_timeout;
