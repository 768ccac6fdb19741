//! Fencing of repairs: decides whether a node may carry out a repair that it is asked for.
//!
//! The repairer holds the named lease `recovery`, and sends the lease's epoch with each call. The node refuses a call
//! whose epoch is older than the newest epoch that it has seen, because the sender has lost the lease since. The node
//! sees epochs both in earlier calls and in its state machine.

use api::ErrorCode;
use api::admin::AdminCall;

/// The named lease under which repairs are made.
pub const LEASE: &str = "recovery";
/// Every epoch is below this bound, as the state machine's counters are.
pub const EPOCH_BOUND: u64 = 1 << 62;

/// What the node knows when it is called.
#[derive(Debug, Clone, Default)]
pub struct Knowledge {
    /// The cluster it belongs to.
    pub cluster_id: Option<String>,
    /// The epoch of the lease `recovery` in the node's state machine.
    pub lease_epoch: Option<u64>,
    /// The last epoch that the cluster has issued. `None` unless the node's state machine is current.
    pub last_epoch: Option<u64>,
}

/// Checks a repair call. Returns the call's epoch, if it has one, for the node to remember, or else the reason for
/// refusing the call. `highest` is the newest epoch that the node has remembered.
///
/// A `destructive` call replaces data, so it needs an epoch unless an operator makes it by hand.
pub fn judge(
    call: &AdminCall,
    known: &Knowledge,
    highest: u64,
    destructive: bool,
) -> Result<Option<u64>, (ErrorCode, String)> {
    if let (Some(meant), Some(own)) = (&call.cluster_id, &known.cluster_id)
        && meant != own
    {
        let why =
            format!("the call is for cluster {meant}, but this node belongs to {own}; nothing was done");
        return Err((ErrorCode::InvalidState, why));
    }

    let Some(epoch) = call.epoch else {
        if destructive && !call.by_hand {
            let why = format!(
                "this replaces data: take the named lease (POST /api/leases/{LEASE}) and give its `epoch`, or, as the operator responsible, `\"by_hand\": true`"
            );
            return Err((ErrorCode::Validation, why));
        }
        return Ok(None);
    };

    let newest_seen = highest.max(known.lease_epoch.unwrap_or(0));
    if epoch < newest_seen {
        let why = format!(
            "epoch {epoch} is stale, this node has seen {newest_seen}: another repair has started since"
        );
        return Err((ErrorCode::StaleEpoch, why));
    }

    // Refuse an epoch that was never issued. If it were too high and the node remembered it, genuine calls would look
    // stale.
    if epoch == 0 || epoch >= EPOCH_BOUND || known.last_epoch.is_some_and(|last| epoch > last) {
        let why = format!("`epoch` {epoch} was never issued; take the lease (POST /api/leases/{LEASE})");
        return Err((ErrorCode::Validation, why));
    }
    Ok(Some(epoch))
}
