//! Makes every API call as every kind of caller, in the caller's own namespace and in another one. `table.txt` has a
//! row for each call with the callers that the server must allow. Its header explains the notation.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use minipod_identity::{
    credentials::Credentials,
    rbac::defaults,
    user::{MASTERS, NODES, SCHEDULER},
};
use minipod_proto::{FILE_DESCRIPTOR_SET, Kind, v1::*};
use prost::Message;
use tonic::{Code, Status, body::Body, codegen::http, transport::Channel};
use tower::ServiceExt;

use super::{binding, object};
use crate::identity::SecureCluster;

/// Builds a protobuf message with the given fields, and defaults for all others.
macro_rules! with {
    ($($name:ident)::+ { $($fields:tt)* }) => { $($name)::+ { $($fields)*, ..Default::default() } };
}

/// Encodes the first request of a call. `place` (`own` or `other`) serves as namespace, object name and node name.
fn message(call: &str, kind: &str, place: &str) -> Vec<u8> {
    let [namespace, name, node] = [place; 3].map(str::to_owned);
    let metadata = with!(ObjectMeta { namespace: namespace.clone(), name: name.clone() });
    let mut object = Object::empty(Kind::from_name(kind).unwrap_or(Kind::Pod));
    object.meta_mut().expect("metadata").clone_from(&metadata);
    let kind = kind.to_owned();
    let metadata = Some(metadata);

    match call.strip_prefix("Objects/").unwrap_or(call) {
        "Create" => CreateRequest { object: Some(object), dry_run: true }.encode_to_vec(),
        "CreateMany" => CreateManyRequest { objects: vec![object], dry_run: true }.encode_to_vec(),
        "Update" | "UpdateStatus" | "UpdateEphemeralContainers" => {
            UpdateRequest { object: Some(object), dry_run: true }.encode_to_vec()
        }
        "Get" => GetRequest { kind, namespace, name }.encode_to_vec(),
        "List" => with!(ListRequest { kind, namespace }).encode_to_vec(),
        "Watch" => with!(WatchRequest { kind, namespace }).encode_to_vec(),
        "Patch" => with!(PatchRequest { kind, namespace, name }).encode_to_vec(),
        "Delete" => with!(DeleteRequest { kind, namespace, name }).encode_to_vec(),
        "Resize" => with!(ResizeRequest { namespace }).encode_to_vec(),
        "Evict" => with!(EvictRequest { namespace }).encode_to_vec(),
        "PodAccess/RestartContainer" => with!(RestartContainerRequest { namespace }).encode_to_vec(),
        "PodAccess/Wake" => with!(WakeWorkloadRequest { kind, namespace, name }).encode_to_vec(),
        "PodAccess/Logs" => with!(LogsRequest { namespace }).encode_to_vec(),
        "PodAccess/FindDeletedPods" => with!(FindRetainedPodsRequest { namespace }).encode_to_vec(),
        "PodAccess/DeletedPodLogs" => {
            with!(RetainedPodLogsRequest { logs: Some(with!(LogsRequest { namespace })) }).encode_to_vec()
        }
        "PodAccess/Exec" => {
            ExecFrame { frame: Some(exec_frame::Frame::Start(with!(ExecStart { namespace }))) }.encode_to_vec()
        }
        "PodAccess/Attach" => {
            ExecFrame { frame: Some(exec_frame::Frame::Attach(with!(AttachStart { namespace }))) }.encode_to_vec()
        }
        "PodAccess/PortForward" => {
            PortFrame { frame: Some(port_frame::Frame::Start(with!(PortStart { namespace }))) }.encode_to_vec()
        }
        "PodAccess/Copy" => {
            CopyFrame { frame: Some(copy_frame::Frame::Start(with!(CopyStart { namespace }))) }.encode_to_vec()
        }
        "Scheduling/BindBatch" => {
            with!(BindBatchRequest { items: vec![with!(bind_batch_request::Item { namespace })] }).encode_to_vec()
        }
        "Scheduling/ReportUnschedulable" => {
            let items = vec![with!(report_unschedulable_request::Item { namespace })];
            with!(ReportUnschedulableRequest { items }).encode_to_vec()
        }
        "Scheduling/Preempt" => {
            let victims = vec![with!(preempt_request::Victim { namespace: namespace.clone() })];
            let nominees = vec![with!(preempt_request::Nominee { namespace })];
            with!(PreemptRequest { victims, nominees }).encode_to_vec()
        }
        "Problems/List" => ListProblemsRequest { namespace, subject: None }.encode_to_vec(),
        "Backups/ReportRecovery" => with!(RecoveryRequest { namespace }).encode_to_vec(),
        "Inspections/PodUsage" => with!(UsageRequest { namespace }).encode_to_vec(),
        "Volumes/Measure" => with!(MeasureClaimsRequest { namespace }).encode_to_vec(),
        "Volumes/Recover" => with!(RecoverVolumeRequest { namespace }).encode_to_vec(),
        "Volumes/Discard" => with!(DiscardCopiesRequest { namespace }).encode_to_vec(),
        "Backups/ListBackups" | "Backups/ReadBackup" | "Backups/DeleteBackup" | "Backups/Password" => {
            with!(BackupName { namespace }).encode_to_vec()
        }
        "Backups/Destinations" | "Backups/Usage" | "Backups/Prune" => with!(BackupName { namespace }).encode_to_vec(),
        "Backups/Verify" => {
            with!(VerifyBackupsRequest { repository: Some(with!(BackupName { namespace })) }).encode_to_vec()
        }
        "Inspections/PodTimeline" => with!(TimelineRequest { namespace }).encode_to_vec(),
        "Inspections/GetPodUse" => with!(PodUseRequest { namespace }).encode_to_vec(),
        "Gateway/Explain" => with!(ExplainRouteRequest { namespace }).encode_to_vec(),
        "Gateway/AccessLog" => with!(AccessLogRequest { namespace }).encode_to_vec(),
        "Explaining/Explain" => with!(ExplainRequest { namespace }).encode_to_vec(),
        "Explaining/Fit" => with!(FitRequest { pods: vec![with!(Pod { metadata })] }).encode_to_vec(),
        "Identities/CreateToken" => with!(CreateTokenRequest { namespace }).encode_to_vec(),
        "Volumes/Transfer" => {
            let start = volume_transfer_frame::Frame::Start(with!(VolumeTransferStart { namespace }));
            VolumeTransferFrame { frame: Some(start) }.encode_to_vec()
        }
        "Images/GetConfig" => with!(ImageConfigRequest { namespace }).encode_to_vec(),
        "Images/ResolveTag" => with!(ResolveTagRequest { namespace }).encode_to_vec(),
        "Routing/AwaitLoaded" => AwaitRoutingRequest { node }.encode_to_vec(),
        "NodeImages/Named" => with!(NamedImagesRequest { node }).encode_to_vec(),
        "ImageBlobs/Read" => with!(ReadBlobRequest { node }).encode_to_vec(),
        "ImageBlobs/ReportLoss" => BlobLossReport { node }.encode_to_vec(),
        "NodeVolumes/Describe" => with!(DescribeVolumeRequest { node }).encode_to_vec(),
        "NodeVolumes/Report" => with!(NodeVolumesReport { node }).encode_to_vec(),
        "NodeVolumes/ReportExpansion" => with!(ExpansionReport { node }).encode_to_vec(),
        "Identities/PodToken" => with!(PodTokenRequest { node }).encode_to_vec(),
        "NodePages/Review" => with!(ReviewPageRequest { node }).encode_to_vec(),
        "Nodes/Register" => with!(RegisterRequest { node: Some(with!(Node { metadata })) }).encode_to_vec(),
        "Nodes/Session" => {
            AgentMessage { message: Some(agent_message::Message::Hello(with!(AgentHello { node }))) }.encode_to_vec()
        }
        "Relays/Relay" => {
            RelayFrame { frame: Some(relay_frame::Frame::Start(with!(RelayStart { node }))) }.encode_to_vec()
        }
        _ => Vec::new(),
    }
}

