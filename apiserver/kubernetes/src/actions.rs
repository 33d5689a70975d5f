//! Subresources that are not part of the stored object: a pod's `log` and `binding`, and a ServiceAccount's `token`.
//! Bindings and tokens go through the write pipeline (`chain`).

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use minipod_apiserver_http::{HttpError, HttpResponse, ResourceRequest, body, response};
use minipod_apiserver_kinds::Subresource;
use minipod_apiserver_storage::keys;
use minipod_apiserver_write::request::{Operation, WriteRequest};
use minipod_proto::{
    Kind,
    v1::{BindBatchRequest, CreateTokenRequest, GetRequest, LogsRequest, bind_batch_request::Item, bind_result::Code},
};
use serde_json::{Value as Json, json};

use crate::{KubernetesApi, Request, until_refused, user};

/// How long a log request waits for the node's first message before the response starts.
const FIRST_CHUNK: Duration = Duration::from_millis(500);

impl KubernetesApi {
    pub(super) async fn logs(&self, call: ResourceRequest, request: Request) -> Result<HttpResponse, HttpError> {
        let refused = until_refused(&request);
        let ResourceRequest { namespace, name: pod, query, .. } = call;
        let wanted = LogsRequest {
            namespace,
            pod,
            container: query.text("container").into(),
            follow: query.is_on("follow"),
            previous: query.is_on("previous"),
            timestamps: query.is_on("timestamps"),
            tail_lines: query.number("tailLines")?,
            limit_bytes: query.number("limitBytes")?,
            since_seconds: query.number("sinceSeconds")?,
            since_time: query.parsed("sinceTime", "a time such as 2030-01-31T12:00:00Z")?,
        };

        let user = user(&request)?;
        let mut chunks = self.pods.open_logs(&user, wanted).await.map_err(tonic::Status::from)?;

        // If the node has no such log, it reports that at once. Wait briefly for that error, because the HTTP status
        // cannot change after the response has begun.
        let first = tokio::time::timeout(FIRST_CHUNK, chunks.try_next()).await.unwrap_or(Ok(None))?;
        let chunks = tokio_stream::iter(first.map(Ok)).chain(chunks);
        Ok(response::streamed(response::TEXT, chunks.map_ok(|chunk| chunk.data).take_until(refused)))
    }

    /// Binds a pod to a node, with the same checks as for minipod's scheduler.
    pub(super) async fn bind(&self, call: ResourceRequest, request: Request) -> Result<HttpResponse, HttpError> {
        if call.query.is_dry_run()? {
            return Err(HttpError::bad_request("dryRun: a binding has none"));
        }

        let user = user(&request)?;
        let mut binding = body::object(request, "Binding").await?;
        let ResourceRequest { namespace, name, .. } = call;
        let name = if name.is_empty() { text(&binding["metadata"]["name"]) } else { name };
        let get = GetRequest { kind: Kind::Pod.name().into(), namespace: namespace.clone(), name: name.clone() };
        let uid = match text(&binding["metadata"]["uid"]) {
            uid if uid.is_empty() => self.chain.registry.get(get).await?.meta().uid.clone(),
            uid => uid,
        };

        binding["apiVersion"] = "v1".into();
        binding["kind"] = "Binding".into();
        let action = WriteRequest::by_client(&user, Operation::Create, Kind::Pod)
            .with_subresource(Subresource::Action("binding"));
        self.chain.admit_action(&action, &keys::object_key(Kind::Pod, &namespace, &name)?, &binding).await?;

        let item = Item { namespace, pod: name, uid, revision: 0, node: text(&binding["target"]["name"]) };
        let scheduler = "a client of Kubernetes' API".into();
        let mut results = self.chain.binder.bind(BindBatchRequest { items: vec![item], scheduler, mode: 0 }).await?;
        match results.pop().map(|result| (result.code(), result.message)) {
            Some((Code::Bound, _)) => Ok(response::created()),
            Some((Code::PodGone, why)) => Err(HttpError::new(404, "NotFound", why)),
            Some((Code::UnknownOutcome, why)) => Err(HttpError::new(503, "ServiceUnavailable", why)),
            other => Err(HttpError::new(409, "Conflict", other.unwrap_or_default().1)),
        }
    }

    pub(super) async fn token(&self, call: ResourceRequest, request: Request) -> Result<HttpResponse, HttpError> {
        let user = user(&request)?;
        let spec = body::object(request, "TokenRequest").await?["spec"].take();
        let wanted = serde_json::from_value::<Option<TokenSpec>>(spec.clone());
        let wanted = wanted.map_err(|error| HttpError::bad_request(format!("spec: {error}")))?.unwrap_or_default();
        let metadata = json!({"name": call.name, "namespace": call.namespace});
        let bound = &wanted.bound_object_ref;
        let request = CreateTokenRequest {
            namespace: call.namespace,
            name: call.name,
            audiences: wanted.audiences.unwrap_or_default(),
            expiration_seconds: wanted.expiration_seconds.unwrap_or(0),
            bound_kind: text(&bound["kind"]),
            bound_name: text(&bound["name"]),
            bound_uid: text(&bound["uid"]),
        };
        let issued = self.chain.issue_token(&user, request).await?;
        let status = json!({"token": issued.token, "expirationTimestamp": issued.expires});
        let version = "authentication.k8s.io/v1";
        let token = json!({"kind": "TokenRequest", "apiVersion": version, "metadata": metadata, "spec": spec, "status": status});
        Ok(response::json(201, &token))
    }
}

#[derive(Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TokenSpec {
    audiences: Option<Vec<String>>,
    expiration_seconds: Option<i64>,
    bound_object_ref: Json,
}

fn text(value: &Json) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
