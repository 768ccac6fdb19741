//! Finding members that have moved.
//!
//! While a member is unreachable, this node asks for the identity card at every address that the member might have.
//! An address that answers with the member's node id and incarnation becomes a *detour*: it is used until the usual
//! address leads to the member again.
//!
//! If a member has not moved and its address does not answer, the link is broken and the address is not wrong. The
//! node does not route around a broken link, because the config may send peer traffic through a tunnel or a private
//! network on purpose.

use super::Node;
use crate::raft::bootstrap::{IdentityCard, card_at};
use crate::raft::identity::Member;
use coordinator_config::access::outbound::{Outbound, PeerError};
use futures_util::future::join_all;
use std::time::Duration;

const SEARCH_INTERVAL: Duration = Duration::from_millis(500);

impl Node {
    /// Keeps searching for unreachable members, and sets or ends their detours.
    pub(super) async fn find_moved_members(self) {
        let Ok(outbound) = self.outbound() else { return };
        let directory = &self.shared.directory;
        loop {
            tokio::time::sleep(SEARCH_INTERVAL).await;
            let peers = self.transport().map(|transport| transport.health()).unwrap_or_default();
            let connected: Vec<u64> =
                peers.iter().filter(|peer| peer.reachable).map(|peer| peer.raft_id).collect();
            let connected_addresses: Vec<String> =
                connected.iter().filter_map(|id| directory.address_of(*id)).collect();
            let mut members = directory.members_to_connect();
            members.retain(|member| member.node_id != self.node_id());
            join_all(members.iter().map(|member| async {
                self.end_detour(member, &outbound).await;
                if !connected.contains(&member.raft_id())
                    && let Some(address) =
                        self.find_new_address(member, &connected_addresses, &outbound).await
                {
                    program::passing!(
                        warn,
                        peer = member.node_id,
                        address,
                        "found a member at another address"
                    );
                    directory.set_detour(member.raft_id(), Some(address));
                }
            }))
            .await;
        }
    }

    /// Ends the member's detour, if it has one and answers at its usual address again.
    async fn end_detour(&self, member: &Member, outbound: &Outbound) {
        let directory = &self.shared.directory;
        let raft_id = member.raft_id();
        if let Some(usual) = directory.detour(raft_id).and(directory.usual_address(raft_id))
            && card_at(outbound, &usual).await.is_ok_and(|card| identifies(&card, member))
        {
            directory.set_detour(raft_id, None);
        }
    }

    /// Finds an address at which the member answers, if the address in use is wrong. `connected_addresses` are not
    /// asked.
    async fn find_new_address(
        &self,
        member: &Member,
        connected_addresses: &[String],
        outbound: &Outbound,
    ) -> Option<String> {
        let directory = &self.shared.directory;
        let raft_id = member.raft_id();
        let current = directory.address_of(raft_id)?;

        let others = directory
            .candidates(member)
            .into_iter()
            .filter(|address| *address != current && !connected_addresses.contains(address));
        let asked =
            others.map(|address| async move { Some((card_at(outbound, &address).await.ok()?, address)) });
        let (card, address) =
            join_all(asked).await.into_iter().flatten().find(|(card, _)| identifies(card, member))?;

        // The current address is asked last. Otherwise a member that is just starting would seem to have moved.
        let is_wrong = match card_at(outbound, &current).await {
            Ok(current_card) => !identifies(&current_card, member),
            Err(PeerError::Unreachable(_)) => {
                // Nobody answers at the current address. That is only a broken link if the member has not moved and
                // was found at the address that it advertises. The member has not moved in two cases:
                // - It advertised the same address when it was last reached at the current address.
                // - It has never sent this node its address, and advertises the address that both the founding record
                //   and its member record give.
                let as_founded = self
                    .founding()?
                    .members
                    .iter()
                    .any(|m| m.node_id == card.node_id && m.address == card.address);
                let never_sent_address = as_founded && directory.advertised_by(raft_id).is_none();
                let unmoved = directory.was_reached(raft_id, &current, &card.address)
                    || never_sent_address && member.address == card.address;
                let is_broken_link = unmoved && address == card.address;
                !is_broken_link
            }
            Err(_) => true,
        };
        is_wrong.then_some(address)
    }
}

/// Whether the card has the member's node id and incarnation.
fn identifies(card: &IdentityCard, member: &Member) -> bool {
    card.node_id == member.node_id && card.incarnation == member.incarnation
}
