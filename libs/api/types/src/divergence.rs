//! How the state of one node differs from another's.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// `GET /api/health/divergence`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DivergenceReport {
    /// The node's last comparison. It is kept after the repair.
    pub last: Option<Divergence>,
}

/// A comparison of two nodes, record by record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Divergence {
    /// The node that compared itself.
    pub node: String,
    /// The node that it compared itself with.
    pub reference: String,
    /// When it did.
    #[schema(value_type = String, format = DateTime)]
    pub compared_at: Timestamp,
    /// The last index at which both checksums agreed, if the nodes still remember one.
    pub agreed_at_index: Option<u64>,
    /// The first index after that at which they differed. A record that changed in memory shows in no checksum.
    pub differed_at_index: Option<u64>,
    /// How many records differ.
    pub count: u64,
    /// Whether all records were compared. If not, `count` is a lower bound.
    pub complete: bool,
    /// The first 20 of them.
    pub records: Vec<RecordDifference>,
}

/// A record that differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RecordDifference {
    /// Its kind and name, such as `task build-7`.
    pub name: String,
    /// The first 10 fields that differ.
    pub fields: Vec<FieldDifference>,
}

/// A field that differs. Long values are cut to the part around the first difference.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct FieldDifference {
    /// Its path, such as `config.command`.
    pub field: String,
    /// Its value on the node; none if it is missing there.
    pub value: Option<String>,
    /// Its value on the reference.
    pub reference_value: Option<String>,
}
