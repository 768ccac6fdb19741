//! Orders: requests that take effect at most once, and never after their sender has given up.
//!
//! A frozen node or a proxy can deliver a request long after it was sent. So a client first gets a [`Ticket`] from the
//! process that will make the change, which is called the *issuer*. From the ticket it makes an [`Order`], and sends
//! that with the request. The order is valid only at the issuer, in the ticket's term, and until a time on the issuer's
//! monotonic clock. No wall clock is involved.
//!
//! A client that gets no answer may send its request again. Each sending is a *copy*, and has an order of its own. All
//! of these orders have the same *key*, by which the issuer recognizes a repetition.
//!
//! The order travels in a header, because earlier releases refuse unknown fields but ignore unknown headers.

use serde::{Deserialize, Serialize};

/// The request header that carries an [`Order`].
pub const HEADER: &str = "x-holdfast-order";
/// The path at which the leader issues tickets. Other nodes forward the request to the leader.
pub const LEADER_TICKET_PATH: &str = "/api/cluster/ticket";
/// The path at which a node or a recovery daemon issues tickets for changes to itself.
pub const OWN_TICKET_PATH: &str = "/api/admin/ticket";

/// A reading of the clock of the process that will carry out a request. A client needs it to fill in the header
/// `x-holdfast-order`. A ticket whose fields are all 0 is valid nowhere.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Ticket {
    /// A random number that identifies the process that issued the ticket.
    pub issuer: u64,
    /// The leader's Raft term, or 0 in a ticket for changes to one process.
    pub term: u64,
    /// The time on the issuer's monotonic clock.
    pub clock_ms: u64,
    /// The last log index that the leader has applied.
    pub index: u64,
}

/// The conditions under which one copy of a request may take effect. A client sends another copy each time it retries
/// the request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Order {
    /// The ticket's issuer.
    pub issuer: u64,
    /// The ticket's term.
    pub term: u64,
    /// When this copy was sent, on the issuer's clock. If earlier copies may have taken effect, this is the time of the
    /// first of those instead. The issuer refuses an order that is so old that it may have forgotten the key.
    pub sent_ms: u64,
    /// When this copy expires, on the issuer's clock.
    pub expires_ms: u64,
    /// A random number that all copies share, by which the issuer recognizes a repetition. An order without a key still
    /// expires, but may take effect more than once.
    pub key: Option<u64>,
    /// Set if an earlier copy may have taken effect. It is the [`Ticket::index`] with which that copy was sent, so the
    /// leader needs to look for that copy only in the log entries after this index.
    pub after_index: Option<u64>,
}

impl Order {
    /// Parses the header's value, which consists of `name=number` pairs separated by commas. Unknown names are skipped.
    /// Returns `None` if the value is malformed or lacks a required number.
    pub fn parse(text: &str) -> Option<Order> {
        const NAMES: [&str; 6] = ["issuer", "term", "sent_ms", "expires_ms", "key", "after_index"];
        let mut values = [None; NAMES.len()];
        for pair in text.split(',') {
            let (name, value) = pair.trim().split_once('=')?;
            if let Some(at) = NAMES.iter().position(|known| *known == name) {
                values[at] = Some(value.parse().ok()?);
            }
        }

        let [Some(issuer), Some(term), Some(sent_ms), Some(expires_ms), key, after_index] = values else {
            return None;
        };
        Some(Order { issuer, term, sent_ms, expires_ms, key, after_index })
    }
}

impl std::fmt::Display for Order {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Order { issuer, term, sent_ms, expires_ms, key, after_index } = self;
        write!(f, "issuer={issuer},term={term},sent_ms={sent_ms},expires_ms={expires_ms}")?;
        if let Some(key) = key {
            write!(f, ",key={key}")?;
        }
        if let Some(index) = after_index {
            write!(f, ",after_index={index}")?;
        }
        Ok(())
    }
}

/// What a request changes. This decides who issues its ticket, and whether its order needs a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// New tasks and runs. Their ids make them unique, so the order needs no key.
    Submission,
    /// Any other change that the leader makes.
    Cluster,
    /// The state of the node or daemon that receives the request.
    Process,
}

impl Change {
    /// Classifies a request, or returns `None` if it needs no order. Reads, heartbeats and similar signs of life, and
    /// calls that carry a fencing token need none.
    pub fn of(method: &str, path: &str) -> Option<Change> {
        if matches!(method, "GET" | "HEAD") {
            return None;
        }

        // The first three segments decide, as in `/api/{resource}/{item}/{action}`.
        let without_query = path.split('?').next()?;
        let mut segments = without_query.strip_prefix("/api/")?.split('/');
        let resource = segments.next()?;
        let item = segments.next();
        let action = segments.next();

        if method == "POST" && is_post_without_order(resource, item, action) {
            return None;
        }
        match (resource, item, action) {
            // A piece is named by its content, so a late or repeated copy changes nothing.
            ("pieces" | "trees", ..) => None,
            ("tasks", None | Some("batch"), None) | ("runs", None, None) => Some(Change::Submission),
            (
                "tasks" | "runs" | "work" | "workers" | "maintenance" | "cluster" | "leases" | "settings",
                ..,
            ) => Some(Change::Cluster),
            _ => Some(Change::Process),
        }
    }

    /// Returns the path at which the ticket for this change is issued.
    pub const fn ticket_path(self) -> &'static str {
        match self {
            Change::Submission | Change::Cluster => LEADER_TICKET_PATH,
            Change::Process => OWN_TICKET_PATH,
        }
    }
}

/// Whether `POST /api/{resource}/{item}/{action}` is one of the requests that need no order.
fn is_post_without_order(resource: &str, item: Option<&str>, action: Option<&str>) -> bool {
    let is_probe_login_or_backup = matches!(resource, "probe" | "auth" | "backup");
    // For example, a daemon's `/api/admin/check_in`.
    let is_announcement = resource == "admin" && matches!(item, Some("check_in" | "conditions" | "drill"));
    // For example, `/api/workers/{id}/heartbeat` and `/api/runs/{run}/attend`.
    let is_sign_of_life =
        matches!(action, Some("heartbeat" | "lease" | "attend" | "check_in" | "conditions"));
    // A result carries a fencing token, which already keeps a late or repeated copy from taking effect.
    let is_result = matches!(action, Some("result" | "results" | "exits"));
    // These change nothing that lasts. The issuer also remembers the answer to an order, and this one has secrets.
    let passes_variables = action == Some("variables");

    is_probe_login_or_backup || is_announcement || is_sign_of_life || is_result || passes_variables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_survives_its_header_and_a_damaged_one_never_panics() {
        let mut seed = 7_u64;
        let mut draw = || {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            seed >> (seed >> 58)
        };
        for _ in 0..2_000 {
            let [key, after_index] = [draw(), draw()].map(|number| (number % 3 > 0).then_some(number));
            let order =
                Order { issuer: draw(), term: draw(), sent_ms: draw(), expires_ms: draw(), key, after_index };
            assert_eq!(Order::parse(&format!("{order}, later=x")), Some(order));
            let mut bytes = order.to_string().into_bytes();
            let at = draw() as usize % bytes.len();
            bytes[at] = draw() as u8;
            let _ = Order::parse(&String::from_utf8_lossy(&bytes));
        }
        assert_eq!(Order::parse("issuer=1,term=1,sent_ms=1"), None);
    }
}
