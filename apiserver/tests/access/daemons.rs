//! Tests of node authorization (a node may access only itself and its own pods), and of the daemons' client
//! certificates (logins).

use std::time::{Duration, SystemTime};

use minipod_client::{Client, DeleteOptions, Kubeconfig, Options, Query, daemon::DaemonLogin};
use minipod_identity::{
    IMPERSONATE_USER,
    authority::{MONTH, Subject, signing_request},
    credentials::Credentials,
    user::{MASTERS, NODES, SCHEDULER},
};
use minipod_proto::{
    Kind,
    v1::{
        identities_client::IdentitiesClient, images_client::ImagesClient, nodes_client::NodesClient,
        store_admin_client::StoreAdminClient, *,
    },
};
use tokio_stream::StreamExt;
use tonic::{Code, Streaming, transport::Channel};

use super::{binding, kubernetes::User, object, refused};
use crate::{
    identity::SecureCluster,
    support::{WAIT_TIMEOUT, eventually, node, register},
};

/// Starts a server with the nodes `a` and `b`. Node `a` has a pod `a`, which uses a Secret `a`; the same holds for `b`.
pub async fn two_nodes() -> SecureCluster {
    with_two_nodes(SecureCluster::start().await).await
}

/// As [`two_nodes`], for a server that is already running.
pub async fn with_two_nodes(secure: SecureCluster) -> SecureCluster {
    for name in ["a", "b"] {
        register(&secure.cluster.server, node(name, "4", "8Gi", "10")).await;
        secure.add(object("Secret", &format!("name: {name}"), "")).await;
        let spec = format!(
            "spec: {{nodeName: {name}, containers: [{{name: c, image: i, envFrom: [{{secretRef: {{name: {name}}}}}]}}]}}"
        );
        secure.add(object("Pod", &format!("name: {name}"), &spec)).await;
    }

    secure.admin().list_objects(Kind::Pod, &Query::all()).await.expect("a list waits for the cache");
    secure
}

pub fn agent(secure: &SecureCluster, name: &str) -> NodesClient<Channel> {
    NodesClient::new(secure.user(&format!("system:node:{name}"), NODES))
}

/// Opens the stream between node `a` and the server (its session), and sends `report` if there is one. Returns the
/// server's messages.
pub async fn session(secure: &SecureCluster, report: Option<PodStatusReport>) -> Streaming<ServerMessage> {
    let hello = agent_message::Message::Hello(AgentHello { node: "a".into(), ..AgentHello::default() });
    let messages = [Some(hello), report.map(agent_message::Message::PodStatus)].map(|message| AgentMessage { message });
    let opened = agent(secure, "a").session(tokio_stream::iter(messages).chain(tokio_stream::pending())).await;
    opened.expect("a session").into_inner()
}

pub async fn next(session: &mut Streaming<ServerMessage>) -> server_message::Message {
    loop {
        let next = tokio::time::timeout(WAIT_TIMEOUT, session.message()).await.expect("a message in time");
        let message = next.expect("no error").and_then(|next| next.message).expect("a message");
        if !crate::support::is_directory_check(&message) {
            return message;
        }
    }
}

/// Opens the tunnel (the agent's per-request stream) for the next request that `is_wanted`, sends `frames`, and then
/// sends nothing more.
pub async fn open_tunnel(
    secure: &SecureCluster,
    session: &mut Streaming<ServerMessage>,
    is_wanted: impl Fn(&OpenStream) -> bool,
    mut frames: Vec<tunnel_frame::Frame>,
) -> Streaming<TunnelFrame> {
    let id = loop {
        if let server_message::Message::OpenStream(open) = next(session).await
            && is_wanted(&open)
        {
            break open.stream_id;
        }
    };
    frames.insert(0, tunnel_frame::Frame::Open(id));

    let frames: Vec<TunnelFrame> = frames.into_iter().map(|frame| TunnelFrame { frame: Some(frame) }).collect();
    let opened = agent(secure, "a").tunnel(tokio_stream::iter(frames).chain(tokio_stream::pending())).await;
    opened.expect("a tunnel").into_inner()
}

async fn unbind(secure: &SecureCluster, user: &str) {
    secure.admin().delete_object(Kind::ClusterRoleBinding, "", user, &DeleteOptions::default()).await.expect("deleted");
}

