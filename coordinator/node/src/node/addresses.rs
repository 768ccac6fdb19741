//! Finding members that have moved.
//!
//! A member has these addresses:
//!
//! - Its *advertised* address is the one that the member gives as its own.
//! - Its *usual* address is the one in this node's config, or else the last advertised one, or else the one in the log.
//! - A *detour* is another address at which this node has found the member. It is used until the usual address leads
//!   to the member again.
//! - Its *current* address is the one that this node uses: the detour if there is one, and otherwise the usual address.
//!
//! While a member is unreachable, this node asks for the *identity card* at every address that the member might have.
//! A card holds the node id, the incarnation and the advertised address of the node that answers. If the member is
//! found and its current address is wrong, the address at which it was found becomes its detour.
//!
//! If a member has not moved and its address does not answer, the link is broken and the address is not wrong. The
//! node does not route around a broken link, because the config may send peer traffic through a tunnel or a private
//! network on purpose.

use super::Node;
use crate::raft::bootstrap::{IdentityCard, card_at};
use crate::raft::identity::{Founding, Member};
use coordinator_config::access::outbound::{Outbound, PeerError};
use futures_util::future::join_all;
use std::time::Duration;

const SEARCH_INTERVAL: Duration = Duration::from_millis(500);

/// A member's answer to a search.
struct FoundMember {
    /// The address at which the member answered.
    address: String,
    /// The member's card, whose `address` is the advertised one.
    card: IdentityCard,
}

impl Node {
    /// Keeps searching for unreachable members, and sets or ends their detours.
    pub(super) async fn find_moved_members(self) {
        let Ok(outbound) = self.outbound() else { return };
        let directory = &self.shared.directory;
        loop {
            tokio::time::sleep(SEARCH_INTERVAL).await;
            let peers = self.transport().map(|transport| transport.health()).unwrap_or_default();
            let connected_ids: Vec<u64> =
                peers.iter().filter(|peer| peer.reachable).map(|peer| peer.raft_id).collect();
            let connected_addresses: Vec<String> =
                connected_ids.iter().filter_map(|id| directory.address_of(*id)).collect();

            let mut members = directory.members_to_connect();
            members.retain(|member| member.node_id != self.node_id());
            join_all(members.iter().map(|member| async {
                self.end_detour_if_back(member, &outbound).await;
                if !connected_ids.contains(&member.raft_id()) {
                    self.begin_detour_if_moved(member, &connected_addresses, &outbound).await;
                }
            }))
            .await;
        }
    }

    /// Ends the member's detour, if it has one and answers at its usual address again.
    async fn end_detour_if_back(&self, member: &Member, outbound: &Outbound) {
        let directory = &self.shared.directory;
        let raft_id = member.raft_id();
        if directory.detour(raft_id).is_some()
            && let Some(usual_address) = directory.usual_address(raft_id)
            && card_at(outbound, &usual_address).await.is_ok_and(|card| identifies(&card, member))
        {
            directory.set_detour(raft_id, None);
        }
    }

    /// Sets a detour for an unreachable member, if it answers at another address and its current address is wrong.
    /// `connected_addresses` lead to other members, so they are not asked.
    async fn begin_detour_if_moved(
        &self,
        member: &Member,
        connected_addresses: &[String],
        outbound: &Outbound,
    ) {
        let directory = &self.shared.directory;
        let raft_id = member.raft_id();
        let Some(current_address) = directory.address_of(raft_id) else { return };

        let mut candidates = directory.candidates(member);
        candidates.retain(|address| *address != current_address && !connected_addresses.contains(address));
        let Some(found) = search(member, candidates, outbound).await else { return };

        // The current address is asked last. If it were asked first, a member that is just starting could be silent
        // there and answer at another address a moment later. It would then seem to have moved.
        let is_current_address_wrong = match card_at(outbound, &current_address).await {
            Ok(card) => !identifies(&card, member),
            Err(PeerError::Unreachable(_)) => self.is_silent_address_wrong(member, &current_address, &found),
            Err(_) => true,
        };

        if is_current_address_wrong {
            let address = found.address;
            program::passing!(warn, peer = member.node_id, address, "found a member at another address");
            directory.set_detour(raft_id, Some(address));
        }
    }

    /// Nobody answers at the member's current address, but the member was found elsewhere. Decides whether the current
    /// address is wrong, or only the link to it is broken.
    ///
    /// It is a broken link if the member was found at its advertised address and has not moved. For example, the
    /// config sends traffic through a tunnel that is down, while the member still answers where it always did.
    fn is_silent_address_wrong(&self, member: &Member, current_address: &str, found: &FoundMember) -> bool {
        let Some(founding) = self.founding() else { return false };
        let was_found_at_advertised_address = found.address == found.card.address;
        let is_broken_link = was_found_at_advertised_address
            && self.advertises_same_address(member, current_address, &found.card, &founding);
        !is_broken_link
    }

    /// Whether the member's card advertises the same address as before, which means that the member has not moved.
    fn advertises_same_address(
        &self,
        member: &Member,
        current_address: &str,
        card: &IdentityCard,
        founding: &Founding,
    ) -> bool {
        let directory = &self.shared.directory;
        let raft_id = member.raft_id();

        // Compare with what the member advertised when it was last reached at its current address.
        if directory.was_reached(raft_id, current_address, &card.address) {
            return true;
        }

        // If the member has never advertised an address to this node, compare with the records instead. The founding
        // record and the member's own record must both have the card's address.
        let has_never_advertised = directory.advertised_by(raft_id).is_none();
        let is_founding_address =
            founding.members.iter().any(|m| m.node_id == card.node_id && m.address == card.address);
        has_never_advertised && is_founding_address && member.address == card.address
    }
}

/// Asks all `addresses` at once, and returns the first of them at which the member answers.
async fn search(member: &Member, addresses: Vec<String>, outbound: &Outbound) -> Option<FoundMember> {
    let requests = addresses.into_iter().map(|address| async move {
        let card = card_at(outbound, &address).await.ok()?;
        identifies(&card, member).then_some(FoundMember { address, card })
    });
    let answers = join_all(requests).await;
    answers.into_iter().flatten().next()
}

/// Whether the card has the member's node id and incarnation.
fn identifies(card: &IdentityCard, member: &Member) -> bool {
    card.node_id == member.node_id && card.incarnation == member.incarnation
}
