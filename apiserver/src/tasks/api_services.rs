//! Checks the servers of APIServices. It fetches their resources for the discovery, and writes the condition
//! `Available`. It also publishes the CAs with which these servers check their callers.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use minipod_apiserver_auth::roles;
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_kinds::Subresource;
use minipod_apiserver_pki::PkiSlot;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::WriteChain,
    extensions::{
        Extensions,
        aggregated::{Backend, EXTRA_HEADERS, GROUP_HEADER, Offer, USER_HEADER},
    },
    request::{Operation, WriteRequest},
};
use minipod_component_base::metrics::Registry;
use minipod_decisions::Conditions;
use minipod_identity::{authority::Authority, front_proxy, rbac::RoleBinding};
use minipod_proto::{
    Kind,
    v1::{ConfigMap, Document, Object, ObjectMeta},
};
use serde_json::{Value as Json, json};

use crate::controller_manager::{Controller, ObjectChange, Outcome, Queue, RunsOn};

/// Pause between two checks of a server that answers.
const PAUSE: Duration = Duration::from_secs(15);
/// Pause between two checks of a server that does not answer. Its clients wait for the condition.
const PAUSE_WHILE_DOWN: Duration = Duration::from_secs(2);
/// Time limit for the check of one server.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The namespace and the name of the ConfigMap with the CAs. Kubernetes' library for API servers reads it.
const SETTINGS: (&str, &str) = ("kube-system", "extension-apiserver-authentication");

/// Checks each APIService again and again. A cluster without any costs nothing after its start.
pub(crate) struct ApiServiceController {
    chain: Arc<WriteChain>,
    pki: PkiSlot,
    metrics: Arc<Registry>,
    /// The API version and the offer of each APIService whose server answers, by the APIService's name.
    offers: Mutex<BTreeMap<String, (String, Offer)>>,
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

    fn follows(kind: Kind) -> bool {
        kind == Kind::APIService
    }

    fn runs_on(&self) -> RunsOn<'_> {
        RunsOn::EveryServer
    }

    /// A server that hangs must not delay the checks of the others.
    fn max_running(&self) -> usize {
        usize::MAX
    }

    fn after_relist(&self, _: &mut Vec<Arc<CachedObject>>, queue: &mut Queue<ApiServiceTask>) {
        queue.push(ApiServiceTask::Publish);
        queue.extend(self.offers().keys().cloned().map(ApiServiceTask::Check));
    }

    /// Ignores changes of the status. Otherwise two API servers that disagree would overwrite each other without a
    /// pause.
    fn on_change(&self, change: &ObjectChange, queue: &mut Queue<ApiServiceTask>) {
        let states = change.before.zip(change.after);
        if states.is_none_or(|(before, after)| minipod_api_types::has_new_spec(&before.object, &after.object)) {
            queue.extend([ApiServiceTask::Publish, ApiServiceTask::Check(change.last.key.clone())]);
        }
    }

    async fn reconcile(&self, task: &ApiServiceTask, _: Option<String>) -> Result<Outcome, ApiError> {
        let pki = self.pki.wait().await;
        if let ApiServiceTask::Check(name) = task {
            return self.check_service(name).await;
        }
        let (published, created) =
            tokio::join!(publish_authorities(&self.chain, &pki.authority), create_reader(&self.chain));
        published.and(created)?;
        let has_services = self.chain.registry.cache.count(Kind::APIService) > 0;
        Ok(if has_services { Outcome::again_after(PAUSE) } else { Outcome::DONE })
    }
}

impl ApiServiceController {
    pub fn new(chain: Arc<WriteChain>, pki: PkiSlot, metrics: Arc<Registry>) -> ApiServiceController {
        ApiServiceController { chain, pki, metrics, offers: Mutex::default() }
    }

    fn offers(&self) -> MutexGuard<'_, BTreeMap<String, (String, Offer)>> {
        self.offers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn check_service(&self, name: &str) -> Result<Outcome, ApiError> {
        let Some(entry) = self.chain.registry.cache.get(Kind::APIService, name) else {
            self.set_offer(name, None);
            return Ok(Outcome::DONE);
        };
        let json = entry.object.to_json();
        let backend = Backend::read(&json);
        let check = check(&self.chain.extensions, backend.as_ref()).await;
        let condition = condition(&check);
        let pause = if matches!(check, Some(Err(_))) { PAUSE_WHILE_DOWN } else { PAUSE };
        // A client that has waited for the condition must find the resources, so the offer comes first.
        self.set_offer(name, backend.map(|backend| backend.api_version).zip(check.and_then(Result::ok)));
        write_condition(&self.chain, &self.metrics, (&entry, json), condition).await?;
        Ok(Outcome::again_after(pause))
    }

