//! Reaches the nodes, from the controller's pod or from a node's own.

use crate::Error;
use crate::objects::ordinal_of;
use api::access::Role as AccessRole;
use api::cluster::{Member, Members, Role, Status};
use cli_base::connection::COORDINATORS;
use cli_base::leader::leader_status;
use client::http::{Access, CA_VARIABLE, TOKEN_FILE_VARIABLE};
use client::{Client, ClientError};
use node_config::Config;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use tokens::{Caller, Tokens};

/// How long a token lasts that a node's pod signs for itself.
const TOKEN_LIFE: Duration = Duration::from_secs(300);
/// How long the leader may take to list the members.
const MEMBERS_LIMIT: Duration = Duration::from_secs(3);

/// A client with the variables that the chart sets in the controller's pod.
pub fn client_of_controller() -> Result<Client, Error> {
    let addresses = std::env::var(COORDINATORS).map_err(|_| Error::OutsidePod)?;
    let path = |variable: &str| std::env::var_os(variable).map(PathBuf::from);
    let access = Access::from_flags(path(TOKEN_FILE_VARIABLE).as_deref(), path(CA_VARIABLE).as_deref());
    Ok(Client::with_access([addresses], access.map_err(ClientError::from)?)?)
}

/// The config of this pod's node.
pub fn config_of_node() -> Result<Config, Error> {
    let loaded = Config::load(None, &node_config::environment::of_this_process());
    loaded.map(|(config, _)| config).map_err(|error| Error::Config(error.to_string()))
}

/// An admin's access for a node's pod, whose Secret has no token but the key that signs them.
pub fn access_of_node(config: &Config, token_id: String) -> Result<Access, Error> {
    let mut token = None;
    if config.enable_auth {
        let keyring = node_config::access::token_keys(config).map_err(|e| Error::Config(e.to_string()))?;
        let caller = Caller { subject: config.node_id.clone(), role: AccessRole::Admin, worker_id: None };
        let issued =
            Tokens::new(keyring.first().as_bytes()).issue(&caller, TOKEN_LIFE, tokens::now_s(), token_id);
        token = Some(issued.map_err(|e| Error::Config(e.to_string()))?.0);
    }

    let ca = if config.enable_tls { config.ca_path.as_deref() } else { None };
    Ok(Access::load(None, token, ca).map_err(ClientError::from)?.without_proxy())
}

/// A client of the peers of this pod's node.
pub fn client_of_node(config: &Config) -> Result<Client, Error> {
    let scheme = if config.enable_tls { "https://" } else { "" };
    let addresses = config.peers.iter().map(|peer| format!("{scheme}{}", peer.address()));
    Ok(Client::with_access(addresses, access_of_node(config, ulid::Ulid::generate().to_string())?)?)
}

/// A cluster that has a leader.
#[derive(Debug)]
pub struct Serving {
    pub cluster_id: String,
    pub leader: Status,
    pub leader_address: String,
    /// The members, as a quorum has confirmed them.
    pub members: Vec<Member>,
}

impl Serving {
    pub async fn find(client: &Client) -> Result<Serving, Error> {
        let leader = leader_status(client).await.map_err(|error| Error::NoLeader(Some(error.to_string())))?;
        let (Role::Leader, Some(cluster_id), Some(leader_address)) =
            (leader.role, leader.cluster_id.clone(), leader.leader_address.clone())
        else {
            return Err(Error::NoLeader(leader.role_detail));
        };

        let at_leader = client.at(&leader_address).with_deadline(MEMBERS_LIMIT);
        let Members { members, .. } = at_leader.get::<Members>("/api/cluster/members").await?;
        Ok(Serving { cluster_id, leader, leader_address, members })
    }

    /// The ordinals of the members that are pods of the StatefulSet.
    pub fn ordinals(&self) -> BTreeSet<u32> {
        self.members.iter().filter_map(|member| ordinal_of(&member.node_id)).collect()
    }
}
