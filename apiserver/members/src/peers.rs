//! Lets API servers ask each other for the status and the hash of their store members. When the store is embedded, each
//! API server runs one replica of it, a *member*.

use std::time::Duration;

use minipod_apiserver_tunnels::relay::Dialer;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{
    InspectMembersRequest, MemberHash, StoreMember, StoreMemberStatus, StorePeerStatusRequest,
    store_peers_client::StorePeersClient, store_peers_server::StorePeers,
};
use minipod_store::{
    remote::{Known, Remote},
    replica::run::with_causes,
};
use tonic::{Code, Request, Response, Status};

/// Time limit for the answer of a member. Members answer from memory.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Time limit for the hash of a member. The member reads all its data to compute the hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(15);

/// The problem that is shown for a member whose API server does not know this call.
pub const OLDER: &str = "its API server is of version 0.1.0, which does not tell other API servers its status";

/// Asks another member for its status. Tries its peer addresses one after the other.
///
/// # Errors
/// The error at the last address, if none answers.
pub async fn ask(dialer: &Dialer, member: &Known) -> Result<StoreMemberStatus, String> {
    let mut last_error = "it has no address where other members reach it".to_owned();
    for url in &member.peer_urls {
        match tokio::time::timeout(TIMEOUT, ask_at(dialer, url, member.id)).await {
            Ok(Ok(status)) => return Ok(status),
            Ok(Err(problem)) => last_error = problem,
            Err(_) => last_error = format!("{url} has not answered within {} s", TIMEOUT.as_secs()),
        }
    }
    Err(last_error)
}

async fn ask_at(dialer: &Dialer, url: &str, id: u64) -> Result<StoreMemberStatus, String> {
    let channel = dialer.connect(url).await.map_err(|why| format!("{url} does not answer: {why}"))?;
    match StorePeersClient::new(channel).status(StorePeerStatusRequest {}).await.map(Response::into_inner) {
        Ok(StoreMember { id: other, .. }) if other != id => Err(format!("at {url} answers another member, {other:x}")),
        Ok(member) => member.status.ok_or_else(|| format!("{url} has answered without a status")),
        Err(status) if status.code() == Code::Unimplemented => Err(OLDER.to_owned()),
        Err(status) => Err(format!("{url}: {}", status.message())),
    }
}

/// Asks another member for its hash. Tries its peer addresses one after the other.
///
/// # Errors
/// The error at the last address, if none answers.
pub async fn ask_hash(dialer: &Dialer, member: &StoreMember, revision: i64) -> Result<MemberHash, String> {
    // A member that has not answered the request for its status would probably just time out again.
    if !member.problem.is_empty() {
        return Err(member.problem.clone());
    }
    let mut last_error = "it has no address where other members reach it".to_owned();
    for url in &member.peer_urls {
        let ask = async {
            let channel = dialer.connect(url).await.map_err(|why| format!("{url} does not answer: {why}"))?;
            let answer = StorePeersClient::new(channel).hash(InspectMembersRequest { revision }).await;
            answer.map(Response::into_inner).map_err(|status| match status.code() {
                Code::Unimplemented => "its API server is too old to send a hash".to_owned(),
                _ => format!("{url}: {}", status.message()),
            })
        };
        match tokio::time::timeout(HASH_TIMEOUT, ask).await {
            Ok(Ok(hash)) => return Ok(hash),
            Ok(Err(problem)) => last_error = problem,
            Err(_) => last_error = format!("{url} has not answered within {} s", HASH_TIMEOUT.as_secs()),
        }
    }
    Err(last_error)
}

/// The hash of a member that this process has a client for.
///
/// # Errors
/// When the member does not answer, or does not have the revision.
pub async fn hash_of(member: &Remote, revision: i64) -> Result<MemberHash, String> {
    let late = |_| format!("it has not sent its hash within {} s", HASH_TIMEOUT.as_secs());
    let found = tokio::time::timeout(HASH_TIMEOUT, member.hash(revision)).await.map_err(late)?;
    let found = found.map_err(|error| with_causes(&error))?;
    Ok(MemberHash { hash: found.hash, compacted: found.compacted, ..MemberHash::default() })
}

/// Answers other API servers with the status and the hash of the member in this process.
pub struct PeersApi(pub Remote);

grpc_service! {
    impl StorePeers for PeersApi {
        fn status(StorePeerStatusRequest) -> StoreMember;
        fn hash(InspectMembersRequest) -> MemberHash;
    }
}

impl PeersApi {
    async fn status(&self, _: Request<StorePeerStatusRequest>) -> Result<Response<StoreMember>, Status> {
        let member_status = self.0.status().await.map_err(|error| Status::unavailable(with_causes(&error)))?;
        let id = member_status.member_id;
        Ok(Response::new(StoreMember { id, status: Some(member_status.into()), ..StoreMember::default() }))
    }

    async fn hash(&self, request: Request<InspectMembersRequest>) -> Result<Response<MemberHash>, Status> {
        hash_of(&self.0, request.into_inner().revision).await.map(Response::new).map_err(Status::failed_precondition)
    }
}
