//! Keeps a joining machine from taking another machine's name. Nodes and members of the embedded datastore share one
//! set of names, because `minictl node remove` accepts either.
//!
//! A new member publishes its name only after it has joined. Until then a *reservation* holds the name. It is written
//! in the transaction that uses the join token, so only one of two simultaneous joins gets the name.

use std::{net::IpAddr, time::Duration};

use minipod_apiserver_cache::NodeIdentity;
use minipod_apiserver_members::{
    Members,
    joining::{MemberAdmission, NamedMember},
};
use minipod_apiserver_storage::{Guard, KeyWrite, Storage, StoreError, error::ApiError, keys};
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::ip;
use minipod_identity::rbac::shell_quote;
use minipod_proto::{
    Kind,
    v1::{JoinRequest, JoiningMachine},
};
use minipod_store::members::host_and_port;
use prost::Message;
use tonic::Status;

/// How long a reservation lasts if no member appears at its URL, in seconds.
const RESERVATION_S: u64 = 120;
/// The timeout for resolving a member's host name.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The value of [`keys::member_name`].
#[derive(Clone, PartialEq, Eq, Message)]
struct Reservation {
    /// The machine id with which the API server redeemed its join token.
    #[prost(string, tag = "1")]
    machine: String,
    #[prost(string, tag = "2")]
    peer_url: String,
    /// Unix time, in seconds.
    #[prost(int64, tag = "3")]
    created_s: i64,
}

impl Reservation {
    /// Whether the join may still be in progress.
    fn is_pending(&self, members: &[NamedMember], now_s: i64) -> bool {
        match members.iter().find(|member| member.urls.contains(&self.peer_url)) {
            Some(member) => member.name.is_empty(),
            None => now_s.abs_diff(self.created_s) < RESERVATION_S,
        }
    }
}

/// The checks for one join request.
pub(crate) struct NameCheck<'a> {
    registry: &'a Registry,
    members: &'a Members,
    request: &'a JoinRequest,
    joining: JoiningMachine,
    /// Whether the request comes from this server's machine.
    is_local: bool,
}

impl<'a> NameCheck<'a> {
    /// `source` is the request's source address.
    pub fn new(registry: &'a Registry, members: &'a Members, request: &'a JoinRequest, source: Option<IpAddr>) -> Self {
        let mut joining = request.joining.clone().unwrap_or_default();
        // A daemon behind NAT does not know this address.
        joining.hosts.extend(source.map(|source| source.to_string()));

        NameCheck { registry, members, request, joining, is_local: source.is_some_and(ip::routes_to_this_host) }
    }

    /// Checks the names during an API server's dry-run join.
    pub async fn preflight(&self) -> Result<(), Status> {
        self.preflight_node().await?;
        self.check_member().await.map(drop)
    }

    /// Checks the node's name during a dry-run join, if the request has one.
    pub async fn preflight_node(&self) -> Result<(), Status> {
        let JoiningMachine { node_name, node_machine, .. } = &self.joining;
        if !node_name.is_empty() {
            self.check_node(node_name, node_machine).await?;
        }
        Ok(())
    }

    /// Checks that the agent with the id `machine` may be this node. Returns the node's current record, and transaction
    /// guards that fail if the result becomes stale.
    pub async fn check_node(&self, name: &str, machine: &str) -> Result<(NodeIdentity, Vec<Guard>), Status> {
        keys::object_key(Kind::Node, "", name)?;
        let (identity, unchanged) = NodeIdentity::read(&self.registry.storage, name).await?;
        if !identity.machine.is_empty() {
            return if identity.machine == machine { Ok((identity, vec![unchanged])) } else { Err(node_taken(name)) };
        }

        let (holders, unreserved) = self.holders(name).await?;
        for holder in &holders {
            if !self.is_on_machine(holder).await {
                return Err(member_taken(holder));
            }
        }

        Ok((identity, vec![unchanged, unreserved]))
    }

    /// Checks the name of the new member, if the request has one. Returns transaction guards that fail if the result
    /// becomes stale.
    pub async fn check_member(&self) -> Result<Vec<Guard>, Status> {
        let name = &self.joining.member_name;
        if name.is_empty() {
            return Ok(Vec::new());
        }

        let (holders, unreserved) = self.holders(name).await?;
        for holder in &holders {
            // A member replaces the one at its own URL. In a dry run that URL is not final, so compare hosts instead.
            let is_replaced = if self.request.dry_run {
                self.is_on_machine(holder).await
            } else {
                !holder.is_own && holder.urls.contains(&self.joining.peer_url)
            };
            if !is_replaced {
                return Err(member_taken(holder));
            }
        }

        let (identity, unchanged) = NodeIdentity::read(&self.registry.storage, name).await?;
        if holders.is_empty() && self.is_node_on_other_machine(name, &identity).await? {
            return Err(node_taken(name));
        }

        Ok(vec![unchanged, unreserved])
    }

