//! Tests of RBAC: stored roles, privilege escalation prevention, and impersonation.

use std::{convert::Infallible, sync::Arc, time::SystemTime};

use minipod_apiserver_auth::{AccessControl, Peer, PeerCredentials, middleware::AuthLayer};
use minipod_apiserver_cache::{Cache, Limits};
use minipod_apiserver_pki::SharedPki;
use minipod_client::{Client, DeleteOptions, Impersonation, Options, Query};
use minipod_identity::{
    Certificate, User,
    credentials::Credentials,
    user::{MASTERS, SCHEDULER},
};
use minipod_proto::{
    Kind, manifest,
    v1::{CreateJoinTokenRequest, Document, ListRequest, Time, objects_client::ObjectsClient},
};
use tokio_stream::StreamExt;
use tonic::{Code, Status, body::Body, codegen::http, metadata::MetadataMap};
use tower::{Layer, ServiceExt};

use super::{binding, object, refused};
use crate::{
    identity::SecureCluster,
    support::{WAIT_TIMEOUT, eventually, watch},
};

const EVERYTHING: &str = r#""rules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]"#;

#[tokio::test]
async fn a_binding_counts_from_its_creation_to_its_deletion() {
    let secure = SecureCluster::start().await;
    let admin = secure.admin();
    let eve = secure.client("eve", "");
    let query = Query::namespace("default");
    for _ in 0..10 {
        admin.create_object(binding("default", "eve", "view"), false).await.expect("a binding");
        eve.list_objects(Kind::Pod, &query).await.expect("it counts at once");
        refused(eve.list_objects(Kind::Pod, &Query::all()).await, "at the cluster scope");
        admin.delete_object(Kind::RoleBinding, "default", "eve", &DeleteOptions::default()).await.expect("deleted");
        refused(eve.list_objects(Kind::Pod, &query).await, "cannot list pods");
    }

    // Deleting a binding that the server has created by default must revoke its permissions too.
    admin.delete_object(Kind::ClusterRoleBinding, "", SCHEDULER, &DeleteOptions::default()).await.expect("deleted");
    refused(secure.client(SCHEDULER, "").list_objects(Kind::Pod, &query).await, "cannot list pods");
}

#[tokio::test]
async fn a_watch_ends_with_its_binding_or_its_token() {
    let secure = SecureCluster::start().await;
    let token = secure.account("robot").await;
    let open = async |channel, token: Option<&str>, user: &str| {
        secure.add(binding("", user, "view")).await;
        let mut request = tonic::Request::new(watch("ConfigMap", 0));
        if let Some(token) = token {
            request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().expect("a header"));
        }
        ObjectsClient::new(channel).watch(request).await.expect("a watch").into_inner()
    };
    let mut kept = open(secure.user("bob", ""), None, "bob").await;
    let of_eve = open(secure.user("eve", ""), None, "eve").await;
    let of_robot =
        open(secure.channel(&Credentials::none(secure.trust())), Some(&token), "system:serviceaccount:default:robot")
            .await;

    let admin = secure.admin();
    let options = DeleteOptions::default();
    admin.delete_object(Kind::ClusterRoleBinding, "", "eve", &options).await.expect("deleted");
    admin.delete_object(Kind::ServiceAccount, "default", "robot", &options).await.expect("deleted");
    for (events, why) in [(of_eve, "cannot watch configmaps"), (of_robot, "its ServiceAccount robot was deleted")] {
        let end = tokio::time::timeout(WAIT_TIMEOUT, events.filter_map(Result::err).next()).await;
        let refusal = end.expect("the watch ends").expect("with an error");
        assert!(refusal.message().contains(why), "{refusal}");
    }
    secure.add(object("ConfigMap", "name: later", "")).await;
    while kept
        .message()
        .await
        .expect("bob has his rights")
        .expect("an event")
        .object
        .is_none_or(|it| it.meta().name != "later")
    {}
}

#[tokio::test]
async fn default_roles_collect_the_rules_of_others() {
    let secure = SecureCluster::start().await;
    let eve = secure.client("eve", "");
    let one = Query::all().with_fields("metadata.name=collected");
    secure.add(binding("", "eve", "admin")).await;
    refused(eve.list_objects(Kind::Node, &one).await, "cannot list nodes");

    let metadata = "name: more, labels: {rbac.authorization.k8s.io/aggregate-to-view: 'true'}";
    let rules = "rules: [{verbs: [list], apiGroups: [''], resources: [nodes], resourceNames: [collected]}]";
    secure.add(object("ClusterRole", metadata, rules)).await;
    eve.list_objects(Kind::Node, &one).await.expect("admin has what view has");
    refused(eve.list_objects(Kind::Node, &Query::all()).await, "cannot list nodes");
    eventually("the stored role shows the rule", || async {
        let role = manifest::to_yaml(&secure.admin().get_object(Kind::ClusterRole, "", "admin").await.expect("a role"));
        if role.contains("collected") { Ok(()) } else { Err(role) }
    })
    .await;
    secure.admin().delete_object(Kind::ClusterRole, "", "more", &DeleteOptions::default()).await.expect("deleted");
    refused(eve.list_objects(Kind::Node, &one).await, "cannot list nodes");
}

