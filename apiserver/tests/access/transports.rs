//! Sends each write of each kind through gRPC and through Kubernetes' HTTP API, and compares what is stored and what is
//! refused. gRPC has no custom kinds, no server-side apply, and no subresources `scale`, `approval` and `finalize`.

use std::{collections::BTreeMap, time::SystemTime};

use http_body_util::BodyExt;
use minipod_apiserver_http::response::code_and_reason;
use minipod_identity::user::MASTERS;
use minipod_proto::{
    Kind, manifest,
    v1::{
        CreateRequest, EvictRequest, Object, PatchRequest, ResizeRequest, UpdateRequest, objects_client::ObjectsClient,
        resize_request,
    },
};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tonic::{Status, body::Body, codegen::http, transport::Channel};
use tower::ServiceExt;

use super::yaml;
use crate::{identity::SecureCluster, support};

/// An entry of `testdata/kinds.yaml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Sample {
    name: Option<String>,
    object: Json,
    change: Option<Json>,
    status: Option<Json>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Verb {
    Create,
    CreateDryRun,
    Update,
    UpdateDryRun,
    Patch,
    UpdateStatus,
    PatchStatus,
    AddDebugContainer,
    Resize,
    Evict,
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Outcome {
    Changed,
    Unchanged,
    /// With this HTTP code.
    Refused(u16),
}

/// The lifecycle of one object. The JSON is the body of a patch. Other verbs send the sample with that patch applied.
fn script(kind: Kind, sample: &Sample) -> Vec<(Verb, Json, Outcome)> {
    use {Outcome::*, Verb::*};
    let label = |value: &str| json!({"metadata": {"labels": {"b": value}}});
    let finalizers = |names: &[&str]| json!({"metadata": {"finalizers": names}});

    // As in Kubernetes, an update creates a missing object of these kinds.
    let is_role = matches!(kind, Kind::Role | Kind::RoleBinding | Kind::ClusterRole | Kind::ClusterRoleBinding);
    let is_created_by_update = is_role
        || matches!(
            kind,
            Kind::Endpoints | Kind::Event | Kind::Lease | Kind::LimitRange | Kind::RuntimeClass | Kind::Service
        );
    let mut writes = if is_created_by_update {
        vec![(UpdateDryRun, json!({}), Unchanged), (Update, json!({}), Changed), (Delete, json!({}), Changed)]
    } else {
        vec![(Update, json!({}), Refused(404))]
    };
    writes.extend([
        (Delete, json!({}), Refused(404)),
        (Create, label("no value"), Refused(422)),
        (CreateDryRun, json!({}), Unchanged),
        (Create, json!({}), Changed),
        (Create, json!({}), Refused(409)),
        (CreateDryRun, json!({}), Refused(409)),
        (Update, json!({}), Unchanged),
        (UpdateDryRun, label("c"), Unchanged),
        (Update, json!({"metadata": {"resourceVersion": "1"}}), Refused(409)),
        (Update, json!({"metadata": {"uid": "other"}}), Refused(409)),
    ]);
    if let Some(status) = &sample.status {
        writes.push((Update, json!({"status": status}), Unchanged));
        writes.push((UpdateStatus, json!({"status": status}), Changed));
        writes.push((PatchStatus, json!({"status": null, "metadata": {"annotations": {"b": "c"}}}), Changed));
    }

    writes.extend([(Update, label("c"), Changed), (Patch, label("no value"), Refused(422))]);
    if kind == Kind::Pod {
        let debug = |name: &str| json!({"spec": {"ephemeralContainers": [{"name": name, "image": "a"}]}});
        let requests = |requests: Json| json!({"spec": {"containers": [{"name": "c", "image": "a", "resources": {"requests": requests}}]}});
        writes.extend([
            (AddDebugContainer, debug("c"), Refused(422)),
            (AddDebugContainer, debug("d"), Changed),
            (Update, requests(json!({"cpu": "1"})), Refused(422)),
            (Resize, requests(json!({"cpu": "500m"})), Unchanged),
            (Resize, requests(json!({"cpu": "1", "ephemeral-storage": "1"})), Refused(422)),
            (Resize, requests(json!({"cpu": "1"})), Changed),
        ]);
    }

    writes.extend(sample.change.clone().map(|change| (Patch, change, Changed)));
    writes.extend([
        (Patch, finalizers(&["example.com/a"]), Changed),
        (if kind == Kind::Pod { Evict } else { Delete }, json!({}), Changed),
        (Delete, json!({}), Unchanged),
        (Patch, finalizers(&["example.com/a", "example.com/b"]), Refused(422)),
    ]);
    writes
}

/// One object in one cluster.
struct Subject<'a> {
    channel: Channel,
    kind: Kind,
    sample: &'a Sample,
}