    fn set_offer(&self, name: &str, offer: Option<(String, Offer)>) {
        let mut offers = self.offers();
        // For a deleted APIService the call below is always due, because it also forgets the backend.
        if offers.get(name) == offer.as_ref() && self.chain.registry.cache.has(Kind::APIService, name) {
            return;
        }
        match offer {
            Some(offer) => offers.insert(name.to_owned(), offer),
            None => offers.remove(name),
        };
        self.chain.extensions.set_offers(offers.values().cloned().collect());
    }
}

/// The result of asking a server; `None` for an APIService that has no server of its own.
type Check = Option<Result<Offer, String>>;

async fn check(extensions: &Extensions, backend: Option<&Backend>) -> Check {
    let fetched = tokio::time::timeout(TIMEOUT, extensions.fetch_offer(backend?)).await;
    Some(fetched.unwrap_or_else(|_| Err(format!("no answer within {} s", TIMEOUT.as_secs()))))
}

/// The status, the reason and the message of the condition `Available`.
fn condition(check: &Check) -> (&'static str, &'static str, String) {
    match check {
        None => ("True", "Local", "the API server serves this group itself".to_owned()),
        Some(Ok(_)) => ("True", "Passed", "all checks passed".to_owned()),
        Some(Err(why)) => ("False", "FailedDiscoveryCheck", why.clone()),
    }
}

async fn write_condition(
    chain: &WriteChain,
    metrics: &Registry,
    (entry, mut json): (&Arc<CachedObject>, Json),
    (status, reason, message): (&str, &str, String),
) -> Result<(), ApiError> {
    let mut conditions = Conditions::of(&json["status"], chain.registry.now(), None);
    let goes_down = conditions.is_true("Available") && status == "False";
    conditions.set("Available", status, reason, &message);
    let status = json!({"conditions": conditions.into_json()});
    if json["status"] != status {
        json["status"] = status;
        let mut new = entry.object.clone();
        new.as_document_mut().into_iter().zip([json]).for_each(|(document, json)| document.set_content(json));
        let request =
            WriteRequest::by_server(Operation::Update, Kind::APIService).with_subresource(Subresource::Status);
        chain.update(&request, &entry.key, &|_| Ok(new.clone())).await?;
    }
    if goes_down {
        let labels = [("name", entry.key.as_str()), ("reason", reason)];
        let help = "Times that this server has marked an available APIService as not available.";
        metrics.counter("aggregator_unavailable_apiservice_total", &labels, help).increment();
    }
    Ok(())
}

/// Writes the ConfigMap [`SETTINGS`]. A server needs it to start, which may be before its APIService exists.
async fn publish_authorities(chain: &WriteChain, cluster: &Authority) -> Result<(), ApiError> {
    let (namespace, name) = SETTINGS;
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

/// Creates the Role for reading [`SETTINGS`], which charts bind to their service accounts. If a stored binding names
/// the missing Role, the Role waits for the first APIService with a server, so that an upgrade grants nothing.
async fn create_reader(chain: &WriteChain) -> Result<(), ApiError> {
    let (namespace, map) = SETTINGS;
    let name = format!("{map}-reader");
    let cache = &chain.registry.cache;
    if cache.has(Kind::Role, &format!("{namespace}/{name}")) {
        return Ok(());
    }
    chain.registry.catch_up().await?;
    let is_bound = |binding: &RoleBinding| binding.metadata.namespace == namespace && binding.role_ref.name == name;
    let has_server = |entry: &Arc<CachedObject>| entry.object.to_json()["spec"]["service"].is_object();
    if !cache.all(Kind::APIService).iter().any(has_server) && roles::objects(cache).bindings.iter().any(is_bound) {
        return Ok(());
    }
    let verbs = ["get", "list", "watch"];
    let rule = json!({"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [map], "verbs": verbs});
    let role = json!({"kind": "Role", "metadata": {"namespace": namespace, "name": name}, "rules": [rule]});
    let role = Document::from_json(role).map_err(|error| ApiError::Invalid(error.to_string()))?;
    chain.create_if_missing(Object::from(role)).await
}
