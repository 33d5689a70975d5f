//! Checks the extension API servers behind APIServices: fetches their discovery data and sets the `Available`
//! condition. Also publishes the CAs that these servers use to authenticate their callers.

use std::{sync::Arc, time::Duration};

use minipod_api_types::{APIService, ClusterView};
use minipod_apiserver_auth::roles;
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_kinds::Subresource;
use minipod_apiserver_outbound::{
    Outbound,
    aggregated::{AggregatedServer, EXTRA_HEADERS, GROUP_HEADER, USER_HEADER},
};
use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_runtime::{Controller, ObjectChange, TaskOutcome, TaskQueue};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::WriteChain,
    request::{Operation, WriteRequest},
};
use minipod_component_base::metrics::Registry;
use minipod_decisions::{Conditions, owner::StoredDocument};
use minipod_identity::{authority::CertificateAuthority, front_proxy, rbac::RoleBinding};
use minipod_proto::{
    Kind,
    v1::{ConfigMap, Document, Object, ObjectMeta},
};
use serde_json::json;

/// How often to check an available server.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// How often to check an unavailable server, whose clients are waiting for the condition.
const CHECK_INTERVAL_WHILE_DOWN: Duration = Duration::from_secs(2);
/// Timeout for checking one server.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The namespace and the name of the ConfigMap with the CAs. Kubernetes' library for API servers reads it.
const AUTH_NAMESPACE: &str = "kube-system";
const AUTH_CONFIG_MAP: &str = "extension-apiserver-authentication";

/// Checks each APIService periodically. In a cluster without any, it is idle after startup.
pub(crate) struct ApiServiceController {
    pub chain: Arc<WriteChain>,
    pub outbound: Arc<Outbound>,
    pub pki: SharedPki,
    pub metrics: Arc<Registry>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum ApiServiceTask {
    /// Writes the ConfigMap with the CAs, and the Role for reading it.
    Publish,
    /// Checks the APIService with this name.
    Check(String),
}

impl Controller for ApiServiceController {
    type Key = ApiServiceTask;

    const NAME: &'static str = "api_services";

    fn watches(kind: Kind) -> bool {
        kind == Kind::APIService
    }

    /// A server that hangs must not delay the checks of the others.
    fn max_running(&self) -> usize {
        usize::MAX
    }

    fn after_relist(&self, _: &mut Vec<Arc<CachedObject>>, queue: &mut TaskQueue<ApiServiceTask>) {
        queue.push(ApiServiceTask::Publish);
    }

    /// Ignores changes of the status. Otherwise two API servers that disagree would overwrite each other in a loop.
    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<ApiServiceTask>) {
        let states = change.before.zip(change.after);
        if states.is_none_or(|(before, after)| minipod_api_types::has_new_spec(&before.object, &after.object)) {
            queue.extend([ApiServiceTask::Publish, ApiServiceTask::Check(change.last.key.clone())]);
        }
    }

    async fn reconcile(&self, task: &ApiServiceTask, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let pki = self.pki.wait().await;
        if let ApiServiceTask::Check(name) = task {
            return self.check_service(name).await;
        }
        let (published, created) =
            tokio::join!(publish_ca_certificates(&self.chain, &pki.authority), create_reader(&self.chain));
        published.and(created)?;
        let has_services = self.chain.registry.cache.count(Kind::APIService) > 0;
        Ok(if has_services { TaskOutcome::again_after(CHECK_INTERVAL) } else { TaskOutcome::DONE })
    }
}

impl ApiServiceController {
    async fn check_service(&self, name: &str) -> Result<TaskOutcome, ApiError> {
        let stored = ClusterView::get(&*self.chain.registry.cache, Kind::APIService, name).and_then(StoredDocument::of);
        let Some(stored) = stored else {
            self.outbound.set_resources(name, None);
            return Ok(TaskOutcome::DONE);
        };

        let mut served = None;
        let condition = match stored.object.content::<APIService>().and_then(|api| AggregatedServer::of(&api.spec)) {
            None => ("True", "Local", "the API server serves this group itself".to_owned()),
            Some(server) => match tokio::time::timeout(TIMEOUT, self.outbound.fetch_resources(&server)).await {
                Ok(Ok(resources)) => {
                    served = Some((server.api_version.clone(), resources));
                    ("True", "Passed", "all checks passed".to_owned())
                }
                Ok(Err(error)) => ("False", error.unavailable_reason(), error.to_string()),
                Err(_) => ("False", "FailedDiscoveryCheck", format!("no response within {} s", TIMEOUT.as_secs())),
            },
        };
        let delay = if condition.0 == "False" { CHECK_INTERVAL_WHILE_DOWN } else { CHECK_INTERVAL };

        // A client that has waited for the condition must find the resources, so publish them first.
        self.outbound.set_resources(name, served);
        self.write_condition(&stored, condition).await.map(|()| TaskOutcome::again_after(delay))
    }

