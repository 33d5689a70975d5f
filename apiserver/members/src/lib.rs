//! Administers the datastore's *members* (replicas): their status, membership changes and snapshots. The datastore is
//! either embedded in the API servers, or an external etcd. This crate also keeps the cluster's keys in sync between
//! API servers.
//!
//! | module | purpose |
//! |---|---|
//! | `change` | checks that adding or removing a member preserves quorum |
//! | `joining` | lets more API servers join an embedded datastore |
//! | `peers`, `addresses` | query the members' status, hash and addresses |
//! | `quota` | reads the database size limit of an older etcd |
//! | `cluster_keys` | distributes the CA and the ServiceAccount signing key, and rotates the Secret encryption key |
#![forbid(unsafe_code)]

mod addresses;
mod change;
pub mod cluster_keys;
pub mod joining;
pub mod peers;
mod quota;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use etcd_client::{ConnectOptions, SnapshotStreaming};
use futures_util::future::join_all;
use joining::MemberAdmission;
use minipod_apiserver_storage::{EtcdAccess, error::ApiError};
use minipod_apiserver_tunnels::relay::Dialer;
use minipod_proto::v1;
use minipod_store::{
    members::Members as PeerMembers,
    remote::{MemberClient, MemberInfo, MemberStatus, RemoteError},
    replica::run::with_causes,
};
use quota::Quota;
use tokio::sync::OnceCell;

/// The datastore elects a leader within this time if a quorum of its members is running.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The members that this server can reach.
#[derive(Clone)]
pub struct Members(Arc<Backend>);

enum Backend {
    /// The embedded datastore: the member in this process, and those in other API servers.
    Embedded(Box<EmbeddedStore>),
    /// The members of an etcd cluster.
    Etcd(Vec<Etcd>),
}

/// An etcd member.
struct Etcd {
    address: String,
    access: EtcdAccess,
    /// The connection. It is opened by the first request.
    remote: OnceCell<MemberClient>,
    quota: Quota,
}

impl Etcd {
    fn new(address: &str, access: &EtcdAccess) -> Etcd {
        Etcd { address: address.to_owned(), access: access.clone(), remote: OnceCell::new(), quota: Quota::default() }
    }

    async fn connected(&self) -> Result<&MemberClient, RemoteError> {
        self.remote.get_or_try_init(|| self.connect()).await
    }

    async fn connect(&self) -> Result<MemberClient, RemoteError> {
        let client = self.access.client(&self.address, ConnectOptions::new());
        MemberClient::when_connected(client, self.access.url(&self.address)).await
    }

    async fn hash(&self, revision: i64) -> v1::MemberHash {
        let hash = match self.connected().await {
            Ok(remote) => peers::hash_of(remote, revision).await,
            Err(error) => Err(with_causes(&error)),
        };
        named_hash(&self.address, hash)
    }

    async fn defragment(&self) -> Result<(), RemoteError> {
        self.connected().await?.defragment().await?;
        Ok(())
    }

    async fn status(&self) -> Result<MemberStatus, RemoteError> {
        let mut reply = self.connected().await?.status().await?;
        if reply.quota_bytes == 0 && !reply.is_minipod_store() {
            reply.quota_bytes = self.quota.get(&self.address, &self.access).await;
        }
        Ok(reply)
    }
}

struct EmbeddedStore {
    store: MemberClient,
    /// `--peers`; empty without that flag.
    static_members: PeerMembers,
    dialer: Dialer,
    /// Admits new members. `None` with `--peers`, whose member list is fixed.
    member_admission: Option<MemberAdmission>,
}

/// The target of a status query.
#[derive(Debug, Clone, PartialEq, Eq)]
enum QueryTarget {
    /// The member with this id.
    Member(u64),
    /// The member at this address. Its id is not known yet.
    Address(String),
}

/// The id and status of a member, or the reason why it did not respond.
type StatusReply = Result<(u64, v1::StoreMemberStatus), String>;

impl Members {
    /// The embedded datastore in this process, with a fixed member list.
    pub fn with_static_members(store: MemberClient, static_members: PeerMembers, dialer: Dialer) -> Members {
        Members(Arc::new(Backend::Embedded(Box::new(EmbeddedStore {
            store,
            static_members,
            dialer,
            member_admission: None,
        }))))
    }