#[tokio::test]
async fn nobody_grants_more_than_they_have() {
    let secure = SecureCluster::start().await;
    secure.add(object("Namespace", "name: own", "")).await;
    secure.add(binding("own", "eve", "cluster-admin")).await;
    secure.add(binding("default", "eve", "admin")).await;
    secure.add(binding("default", "boss", "cluster-admin")).await;
    let eve = secure.client("eve", "");
    eve.create_object(binding("default", "bob", "edit"), false).await.expect("she has these rights");
    let small = object("Role", "name: r", "rules: [{verbs: [get], apiGroups: [''], resources: [pods]}]");
    eve.create_object(small, false).await.expect("an empty namespace is default");

    let large = object("Role", "name: r", EVERYTHING);
    refused(eve.create_object(binding("default", "x", "cluster-admin"), false).await, "cannot grant");
    refused(eve.create_object(large.clone(), false).await, "cannot grant");
    refused(eve.create_many(vec![large.clone(), large.clone()], false).await.remove(0), "cannot grant");
    refused(eve.update_object(large.clone(), false).await, "cannot grant");
    refused(eve.patch_object(Kind::Role, "default", "r", &format!("{{{EVERYTHING}}}")).await, "cannot grant");
    let herself = r#"{"subjects": [{"kind": "User", "name": "eve"}]}"#;
    refused(eve.patch_object(Kind::RoleBinding, "default", "boss", herself).await, "cannot grant");

    // The escalation check must see the same object that would be stored. So a second namespace inside the content, or
    // an unparsable timestamp, must not get a role past the check.
    let mut document = Document::try_from(object("Role", "name: s", EVERYTHING)).expect("a document");
    let content = format!(r#"{{"metadata": {{"namespace": "own"}}, {EVERYTHING}}}"#);
    refused(eve.create_object(Document { content, ..document.clone() }.into(), false).await, "content: found");
    document.meta_mut().creation_timestamp = Some(Time { seconds: 1 << 50, nanos: 0 });
    eve.create_object(document.into(), false).await.expect_err("a time that cannot be read skips no check");
}

#[tokio::test]
async fn creating_a_join_token_needs_the_permissions_of_its_daemon() {
    let secure = SecureCluster::start().await;
    let rules = "rules: [{verbs: [create], apiGroups: [minipod.dev], resources: [jointokens]}]";
    secure.add(object("ClusterRole", "name: joiner", rules)).await;
    secure.add(binding("", "eve", "joiner")).await;
    let eve = secure.client("eve", "");
    let request = |daemon: &str| CreateJoinTokenRequest { daemon: daemon.into(), ..Default::default() };
    eve.create_join_token(&request("node")).await.expect("a node");
    refused(eve.create_join_token(&request("scheduler")).await, "cannot impersonate");
    refused(eve.create_join_token(&request("apiserver")).await, "cluster-admin allows it");
    refused(eve.create_join_token(&request("machine")).await, "cluster-admin allows it");
}

#[tokio::test]
async fn impersonation_needs_a_permission_for_each_name() {
    let secure = SecureCluster::start().await;
    secure.add(binding("default", "eve", "edit")).await;
    let who = async |user: &str, groups: &[&str]| {
        let impersonation =
            Some(Impersonation { user: user.into(), groups: groups.iter().map(ToString::to_string).collect() });
        Client::new(&Options { impersonation, ..secure.options("eve", "") })?.who_am_i().await
    };

    let account = "system:serviceaccount:default:a";
    assert_eq!(who(account, &[]).await.expect("edit may").groups, User::service_account("default", "a").groups);
    refused(who(account, &[MASTERS]).await, "cannot impersonate groups");
    refused(who("system:serviceaccount:other:a", &[]).await, "cannot impersonate serviceaccounts");
    refused(who("admin", &[]).await, "cannot impersonate users");
}

#[tokio::test]
async fn constrained_impersonation_needs_permissions_for_the_identity_and_the_request() {
    let secure = SecureCluster::start().await;
    let token = secure.account("robot").await;
    let robot = "system:serviceaccount:default:robot";
    let rules = "rules: [
        {verbs: ['impersonate:user-info'], apiGroups: [authentication.k8s.io], resources: [users],
         resourceNames: [bob]},
        {verbs: ['impersonate:user-info'], apiGroups: [authentication.k8s.io], resources: [groups],
         resourceNames: [staff, 'system:masters']},
        {verbs: ['impersonate:arbitrary-node'], apiGroups: [authentication.k8s.io], resources: [nodes]},
        {verbs: ['impersonate-on:arbitrary-node:list'], apiGroups: [''], resources: [pods]},
        {verbs: ['impersonate-on:user-info:list', 'impersonate-on:user-info:watch'], apiGroups: [''],
         resources: [configmaps, secrets]},
        {verbs: ['impersonate-on:user-info:get'], nonResourceURLs: [/api]}]";
    secure.add(object("ClusterRole", "name: deputy", rules)).await;
    secure.add(binding("", robot, "deputy")).await;
    secure.add(binding("", "bob", "view")).await;
    let channel = secure.channel(&Credentials::none(secure.trust()));
    let headers = |user: &str, group: &str| {
        let all =
            [("authorization", &*format!("Bearer {token}")), ("impersonate-user", user), ("impersonate-group", group)]
                .map(|(name, value)| (http::HeaderName::from_static(name), value.parse().expect("a value")));
        all.into_iter().filter(|(_, value): &(_, http::HeaderValue)| !value.is_empty()).collect::<http::HeaderMap>()
    };
    let get = async |headers: http::HeaderMap, path: &str| {
        let mut request = http::Request::get(path).body(Body::empty()).expect("a request");
        *request.headers_mut() = headers;
        channel.clone().oneshot(request).await.expect("an answer").status().as_u16()
    };
    for (user, group, kind, fields, refusal) in [
        ("bob", "", Kind::ConfigMap, "", ""),
        ("bob", "staff", Kind::ConfigMap, "", ""),
        ("bob", "", Kind::Pod, "", "impersonate-on:user-info:list"),
        ("bob", "", Kind::Secret, "", "cannot list secrets"),
        ("bob", MASTERS, Kind::ConfigMap, "", "cannot impersonate users"),
        ("bob", "others", Kind::ConfigMap, "", "--resource=groups.authentication.k8s.io --resource-name=others"),
        ("ann", "", Kind::ConfigMap, "", "user-info --resource=users.authentication.k8s.io --resource-name=ann"),
        ("ann", "", Kind::Pod, "", "--verb=impersonate --resource=users --resource-name=ann"),
        ("system:node:a", "", Kind::Pod, "spec.nodeName=a", ""),
        ("system:node:a", "", Kind::Pod, "spec.nodeName=b", "cannot list pods"),
    ] {
        let mut request = tonic::Request::new(ListRequest {
            kind: kind.name().into(),
            field_selector: fields.into(),
            ..Default::default()
        });
        *request.metadata_mut() = MetadataMap::from_headers(headers(user, group));

        let said =
            ObjectsClient::new(channel.clone()).list(request).await.err().map(|status| status.message().to_owned());
        assert!(
            said.as_ref().map_or(refusal.is_empty(), |said| !refusal.is_empty() && said.contains(refusal)),
            "{user} {kind}: {said:?}"
        );

        let code = get(headers(user, group), &format!("/api/v1/{}?fieldSelector={fields}", kind.plural())).await;
        assert_eq!(code, if refusal.is_empty() { 200 } else { 403 }, "{user} {kind}");
    }
    assert_eq!([get(headers("bob", ""), "/api").await, get(headers("bob", ""), "/apis").await], [200, 403]);

    let mut request = tonic::Request::new(watch("ConfigMap", 0));
    *request.metadata_mut() = MetadataMap::from_headers(headers("bob", ""));
    let events = ObjectsClient::new(channel.clone()).watch(request).await.expect("a watch").into_inner();
    secure.admin().delete_object(Kind::ClusterRole, "", "deputy", &DeleteOptions::default()).await.expect("deleted");
    let end = tokio::time::timeout(WAIT_TIMEOUT, events.filter_map(Result::err).next()).await.expect("the watch ends");
    assert_eq!(end.map(|status| status.code()), Some(Code::PermissionDenied));
}