    /// Writes the status, the reason and the message of the condition `Available`.
    async fn write_condition(
        &self,
        stored: &StoredDocument,
        (status, reason, message): (&str, &str, String),
    ) -> Result<(), ApiError> {
        let mut conditions = Conditions::of(stored.status_json(), self.chain.registry.now(), None);
        let goes_down = conditions.is_true("Available") && status == "False";
        conditions.set("Available", status, reason, &message);
        let status = json!({"conditions": conditions.into_json()});
        if *stored.status_json() != status {
            let new = stored.edited_copy(|json| json["status"] = status);
            let request = WriteRequest::by_server(Operation::Update, Kind::APIService);
            self.chain
                .update(&request.with_subresource(Subresource::Status), stored.name(), &|_| Ok(new.clone()))
                .await?;
        }

        if goes_down {
            let labels = [("name", stored.name()), ("reason", reason)];
            let help = "Times that this server has marked an available APIService as not available.";
            self.metrics.counter("aggregator_unavailable_apiservice_total", &labels, help).increment();
        }
        Ok(())
    }
}

/// Writes the ConfigMap [`AUTH_CONFIG_MAP`]. A server needs it to start, which may be before its APIService exists.
async fn publish_ca_certificates(chain: &WriteChain, cluster: &CertificateAuthority) -> Result<(), ApiError> {
    let namespace = AUTH_NAMESPACE;
    let name = AUTH_CONFIG_MAP;
    let proxy = front_proxy::authority(cluster).map_err(|error| ApiError::Unavailable(error.to_string()))?;
    let list = |text: &str| json!([text]).to_string();
    let data = [
        ("client-ca-file", cluster.certificate().to_owned()),
        ("requestheader-client-ca-file", proxy.certificate().to_owned()),
        ("requestheader-allowed-names", list(front_proxy::CLIENT)),
        ("requestheader-username-headers", list(USER_HEADER)),
        ("requestheader-group-headers", list(GROUP_HEADER)),
        ("requestheader-extra-headers-prefix", list(EXTRA_HEADERS)),
    ];

    let meta = ObjectMeta { namespace: namespace.to_owned(), name: name.to_owned(), ..ObjectMeta::default() };
    let data = data.map(|(key, value)| (key.to_owned(), value)).into();
    chain.ensure_config_map(ConfigMap { metadata: Some(meta), data, ..ConfigMap::default() }).await
}

/// Creates the Role for reading [`AUTH_CONFIG_MAP`], which charts bind to their service accounts. If an existing
/// binding already refers to the missing Role, creation waits for the first APIService that is backed by a server, so
/// that an upgrade grants nothing.
async fn create_reader(chain: &WriteChain) -> Result<(), ApiError> {
    let namespace = AUTH_NAMESPACE;
    let map = AUTH_CONFIG_MAP;
    let name = format!("{map}-reader");
    let cache = &chain.registry.cache;
    if cache.has(Kind::Role, &format!("{namespace}/{name}")) {
        return Ok(());
    }

    chain.registry.catch_up().await?;
    let is_bound = |binding: &RoleBinding| binding.metadata.namespace == namespace && binding.role_ref.name == name;
    let has_server =
        |entry: &Arc<CachedObject>| entry.typed::<APIService>().is_some_and(|api| api.spec.service.is_some());
    if !cache.all(Kind::APIService).iter().any(has_server) && roles::objects(cache).bindings.iter().any(is_bound) {
        return Ok(());
    }

    let verbs = ["get", "list", "watch"];
    let rule = json!({"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [map], "verbs": verbs});
    let role = json!({"kind": "Role", "metadata": {"namespace": namespace, "name": name}, "rules": [rule]});
    let role = Document::from_json(role).map_err(|error| ApiError::invalid_request(error.to_string()))?;
    chain.create_if_missing(Object::from(role)).await
}