    /// The write that reserves the name of the new member, if the request has one.
    pub fn reservation(&self) -> Option<KeyWrite> {
        let JoiningMachine { member_name, peer_url, .. } = &self.joining;
        if member_name.is_empty() {
            return None;
        }

        let reservation = Reservation {
            machine: self.request.machine.clone(),
            peer_url: peer_url.clone(),
            created_s: self.registry.now().seconds,
        };
        Some(KeyWrite::Put(keys::member_name(member_name), reservation.encode_to_vec()))
    }

    /// The members with this name, and another machine that is about to become one.
    async fn holders(&self, name: &str) -> Result<(Vec<NamedMember>, Guard), ApiError> {
        // This read also brings the local list of members up to date.
        let (stored, _) = self.registry.storage.get(keys::member_name(name)).await?;
        let guard = Guard::new(keys::member_name(name), stored.as_ref().map_or(0, |item| item.revision));
        let mut members = self.members.member_admission().map(MemberAdmission::named_members).unwrap_or_default();

        if let Some(reservation) = stored.and_then(|item| Reservation::decode(item.value.as_slice()).ok())
            && reservation.machine != self.request.machine
            && reservation.is_pending(&members, self.registry.now().seconds)
        {
            members.push(NamedMember { name: name.to_owned(), urls: vec![reservation.peer_url], is_own: false });
        }

        members.retain(|member| member.name == name);
        Ok((members, guard))
    }

    /// Whether a member runs, or ran, on the joining machine.
    async fn is_on_machine(&self, member: &NamedMember) -> bool {
        if (member.is_own && self.is_local) || member.urls.contains(&self.joining.peer_url) {
            return true;
        }

        for url in &member.urls {
            let Some((host, port)) = host_and_port(url) else { continue };
            if self.has_host(host) {
                return true;
            }

            if let Ok(Ok(mut found)) =
                tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host((host, port))).await
                && found.any(|address| self.has_host(&address.ip().to_string()))
            {
                return true;
            }
        }

        false
    }

    /// Whether a node with this name exists on another machine.
    async fn is_node_on_other_machine(&self, name: &str, identity: &NodeIdentity) -> Result<bool, ApiError> {
        let has_joined = !identity.machine.is_empty();
        if has_joined && identity.machine == self.joining.node_machine {
            return Ok(false);
        }

        let node = self.registry.read(Kind::Node, name).await?;
        let address = node.as_ref().and_then(|node| node.object.as_node()?.address("InternalIP"));
        Ok(address.map_or(has_joined, |address| !self.has_host(address)))
    }

    fn has_host(&self, host: &str) -> bool {
        self.joining.hosts.iter().any(|own| own == host)
    }
}

/// Deletes the reservations of the members that were at these URLs, so that their names are free at once.
pub(crate) async fn release(storage: &Storage, urls: &[String]) -> Result<(), StoreError> {
    let prefix = String::from_utf8_lossy(&keys::member_name("")).into_owned();

    for item in storage.all(&prefix, 0).await?.0 {
        if Reservation::decode(item.value.as_slice()).is_ok_and(|reservation| urls.contains(&reservation.peer_url)) {
            storage.txn(vec![Guard::new(item.key.clone(), item.revision)], vec![KeyWrite::Delete(item.key)]).await?;
        }
    }

    Ok(())
}

fn node_taken(name: &str) -> Status {
    Status::already_exists(format!(
        "another machine is node {name} already; choose another --name, or remove the old node first: minictl node \
         remove {name}"
    ))
}

fn member_taken(holder: &NamedMember) -> Status {
    let name = shell_quote(&holder.name);

    Status::already_exists(format!(
        "another machine is API server {name} already, at {}; choose another --name, or remove that machine first: \
         minictl node remove {name}",
        holder.urls.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_holds_while_its_join_may_be_in_progress() {
        let reservation = Reservation { machine: "id".into(), peer_url: "https://b:1".into(), created_s: 1_000 };

        for (name, url, now_s, expected) in [
            ("a", "https://a:1", 1_119, true),
            ("a", "https://a:1", 1_120, false),
            ("a", "https://a:1", 0, false),
            ("", "https://b:1", 9_000, true),
            ("other", "https://b:1", 1_001, false),
        ] {
            let member = NamedMember { name: name.into(), urls: vec![url.into()], is_own: false };
            assert_eq!(reservation.is_pending(&[member], now_s), expected, "{name} at {now_s}");
        }
    }
}