#[tokio::test]
async fn a_server_that_has_not_read_its_store_decides_nothing() {
    let access = AccessControl::new(Cache::new(Limits::default(), &Default::default()), SharedPki::default(), None);
    let service = tower::service_fn(|_| async { Ok::<_, Infallible>(Status::ok("").into_http::<Body>()) });
    let guard = AuthLayer::new(
        access,
        None,
        Default::default(),
        minipod_apiserver::serve::MemoryBudget::AMPLE.request_limits(),
    )
    .layer(service);
    let code = async |user, call: &str| {
        let now = SystemTime::now();
        let login = PeerCredentials::Certificate(Arc::new(Certificate {
            user,
            not_before: now,
            not_after: now,
            issued: now,
            key_hash: [0; 32],
        }));

        let request = http::Request::post(format!("/minipod.v1.{call}")).header("content-type", "application/grpc");
        let request =
            request.extension(Peer { address: None, credentials: login }).body(Body::empty()).expect("a request");
        let Ok(response) = guard.clone().oneshot(request).await;
        Status::from_header_map(response.headers()).expect("a status").code()
    };
    let codes = tokio::join!(
        code(User::node("a"), "Identities/Renew"),
        code(User::new(SCHEDULER, []), "Explaining/Answer"),
        code(User::new("admin", [MASTERS.to_owned()]), "Stores/Status"),
    );
    assert_eq!(codes, (Code::Unavailable, Code::Unavailable, Code::Ok));
}