/// Makes a call, and returns the error if authentication or authorization fails. Any other error gives `None`, because
/// the call has then passed authorization.
async fn refusal(channel: Channel, call: &str, message: &[u8]) -> Option<Status> {
    let framed = [&[0][..], &u32::try_from(message.len()).expect("short").to_be_bytes(), message].concat();
    let body = Body::new(http_body_util::Full::new(bytes::Bytes::from(framed)));
    let request = http::Request::post(format!("/minipod.v1.{call}")).header("content-type", "application/grpc");
    let response = channel.oneshot(request.body(body).expect("a request")).await.expect("an answer");
    let status = Status::from_header_map(response.headers())?;
    matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated).then_some(status)
}

/// Whether `caller` may make a call in `place`, according to the allowed callers in the call's row.
fn allows(entries: &[&str], caller: &str, place: &str) -> bool {
    const RANKS: [&str; 4] = ["view", "edit", "admin", "owner"];
    let rank = |role: &str| RANKS.iter().position(|known| known.eq_ignore_ascii_case(role));
    let is_at_home = place == "own" || !(RANKS.contains(&caller) || caller == "node");
    if matches!(caller, "root" | "masters") {
        return !entries.iter().any(|entry| entry.strip_prefix('-') == Some(caller));
    }

    entries.iter().any(|entry| match (*entry, entry.strip_suffix('+')) {
        ("login", _) => caller != "anonymous",
        ("NODE", _) => caller == "node",
        (_, Some(lowest)) => is_at_home && rank(caller) >= rank(lowest),
        (entry, None) => is_at_home && entry == caller,
    })
}

