//! Lets API servers query the status and content hash of each other's datastore members. When the datastore is
//! embedded, each API server runs one replica of it, a *member*.

use std::time::Duration;

use minipod_apiserver_tunnels::relay::Dialer;
use minipod_component_base::{grpc_service, ip};
use minipod_proto::v1::{
    InspectMembersRequest, MemberHash, StoreMember, StoreMemberStatus, StorePeerStatusRequest,
    store_peers_client::StorePeersClient, store_peers_server::StorePeers,
};
use minipod_store::{
    machine::Replicator as _,
    remote::{MemberClient, MemberInfo, MemberStatus},
    replica::run::{Replica, with_causes},
};
use tonic::{Request, Response, Status, transport::Channel};

/// Timeout for a member's response. Members respond from memory.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for a hash request. The member reads all its data to compute the hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(15);

/// Tries a call on each of a member's peer addresses in turn. If all fail, returns the last error.
async fn call_member<T, F: Future<Output = Result<T, String>>>(
    dialer: &Dialer,
    urls: &[String],
    time_limit: Duration,
    call: impl Fn(StorePeersClient<Channel>, String) -> F,
) -> Result<T, String> {
    let mut last_error = "it has no address where other members reach it".to_owned();
    for url in urls {
        let response = async {
            let channel = dialer.connect(url).await.map_err(|why| format!("{url} does not respond: {why}"))?;
            call(StorePeersClient::new(channel), url.clone()).await
        };
        match tokio::time::timeout(time_limit, response).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(problem)) => last_error = problem,
            Err(_) => last_error = format!("{url} has not responded within {} s", time_limit.as_secs()),
        }
    }

    Err(last_error)
}

/// Asks another member for its status.
///
/// # Errors
/// The error at its last address, if none responds.
pub async fn fetch_status(dialer: &Dialer, member: &MemberInfo) -> Result<StoreMemberStatus, String> {
    let call = |mut client: StorePeersClient<Channel>, url: String| async move {
        match client.status(StorePeerStatusRequest {}).await.map(Response::into_inner) {
            Ok(StoreMember { id, .. }) if id != member.id => Err(format!("at {url} answers another member, {id:x}")),
            Ok(found) => found.status.ok_or_else(|| format!("{url} has answered without a status")),
            Err(status) => Err(format!("{url}: {}", status.message())),
        }
    };
    call_member(dialer, &member.peer_urls, TIMEOUT, call).await
}

/// Asks another member for its hash.
///
/// # Errors
/// The error at its last address, if none responds.
pub async fn fetch_hash(dialer: &Dialer, member: &StoreMember, revision: i64) -> Result<MemberHash, String> {
    // A member that did not respond to the status request would probably just time out again.
    if !member.problem.is_empty() {
        return Err(member.problem.clone());
    }

    let call = |mut client: StorePeersClient<Channel>, url: String| async move {
        let response = client.hash(InspectMembersRequest { revision }).await;
        response.map(Response::into_inner).map_err(|status| format!("{url}: {}", status.message()))
    };
    call_member(dialer, &member.peer_urls, HASH_TIMEOUT, call).await
}

/// The hash of a member that this process has a client for.
///
/// # Errors
/// When the member does not respond, or does not have the revision.
pub async fn hash_of(member: &MemberClient, revision: i64) -> Result<MemberHash, String> {
    let late = |_| format!("it has not sent its hash within {} s", HASH_TIMEOUT.as_secs());
    let found = tokio::time::timeout(HASH_TIMEOUT, member.hash(revision)).await.map_err(late)?;
    let found = found.map_err(|error| with_causes(&error))?;
    Ok(MemberHash { hash: found.hash, compacted: found.compacted, ..MemberHash::default() })
}

/// The status of the member in this process. `minictl node remove` uses the addresses to find a node's member.
pub(crate) fn with_machine_addresses(status: MemberStatus) -> StoreMemberStatus {
    let machine_addresses = ip::interface_addresses().iter().map(ToString::to_string).collect();

    StoreMemberStatus { machine_addresses, ..status.into() }
}

/// Responds to other API servers with the status and the hash of the member in this process.
pub struct PeersApi {
    /// A client of that member.
    pub member: MemberClient,
    /// Its replica.
    pub replica: Replica,
}

grpc_service! {
    impl StorePeers for PeersApi {
        fn status(StorePeerStatusRequest) -> StoreMember;
        fn hash(InspectMembersRequest) -> MemberHash;
    }
}

impl PeersApi {
    async fn status(&self, _: Request<StorePeerStatusRequest>) -> Result<Response<StoreMember>, Status> {
        // A member that responds counts for the quorum, and is not replaced by `minictl join`.
        if let Some(failure) = self.replica.disk_failure() {
            return Err(Status::unavailable(failure));
        }

        let member_status = self.member.status().await.map_err(|error| Status::unavailable(with_causes(&error)))?;
        let id = member_status.member_id;
        Ok(Response::new(StoreMember {
            id,
            status: Some(with_machine_addresses(member_status)),
            ..StoreMember::default()
        }))
    }

    async fn hash(&self, request: Request<InspectMembersRequest>) -> Result<Response<MemberHash>, Status> {
        hash_of(&self.member, request.into_inner().revision)
            .await
            .map(Response::new)
            .map_err(Status::failed_precondition)
    }
}