impl Subject<'_> {
    fn name(&self) -> &str {
        self.sample.name.as_deref().unwrap_or("a")
    }

    fn namespace(&self) -> &str {
        if self.kind.namespaced() { "default" } else { "" }
    }

    fn manifest(&self, patch: &Json) -> Json {
        let mut json = self.sample.object.clone();
        json["metadata"] = json!({"name": self.name(), "labels": {"a": "b"}});
        json_patch::merge(&mut json, patch);
        json
    }

    async fn write_by_grpc(&self, verb: Verb, patch: &Json) -> Result<(), Status> {
        let mut api = ObjectsClient::new(self.channel.clone());
        let mut json = self.manifest(patch);
        json["kind"] = self.kind.name().into();
        let sent = manifest::from_request(self.kind, json).unwrap_or_else(|problems| panic!("{problems}"));
        let object = Some(sent.clone());
        let dry_run = matches!(verb, Verb::CreateDryRun | Verb::UpdateDryRun);
        let [kind, namespace, name] = [self.kind.name(), self.namespace(), self.name()].map(str::to_owned);

        match verb {
            Verb::Create | Verb::CreateDryRun => api.create(CreateRequest { object, dry_run }).await.map(drop),
            Verb::Update | Verb::UpdateDryRun => api.update(UpdateRequest { object, dry_run }).await.map(drop),
            Verb::UpdateStatus => api.update_status(UpdateRequest { object, dry_run }).await.map(drop),
            Verb::AddDebugContainer => {
                api.update_ephemeral_containers(UpdateRequest { object, dry_run }).await.map(drop)
            }
            Verb::Patch | Verb::PatchStatus => {
                let status = verb == Verb::PatchStatus;
                api.patch(PatchRequest { kind, namespace, name, status, merge_patch: patch.to_string().into() })
                    .await
                    .map(drop)
            }
            Verb::Resize => {
                let container = sent.as_pod().expect("a pod").spec().containers[0].clone();
                let containers =
                    vec![resize_request::Container { name: container.name, resources: container.resources }];
                api.resize(ResizeRequest { namespace, name, containers, ..Default::default() }).await.map(drop)
            }
            Verb::Evict => api.evict(EvictRequest { namespace, pod: name, ..Default::default() }).await.map(drop),
            Verb::Delete => api.delete(support::delete(&kind, &namespace, &name)).await.map(drop),
        }
    }

    /// The error has the HTTP code and the response. If the server requires a resourceVersion, this function sends the
    /// request again with the stored version.
    async fn write_by_http(&self, verb: Verb, patch: &Json) -> Result<(), (u16, Json)> {
        let says = |response: &Result<(), (u16, Json)>, words: &str| {
            response.as_ref().is_err_and(|(_, status)| status["message"].to_string().contains(words))
        };
        let response = self.send(verb, patch).await;
        if !says(&response, "must be specified for an update") {
            return response;
        }

        loop {
            let request = support::get(self.kind.name(), self.namespace(), self.name());
            let stored = ObjectsClient::new(self.channel.clone()).get(request).await.expect("it exists").into_inner();
            let mut patch = patch.clone();
            patch["metadata"]["resourceVersion"] = stored.meta().resource_version.as_str().into();
            let response = self.send(verb, &patch).await;
            // A background task may have written the status meanwhile.
            if !says(&response, "the object has been modified") {
                return response;
            }
        }
    }

    async fn send(&self, verb: Verb, patch: &Json) -> Result<(), (u16, Json)> {
        let whole = self.manifest(patch);
        let (method, suffix, body) = match verb {
            Verb::Create => ("POST", "", whole),
            Verb::CreateDryRun => ("POST", "?dryRun=All", whole),
            Verb::Update => ("PUT", "/NAME", whole),
            Verb::UpdateDryRun => ("PUT", "/NAME?dryRun=All", whole),
            Verb::UpdateStatus => ("PUT", "/NAME/status", whole),
            Verb::AddDebugContainer => ("PUT", "/NAME/ephemeralcontainers", whole),
            Verb::Resize => ("PUT", "/NAME/resize", whole),
            Verb::Patch => ("PATCH", "/NAME", patch.clone()),
            Verb::PatchStatus => ("PATCH", "/NAME/status", patch.clone()),
            Verb::Evict => ("POST", "/NAME/eviction", json!({})),
            // gRPC uses this policy for all kinds, whereas Kubernetes has a different default for Jobs.
            Verb::Delete => ("DELETE", "/NAME", json!({"propagationPolicy": "Background"})),
        };

        let root = if self.kind.group().is_empty() { "api" } else { "apis" };
        let scope = if self.kind.namespaced() { "/namespaces/default" } else { "" };
        let path = format!("/{root}/{}{scope}/{}{suffix}", self.kind.api_version(), self.kind.plural());
        let separator = if path.contains('?') { '&' } else { '?' };
        let url = format!("{}{separator}fieldManager=minipod-grpc", path.replace("NAME", self.name()));
        let media_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = http::Request::builder().method(method).uri(url).header("content-type", media_type);
        let request = request.body(Body::new(body.to_string())).expect("a request");
        let (head, body) = self.channel.clone().oneshot(request).await.expect("an answer").into_parts();
        let body = serde_json::from_slice(&body.collect().await.expect("a body").to_bytes()).expect("JSON");
        if head.status.is_success() { Ok(()) } else { Err((head.status.as_u16(), body)) }
    }

    /// The stored object without the values that differ from cluster to cluster; null if there is none.
    async fn stored(&self) -> Json {
        let request = support::get(self.kind.name(), self.namespace(), self.name());
        match ObjectsClient::new(self.channel.clone()).get(request).await {
            Ok(object) => comparable(&object.into_inner()),
            Err(status) if status.code() == tonic::Code::NotFound => Json::Null,
            Err(status) => panic!("{status}"),
        }
    }
}