#[tokio::test]
async fn a_node_reads_only_its_own_objects() {
    let secure = two_nodes().await;
    let a = secure.client("system:node:a", NODES);
    let why = "a node may use its own objects";
    for (kind, namespace) in [(Kind::Node, ""), (Kind::Pod, "default"), (Kind::Secret, "default")] {
        a.get_object(kind, namespace, "a").await.expect("its own");
        refused(a.get_object(kind, namespace, "b").await, why);
        refused(a.list_objects(kind, &Query::namespace(namespace)).await, why);
        refused(a.patch_object(kind, namespace, "a", "{}").await, why);
    }

    refused(a.get_object(Kind::Secret, "other", "a").await, why);
    refused(a.get_object(Kind::ConfigMap, "default", "a").await, why);
    let list = async |kind, fields| a.list_objects(kind, &Query::all().with_fields(fields)).await;
    assert_eq!(list(Kind::Pod, "spec.nodeName=a").await.expect("its pods").items.len(), 1);

    for fields in ["spec.nodeName=b", "spec.nodeName!=a", "spec.nodeName="] {
        refused(list(Kind::Pod, fields).await, why);
    }
    refused(list(Kind::Secret, "metadata.name=a").await, why);
}

#[tokio::test]
async fn only_an_administrator_gives_a_node_a_restricted_label() {
    let secure = two_nodes().await;
    let register = async |key: &str, value: &str| {
        let mut node = node("a", "4", "8Gi", "10");
        node.metadata.get_or_insert_default().labels.insert(key.into(), value.into());
        agent(&secure, "a").register(RegisterRequest { node: Some(node), ..RegisterRequest::default() }).await
    };

    let zone = "node-restriction.kubernetes.io/zone";
    for key in [zone, "shop.node-restriction.kubernetes.io/zone", "minipod.dev/relay"] {
        let refusal = register(key, "safe").await.expect_err("a reserved label");
        assert!(refusal.code() == Code::PermissionDenied && refusal.message().contains(key), "{refusal}");
    }

    register("no-node-restriction.kubernetes.io/zone", "safe").await.expect("another domain");
    let patch = format!(r#"{{"metadata": {{"labels": {{"{zone}": "open"}}}}}}"#);
    secure.admin().patch_object(Kind::Node, "", "a", &patch).await.expect("an administrator sets it");
    eventually("the node may repeat its label", || async { register(zone, "open").await.map_err(|s| s.to_string()) })
        .await;
    register(zone, "safe").await.expect_err("another value");
}

#[tokio::test]
async fn a_node_cannot_write_the_pods_of_another() {
    let secure = two_nodes().await;
    let before: Pod = secure.admin().get("default", "b").await.expect("the pod");
    refused(secure.client("system:node:a", NODES).update_status(before.clone()).await, "cannot update pods/status");
    let ObjectMeta { namespace, name, uid, .. } = before.metadata.clone().expect("metadata");
    let status = Some(PodStatus { phase: "Failed".into(), ..PodStatus::default() });
    let mut session =
        session(&secure, Some(PodStatusReport { namespace, name, uid, status, sequence: 1, finished: true })).await;
    let mut secrets = Vec::new();
    let error = loop {
        match next(&mut session).await {
            server_message::Message::PodStatusAck(ack) => break ack.error,
            server_message::Message::Secret(secret) => secrets.push(secret.metadata.expect("metadata").name),
            _ => {}
        }
    };
    assert!(error.contains("is bound to b, not to a"), "{error}");
    assert_eq!(secrets, ["a"]);
    assert_eq!(secure.admin().get::<Pod>("default", "b").await.expect("the pod"), before);
}

#[tokio::test]
async fn a_tunnel_belongs_to_its_node() {
    let secure = two_nodes().await;
    let mut session = session(&secure, None).await;
    let admin = secure.admin();
    let request = tokio::spawn(async move { admin.accept_node("a").await });
    let id = loop {
        if let server_message::Message::OpenStream(open) = next(&mut session).await {
            break open.stream_id;
        }
    };
    let frames = [tunnel_frame::Frame::Open(id), tunnel_frame::Frame::End(TunnelEnd::default())];
    let frames = frames.map(|frame| TunnelFrame { frame: Some(frame) });
    let refusal = agent(&secure, "b").tunnel(tokio_stream::iter(frames.clone())).await.expect_err("another node");
    assert_eq!(refusal.code(), Code::PermissionDenied, "{refusal}");

    let _open = agent(&secure, "a").tunnel(tokio_stream::iter(frames)).await.expect("the request still waits");
    request.await.expect("the task").expect("node a has answered");
}

#[tokio::test]
async fn a_stream_counts_for_its_user() {
    let secure = two_nodes().await;
    let mut session = session(&secure, None).await;
    let user = User::with_role(&secure, "edit", "default").await;
    let mut next_tenant = async || loop {
        if let server_message::Message::OpenStream(open) = next(&mut session).await {
            break open.party;
        }
    };

    for path in ["log?follow=true", "proxy/"] {
        let request = format!("GET /api/v1/namespaces/default/pods/a/{path}");
        // The agent never opens the stream, so the request has no response yet. `party` is the tenant that the stream
        // is charged to.
        let tenant = tokio::select! {
            tenant = next_tenant() => tenant,
            response = user.send(&request, "application/json", String::new()) => panic!("{path}: {response:?}"),
        };
        assert_eq!(tenant, "the service accounts of namespace \"default\"", "{path}");
    }

    let admin = secure.admin();
    tokio::select! {
        tenant = next_tenant() => assert_eq!(tenant, "", "the API server's own request"),
        response = admin.accept_node("a") => panic!("{response:?}"),
    }
}

#[tokio::test]
async fn a_call_to_an_api_service_stops_when_its_permission_is_revoked() {
    let secure = two_nodes().await;
    let admin = secure.admin();
    admin.patch_object(Kind::Pod, "default", "a", r#"{"metadata": {"labels": {"app": "a"}}}"#).await.expect("a label");
    let mut pod: Pod = admin.get("default", "a").await.expect("the pod");
    let ready = PodCondition { r#type: "Ready".into(), status: "True".into(), ..PodCondition::default() };
    pod.status_mut().conditions.push(ready);
    admin.update_status(pod).await.expect("the pod is ready");
    secure.add(object("Service", "name: s", "spec: {selector: {app: a}, ports: [{port: 443}]}")).await;
    let spec = "spec: {group: example.com, version: v1, groupPriorityMinimum: 100, versionPriority: 1, \
                insecureSkipTLSVerify: true, service: {namespace: default, name: s, port: 443}}";
    secure.add(object("APIService", "name: v1.example.com", spec)).await;
    let user = User::with_role(&secure, "cluster-admin", "").await;
    // A session begins only when the cache has all earlier writes.
    let mut session = session(&secure, None).await;

    let revoke = async {
        // The API server's own check of the APIService requests tunnels too.
        let is_of_user = |open: &OpenStream| open.party.contains("service accounts");
        let tunnel = open_tunnel(&secure, &mut session, is_of_user, Vec::new()).await;
        unbind(&secure, "system:serviceaccount:default:cluster-admin").await;
        tunnel
    };
    let call = user.ask("GET /apis/example.com/v1/shops", serde_json::Value::Null);
    let (response, _tunnel) = tokio::join!(tokio::time::timeout(WAIT_TIMEOUT, call), revoke);
    let (code, status) = response.expect("the call ends");
    assert_eq!(code, 403, "{status}");
}

#[tokio::test]
async fn image_and_snapshot_transfers_stop_when_their_permission_is_revoked() {
    let secure = two_nodes().await;
    secure.add(binding("", "eve", "cluster-admin")).await;
    secure.add(object("ConfigMap", "name: large", &format!("data: {{k: {}}}", "x".repeat(900_000)))).await;
    let mut session = session(&secure, None).await;
    let images = || ImagesClient::new(secure.user("eve", ""));

    let start = image_load_request::Message::Start(ImageLoadStart { nodes: vec!["a".into()], ..Default::default() });
    let file = tokio_stream::once(ImageLoadRequest { message: Some(start) }).chain(tokio_stream::pending());
    let mut loader = images();
    let load = tokio::spawn(async move { loader.load(file).await });
    let _loading = open_tunnel(&secure, &mut session, |_| true, Vec::new()).await;

    let request = ImageSaveRequest { nodes: vec!["a".into()], image: "i".into(), images: Vec::new() };
    let first_bytes = vec![tunnel_frame::Frame::Data(vec![0_u8; 8].into())];
    let mut saver = images();
    let (saved, _saving) = tokio::join!(saver.save(request), open_tunnel(&secure, &mut session, |_| true, first_bytes));
    let saved = saved.expect("the image begins").into_inner();

    // With this flow control window, the server cannot send the whole snapshot before the test reads it.
    let credentials = secure.options("eve", "").credentials.expect("a login");
    let narrow = credentials.channel(&secure.url(), |endpoint| endpoint.initial_stream_window_size(1_u32 << 16));
    let mut store = StoreAdminClient::new(narrow.expect("a channel"));
    let snapshot = store.snapshot(StoreSnapshotRequest {}).await.expect("the snapshot begins").into_inner();

    unbind(&secure, "eve").await;
    // The server reauthorizes all long-running calls together, so once the first ones are aborted, the snapshot is too.
    let ends = async {
        let of_load = load.await.expect("the task").err();
        let of_save = saved.filter_map(Result::err).next().await;
        [of_load, of_save, snapshot.filter_map(Result::err).next().await]
    };
    let ends = tokio::time::timeout(WAIT_TIMEOUT, ends).await.expect("the calls end");
    let codes = ends.each_ref().map(|end| end.as_ref().map(tonic::Status::code));
    assert_eq!(codes, [Some(Code::PermissionDenied); 3], "{ends:?}");
}

#[tokio::test]
async fn a_used_token_makes_no_second_node_and_no_deleted_one() {
    let secure = two_nodes().await;
    let token = secure.join_token("node", 1).await;
    secure.join(&token, "a", "machine").await.expect("the first use");
    secure.admin().delete_object(Kind::Node, "", "a", &DeleteOptions::default()).await.expect("deleted");
    for name in ["a", "b"] {
        let refusal = secure.join(&token, name, "machine").await.err().expect("a refusal");
        assert!(refusal.message().contains("was used already"), "{refusal}");
    }
}

#[tokio::test]
async fn a_client_refuses_a_server_with_another_name() {
    let secure = SecureCluster::start().await;
    let credentials =
        Some(Credentials { server_name: Some("other.invalid".into()), ..Credentials::none(secure.trust()) });
    let client = Client::new(&Options { credentials, ..super::long_timeout_options(&secure.url()) }).expect("a client");
    refused(client.who_am_i().await, "--tls-san=NAME");
}

#[tokio::test]
async fn a_daemon_outlives_its_first_certificate() {
    let secure = SecureCluster::start().await;
    let files = tempfile::tempdir().expect("a directory");
    let subject = Subject { name: "system:node:a".into(), group: NODES.into(), hosts: Vec::new(), lifetime: MONTH };
    let first = secure.authority.issue(&subject, SystemTime::now() - MONTH + Duration::from_secs(6)).expect("issued");
    let path = files.path().join("node.conf");
    let file = Kubeconfig::new(&[secure.url()], secure.authority.certificate(), "daemon", &first);
    std::fs::write(&path, file.to_yaml()).expect("written");

    let open = async || {
        let credentials = DaemonLogin::open(&path, None, "a").await.expect("a good file").expect("a login");
        let options = Options {
            credentials: Some(credentials.credentials.clone()),
            ..super::long_timeout_options(&secure.url())
        };
        let client = Client::new(&options).expect("a client");
        client.who_am_i().await.expect("a connection with the file's certificate");
        (credentials, client)
    };
    let ((credentials, renewing), (_, idle)) = (open().await, open().await);
    tokio::spawn(async move { credentials.keep_renewed().await });
    eventually("the first certificate ends, on an open connection too", || async {
        match idle.who_am_i().await {
            Err(error) if error.to_string().contains("has expired") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    eventually("the same client goes on", || async { renewing.who_am_i().await.map_err(|error| error.to_string()) })
        .await;
    open().await;
}

#[tokio::test]
async fn impersonation_gives_no_certificate() {
    let secure = SecureCluster::start().await;
    let mut request = tonic::Request::new(RenewRequest { signing_request: signing_request().expect("a key").1 });
    request.metadata_mut().insert(IMPERSONATE_USER, SCHEDULER.parse().expect("a header"));
    let refusal = IdentitiesClient::new(secure.user("admin", MASTERS)).renew(request).await.expect_err("refused");
    assert!(refusal.message().contains("without showing it"), "{refusal}");
}