    /// The embedded datastore of this process, which other API servers can join.
    pub fn joinable(store: MemberClient, member_admission: MemberAdmission, dialer: Dialer) -> Members {
        let embedded = EmbeddedStore {
            store,
            static_members: PeerMembers::default(),
            dialer,
            member_admission: Some(member_admission),
        };
        Members(Arc::new(Backend::Embedded(Box::new(embedded))))
    }

    /// The handle through which other API servers join the datastore.
    ///
    /// # Errors
    /// The reason why they cannot join this datastore, with what to do instead.
    pub fn member_admission(&self) -> Result<&MemberAdmission, &'static str> {
        match &*self.0 {
            Backend::Embedded(embedded) => embedded.member_admission.as_ref().ok_or(
                "the members of this cluster's datastore are fixed by --peers (MINIPOD_PEERS); a new API server needs \
                 that list and a place in it",
            ),
            Backend::Etcd(_) => Err(
                "this cluster's datastore is an etcd; a new API server needs the same --store (MINIPOD_STORE) as the \
                 others",
            ),
        }
    }

    /// The members of an etcd cluster, at these `host:port` addresses.
    pub fn etcd(addresses: &[String], access: &EtcdAccess) -> Members {
        let members = addresses.iter().map(|address| Etcd::new(address, access)).collect();
        Members(Arc::new(Backend::Etcd(members)))
    }

    /// Whether the datastore is embedded in this process.
    pub fn is_embedded(&self) -> bool {
        matches!(*self.0, Backend::Embedded(_))
    }

    /// Whether the datastore is embedded in this process and has no other member. Then the cluster has no other API
    /// server.
    pub async fn is_only_member(&self) -> bool {
        self.embedded_member_count().await == Some(1)
    }

    /// The number of members of an embedded datastore. `None` for etcd, or if the local member does not respond.
    pub async fn embedded_member_count(&self) -> Option<usize> {
        match &*self.0 {
            Backend::Embedded(embedded) => embedded.store.members().await.ok().map(|members| members.len()),
            Backend::Etcd(_) => None,
        }
    }

    /// The status of the member in this process, or of all etcd members, each with its address. The members are queried
    /// concurrently.
    pub async fn statuses(&self) -> Vec<(String, Result<MemberStatus, RemoteError>)> {
        match &*self.0 {
            Backend::Embedded(embedded) => vec![(embedded.store.endpoint().to_owned(), embedded.store.status().await)],
            Backend::Etcd(members) => {
                join_all(members.iter().map(async |member| (member.address.clone(), member.status().await))).await
            }
        }
    }

    /// All members, each with its status or the reason why it did not respond.
    ///
    /// # Errors
    /// When no member responds with the list of members.
    pub async fn report(&self) -> Result<Vec<v1::StoreMember>, ApiError> {
        let (first, statuses) = tokio::join!(self.first_responding_member(), self.statuses());
        let (_, member_list) = first.map_err(|error| ApiError::Unavailable(with_causes(&error)))?;

        let own_ids: Vec<u64> = statuses.iter().filter_map(|(_, reply)| Some(reply.as_ref().ok()?.member_id)).collect();
        let mut replies: Vec<(QueryTarget, StatusReply)> = statuses
            .into_iter()
            .map(|(address, reply)| {
                let reply = reply.map(|reply| (reply.member_id, self.status_message(reply)));
                (QueryTarget::Address(address), reply.map_err(|error| with_causes(&error)))
            })
            .collect();

        if let Backend::Embedded(embedded) = &*self.0 {
            let others = member_list.iter().filter(|member| !own_ids.contains(&member.id));
            replies.extend(
                join_all(others.map(async |member| {
                    let reply = peers::fetch_status(&embedded.dialer, member).await;
                    (QueryTarget::Member(member.id), reply.map(|reply| (member.id, reply)))
                }))
                .await,
            );
        }

        Ok(merge_statuses(member_list, replies))
    }

    fn status_message(&self, status: MemberStatus) -> v1::StoreMemberStatus {
        if self.is_embedded() { peers::with_machine_addresses(status) } else { status.into() }
    }

    /// The hash of each member's content up to a revision, or the reason why it is unavailable. `members` is the result
    /// of [`Members::report`]. With etcd, only the members whose addresses this server was given are queried.
    pub async fn hashes(&self, members: &[v1::StoreMember], revision: i64) -> Vec<v1::MemberHash> {
        match &*self.0 {
            Backend::Embedded(embedded) => {
                let own_id = embedded.store.status().await.ok().map(|reply| reply.member_id);
                join_all(members.iter().map(async |member| {
                    let hash = if own_id == Some(member.id) {
                        peers::hash_of(&embedded.store, revision).await
                    } else {
                        peers::fetch_hash(&embedded.dialer, member, revision).await
                    };
                    named_hash(&member.name, hash)
                }))
                .await
            }
            Backend::Etcd(etcds) => join_all(etcds.iter().map(async |etcd| etcd.hash(revision).await)).await,
        }
    }

    /// Starts a snapshot of all data, from the first member that responds.
    ///
    /// # Errors
    /// When no member responds. The last member's error is returned.
    pub async fn snapshot(&self) -> Result<SnapshotStreaming, RemoteError> {
        let (client, _) = self.first_responding_member().await?;
        client.snapshot().await
    }

    /// Defragments the member in this process, or all etcd members: rewrites their files without the values that a
    /// compaction has dropped. An etcd member does not respond meanwhile, so only one is defragmented at a time.
    /// Returns the errors.
    pub async fn defragment(&self) -> Vec<RemoteError> {
        let mut errors = Vec::new();
        match &*self.0 {
            Backend::Embedded(embedded) => errors.extend(embedded.store.defragment().await.err()),
            Backend::Etcd(members) => {
                for member in members {
                    errors.extend(member.defragment().await.err());
                }
            }
        }

        errors
    }

    /// Adds a member, specified as in [`v1::StoreAddMemberRequest`]. Returns the members after the change.
    ///
    /// # Errors
    /// When the member cannot be added. The error says what to do instead.
    pub async fn add(&self, member: &str) -> Result<Vec<v1::StoreMember>, ApiError> {
        let static_members = match &*self.0 {
            Backend::Embedded(embedded) => Some(&embedded.static_members),
            Backend::Etcd(_) => None,
        };
        let urls =
            change::check_addition(&self.report().await?, member, static_members).map_err(ApiError::Precondition)?;

        self.change_membership(|remote: MemberClient| {
            let urls = urls.clone();
            async move { remote.add_member(urls).await }
        })
        .await
    }

    /// Removes a member, specified as in [`v1::StoreRemoveMemberRequest`]. Returns the members after the change.
    ///
    /// # Errors
    /// When the member cannot be removed. The error says what to do instead.
    pub async fn remove(&self, member: &str) -> Result<Vec<v1::StoreMember>, ApiError> {
        let own_id = match &*self.0 {
            Backend::Embedded(embedded) => embedded.store.status().await.ok().map(|reply| reply.member_id),
            Backend::Etcd(_) => None,
        };
        let id = change::check_removal(&self.report().await?, own_id, member).map_err(ApiError::Precondition)?;
        self.change_membership(|remote| async move { remote.remove_member(id).await }).await
    }

    /// Changes the membership, and returns the members after the change. A datastore without a leader refuses changes,
    /// so this retries for up to `ELECTION_TIMEOUT` during an election. An election happens, for example, when the
    /// member to remove was the leader and has stopped.
    async fn change_membership<F>(&self, alter: impl Fn(MemberClient) -> F) -> Result<Vec<v1::StoreMember>, ApiError>
    where
        F: Future<Output = Result<Vec<MemberInfo>, RemoteError>>,
    {
        let started = Instant::now();
        loop {
            let changed = async {
                let (client, _) = self.first_responding_member().await?;
                alter(client).await
            };
            match changed.await {
                Err(error) if change::has_no_leader(&error) && started.elapsed() < ELECTION_TIMEOUT => {
                    tokio::time::sleep(ELECTION_TIMEOUT / 20).await;
                }
                changed => {
                    return changed.map(|member_list| merge_statuses(member_list, Vec::new())).map_err(change::failed);
                }
            }
        }
    }

    /// The member in this process, or the first etcd member that responds, with its member list.
    async fn first_responding_member(&self) -> Result<(MemberClient, Vec<MemberInfo>), RemoteError> {
        let members = match &*self.0 {
            Backend::Embedded(embedded) => return Ok((embedded.store.clone(), embedded.store.members().await?)),
            Backend::Etcd(members) => members,
        };

        let mut last = RemoteError::Address { endpoint: String::new(), problem: "no address is given".to_owned() };
        for member in members {
            let query = async {
                let remote = member.connected().await?;
                Ok((remote.clone(), remote.members().await?))
            };
            match query.await {
                Ok(found) => return Ok(found),
                Err(error) => last = error,
            }
        }

        Err(last)
    }
}