fn comparable(object: &Object) -> Json {
    let meta = object.meta();
    let mut json: Json = serde_json::from_str(&object.to_json().to_string().replace(&meta.uid, "UID")).expect("JSON");
    json["metadata"]["resourceVersion"].take();
    json["metadata"]["creationTimestamp"].take();
    json["metadata"]["deletionTimestamp"] = meta.deletion_timestamp.is_some().into();

    let owners: Vec<Json> = serde_json::from_str(&meta.managed_fields_json).unwrap_or_default();
    for owner in owners.iter().filter(|owner| owner["manager"] == "minipod-grpc") {
        json["owned"][owner["subresource"].to_string()] = owner["fieldsV1"].clone();
    }

    if let Some(Json::Array(conditions)) = json.pointer_mut("/status/conditions") {
        for condition in conditions {
            condition["lastTransitionTime"].take();
            condition["lastUpdateTime"].take();
        }
    }

    if let Some(Json::Array(revisions)) = json.pointer_mut("/status/revisions") {
        for revision in revisions {
            revision["createdAt"].take();
        }
        json["status"]["stepStartedAt"].take();
    }

    if let Some(time) = json.pointer_mut("/status/lastPhaseTransitionTime") {
        time.take();
    }

    // Background tasks write these asynchronously.
    if let Some(
        Kind::Namespace
        | Kind::CustomResourceDefinition
        | Kind::PodDisruptionBudget
        | Kind::APIService
        | Kind::VolumeMove
        | Kind::VolumeRestore
        | Kind::BackupPlan
        | Kind::ClusterBackupPlan
        | Kind::AlarmTarget,
    ) = object.kind_of()
    {
        json["status"].take();
    }

    // A task also removes the finalizer `kubernetes` from a deleted namespace.
    if object.kind_of() == Some(Kind::Namespace) && meta.deletion_timestamp.is_some() {
        json["spec"].take();
    }
    json
}

/// The body of a successful response.
async fn body_of(channel: &Channel, method: &str, url: &str, body: String) -> Body {
    let request = http::Request::builder().method(method).uri(url).body(Body::new(body)).expect("a request");
    let response = channel.clone().oneshot(request).await.expect("a response");

    assert!(response.status().is_success(), "{method} {url}: {}", response.status());
    response.into_body()
}