/// A connection for each caller, with the caller's name in `table.txt`.
async fn callers(secure: &SecureCluster) -> Vec<(String, Channel)> {
    let mut callers = vec![
        ("anonymous".to_owned(), secure.channel(&Credentials::none(secure.trust()))),
        ("stranger".to_owned(), secure.user("stranger", "")),
        ("masters".to_owned(), secure.user("master", MASTERS)),
        ("node".to_owned(), secure.user("system:node:own", NODES)),
        ("scheduler".to_owned(), secure.user(SCHEDULER, "")),
    ];

    for role in defaults().roles.into_iter().map(|role| role.metadata.name) {
        let holders = match role.as_str() {
            SCHEDULER => Vec::new(),
            "cluster-admin" => vec![("own", "owner".to_owned()), ("", "root".to_owned())],
            "view" | "edit" | "admin" => vec![("own", role.clone()), ("", role.to_uppercase())],
            _ => vec![("", role.clone())],
        };
        for (namespace, name) in holders {
            let user = format!("has-{name}");
            secure.add(binding(namespace, &user, &role)).await;
            callers.push((name, secure.user(&user, "")));
        }
    }

    callers
}

/// Parses each row of `table.txt` into the call, the kind of its object, and the allowed callers.
fn rows() -> impl Iterator<Item = (&'static str, &'static str, Vec<&'static str>)> {
    include_str!("table.txt").lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let mut entries = line.split_whitespace();
        let first = entries.next()?;
        let (call, kind) = first.split_once(':').unwrap_or((first, ""));
        Some((call, kind, entries.collect()))
    })
}

#[test]
fn every_call_has_a_row() {
    let files = prost_types::FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).expect("the API's definition").file;
    let services = files.iter().flat_map(|file| &file.service);
    let calls =
        services.flat_map(|service| service.method.iter().map(|call| format!("{}/{}", service.name(), call.name())));
    let (calls, rows): (BTreeSet<_>, BTreeSet<_>) = (calls.collect(), rows().map(|row| row.0.to_owned()).collect());
    assert!(calls == rows, "table.txt and api.proto differ in: {:?}", &calls ^ &rows);
}

#[tokio::test]
async fn every_call_by_every_role() {
    let secure = SecureCluster::start().await;
    secure.add(object("Namespace", "name: own", "")).await;
    secure.add(object("Namespace", "name: other", "")).await;
    let callers = callers(&secure).await;
    let mut wrong = Vec::new();

    for (call, kind, entries) in rows() {
        for place in ["own", "other"] {
            let message = message(call, kind, place);
            let refusals = join_all(callers.iter().map(|(_, channel)| refusal(channel.clone(), call, &message))).await;
            for ((caller, _), refusal) in callers.iter().zip(refusals) {
                if refusal.is_none() != allows(&entries, caller, place) {
                    wrong.push(format!(
                        "{call} {kind} by {caller} in {place}: {}",
                        refusal.as_ref().map_or("allowed", Status::message)
                    ));
                }
            }
        }
    }

    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn an_empty_message_does_not_bypass_authorization() {
    let secure = SecureCluster::start().await;
    let stranger = secure.user("stranger", "");
    for (call, _, entries) in rows() {
        assert_eq!(refusal(stranger.clone(), call, &[]).await.is_none(), allows(&entries, "stranger", ""), "{call}");
    }
}