/// A member's hash, or the error that occurred instead, labelled with the member's name.
fn named_hash(name: &str, result: Result<v1::MemberHash, String>) -> v1::MemberHash {
    let hash = result.unwrap_or_else(|problem| v1::MemberHash { problem, ..v1::MemberHash::default() });
    v1::MemberHash { member: name.to_owned(), ..hash }
}

/// The id of the member that has a client URL with this `host:port`.
fn member_id_at(client_urls: &[(u64, Vec<String>)], address: &str) -> Option<u64> {
    let is_at = |url: &String| url.split_once("://").is_some_and(|(_, rest)| rest.trim_end_matches('/') == address);
    client_urls.iter().find(|(_, urls)| urls.iter().any(is_at)).map(|(id, _)| *id)
}

/// Merges the member list with the members' status responses.
fn merge_statuses(member_list: Vec<MemberInfo>, replies: Vec<(QueryTarget, StatusReply)>) -> Vec<v1::StoreMember> {
    let urls: Vec<(u64, Vec<String>)> =
        member_list.iter().map(|member| (member.id, member.client_urls.clone())).collect();

    let mut members: Vec<v1::StoreMember> = member_list
        .into_iter()
        .map(|MemberInfo { id, name, is_learner, peer_urls, .. }| v1::StoreMember {
            id,
            name,
            is_learner,
            peer_urls,
            ..v1::StoreMember::default()
        })
        .collect();

    for (query, reply) in replies {
        let id = match (&reply, &query) {
            (Ok((id, _)), _) | (Err(_), QueryTarget::Member(id)) => Some(*id),
            (Err(_), QueryTarget::Address(address)) => member_id_at(&urls, address),
        };

        let (status, problem) = match reply {
            Ok((_, status)) => (Some(status), String::new()),
            Err(problem) => (None, problem),
        };

        let member = id.and_then(|id| members.iter_mut().find(|member| member.id == id));
        match (member, query) {
            (Some(member), _) => {
                member.status = status;
                member.problem = problem;
            }
            (None, _) if status.is_some() => members.push(v1::StoreMember {
                id: id.unwrap_or_default(),
                status,
                problem: "no other member knows it".to_owned(),
                ..v1::StoreMember::default()
            }),
            // No member in the list has this address.
            (None, QueryTarget::Address(name)) => {
                members.push(v1::StoreMember { name, problem, ..v1::StoreMember::default() })
            }
            (None, QueryTarget::Member(_)) => {}
        }
    }

    members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_merged_with_their_statuses() {
        let member_info = |id, name: &str, client: &str| MemberInfo {
            id,
            name: name.into(),
            client_urls: vec![client.into()],
            ..MemberInfo::default()
        };

        let answers = |id| Ok((id, v1::StoreMemberStatus::default()));
        let timed_out = || Err("no response within 10 s".to_owned());
        let by_address = |address: &str| QueryTarget::Address(address.into());
        let replies = vec![
            (by_address("a:1"), answers(1)),
            (by_address("b:1"), timed_out()),
            (by_address("x:1"), timed_out()),
            (by_address("c:1"), answers(9)),
            (QueryTarget::Member(3), timed_out()),
        ];

        let member_list = vec![
            member_info(1, "a", "http://a:1"),
            member_info(2, "b", "http://b:1/"),
            member_info(3, "c", ""),
            member_info(4, "d", ""),
        ];
        let members = merge_statuses(member_list, replies);
        let actual: Vec<_> = members
            .iter()
            .map(|member| (member.id, member.name.as_str(), member.status.is_some(), member.problem.as_str()))
            .collect();
        assert_eq!(
            actual,
            [
                (1, "a", true, ""),
                (2, "b", false, "no response within 10 s"),
                (3, "c", false, "no response within 10 s"),
                (4, "d", false, ""),
                (0, "x:1", false, "no response within 10 s"),
                (9, "", true, "no other member knows it"),
            ]
        );
    }
}