async fn text_of(body: Body) -> String {
    String::from_utf8(body.collect().await.expect("a body").to_bytes().into()).expect("UTF-8")
}

/// A creation prints the pod before the commit, a get decodes the datastore's bytes, and a list and a watch print the
/// cache's decoded pod.
#[tokio::test(flavor = "multi_thread")]
async fn every_response_has_the_same_bytes_for_a_new_pod() {
    const PODS: &str = "/api/v1/namespaces/default/pods";
    let secure = SecureCluster::with_config(|config| config.settings.values.has_controllers = false).await;
    let channel = secure.with(&secure.authority, ("admin", MASTERS), SystemTime::now());
    let owner = json!({"apiVersion": "example.com/v1", "kind": "Owner", "name": "a", "uid": "b"});

    for metadata in [json!({"name": "a"}), json!({"generateName": "b-", "uid": "c", "ownerReferences": [owner]})] {
        let pod = json!({"metadata": metadata, "spec": {"containers": [{"name": "a", "image": "b"}]}});
        let created = text_of(body_of(&channel, "POST", PODS, pod.to_string()).await).await;
        let parsed: Json = serde_json::from_str(&created).expect("JSON");
        let name = parsed["metadata"]["name"].as_str().expect("a name");

        let read = text_of(body_of(&channel, "GET", &format!("{PODS}/{name}"), String::new()).await).await;
        assert_eq!(created, read);

        let listed = text_of(body_of(&channel, "GET", PODS, String::new()).await).await;
        assert!(listed.contains(&read), "{listed}");

        let url = format!("{PODS}?watch=1&timeoutSeconds=60&fieldSelector=metadata.name={name}");
        let mut events = body_of(&channel, "GET", &url, String::new()).await;
        let frame = events.frame().await.expect("an event").expect("a frame").into_data().expect("data");
        assert_eq!(frame, format!("{{\"type\":\"ADDED\",\"object\":{read}}}\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_transports_store_and_refuse_the_same() {
    let samples: BTreeMap<String, Sample> =
        serde_json::from_value(yaml(include_str!("../../testdata/kinds.yaml"))).expect("samples");
    let start = || SecureCluster::with_config(|config| config.settings.values.has_controllers = false);
    let clusters = [start().await, start().await];
    let channels = clusters.each_ref().map(|it| it.with(&it.authority, ("admin", MASTERS), SystemTime::now()));

    for kind in Kind::ALL.into_iter().filter(|kind| *kind != Kind::ComponentStatus) {
        let sample = samples.get(kind.name()).unwrap_or_else(|| panic!("add a {kind} to testdata/kinds.yaml"));
        let [grpc, https] = channels.clone().map(|channel| Subject { channel, kind, sample });
        let mut before = Json::Null;
        for (verb, patch, wanted) in script(kind, sample) {
            let case = format!("{kind} {verb:?} {patch}");
            let responses = tokio::join!(grpc.write_by_grpc(verb, &patch), https.write_by_http(verb, &patch));
            let stored = grpc.stored().await;
            let other = https.stored().await;
            assert!(stored == other, "{case}: {responses:?}\ngRPC stores  {stored}\nHTTPS stores {other}");

            let found = match &responses {
                (Ok(()), Ok(())) if stored == before => Outcome::Unchanged,
                (Ok(()), Ok(())) => Outcome::Changed,
                (Err(status), Err((code, _))) if stored == before => {
                    // gRPC has one code for 400 and 422.
                    assert_eq!(code_and_reason(status.code()).0, if *code == 422 { 400 } else { *code }, "{case}");
                    Outcome::Refused(*code)
                }
                _ => panic!("{case}: {responses:?}"),
            };
            assert_eq!(found, wanted, "{case}: {responses:?}\nbefore {before}\nafter  {stored}");
            before = stored;
        }

        let release = json!({"metadata": {"finalizers": null}});
        grpc.write_by_grpc(Verb::Patch, &release).await.expect("the finalizer goes");
        https.write_by_http(Verb::Patch, &release).await.expect("the finalizer goes");
        for secure in &clusters {
            support::until_deleted(&secure.cluster.server, kind.name(), grpc.namespace(), grpc.name()).await;
        }
    }
}
