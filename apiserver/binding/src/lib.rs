//! The API server's pod binder. Any number of schedulers propose nodes for pods, and this crate accepts or rejects each
//! proposal.
//!
//! A binding writes the pod and the node's resource ledger (its allocatable and used resources, see
//! `minipod_apiserver_storage::ledger`) in one transaction, which compares the revisions of all keys that the decision
//! depends on. If one has changed, nothing is written and the server decides again. So a proposal fails only if the pod
//! does not fit, not because another server wrote first.
//!
//! Two servers that bind concurrently do not see each other's pods, and could together violate an inter-pod rule
//! (affinity, anti-affinity or topology spread). *Conflict keys* prevent this: each rule maps to a datastore key that
//! both transactions compare and write, so the second one fails and is retried (see
//! `minipod_apiserver_cache::rules::registered_rules`).
//!
//! | module | purpose |
//! |---|---|
//! | `execute` | reads pods and ledgers, commits the transactions, and retries; start here |
//! | `decide` | decides which pods fit their proposed nodes, without I/O |
//! | `batches` | splits a request into transactions, without I/O |
//! | `rule_snapshot` | collects the inter-pod rules that a batch could violate, and their conflict keys |
//! | `reservation` | keeps a server with a lagging watch cache from starving on conflict keys |
//! | `claims` | keeps a pod on the node that has the data of its PVCs |
//! | `volumes` | checks PersistentVolumes, and selects the node for `WaitForFirstConsumer` PVCs |
//! | `create` | creates and binds pods that set `spec.nodeName` |
#![forbid(unsafe_code)]

mod batches;
mod claims;
mod create;
mod decide;
mod execute;
mod reservation;
mod rule_snapshot;
#[cfg(test)]
#[path = "../../tests/support/test_rng.rs"]
#[allow(dead_code, reason = "other tests share the file, and use more of it")]
mod test_rng;
mod volumes;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use futures_util::future::BoxFuture;
use minipod_apiserver_cache::rules::{counter_cache::CounterCache, registered_rules::CONFLICT_KEYS};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_write::{
    chain::PodBinder,
    events::Recorder,
    registry::{CreatedObject, Registry},
};
use minipod_component_base::metrics::{Counter, Registry as Metrics};
use minipod_proto::problem::Problem;
use minipod_proto::v1::{
    BindBatchRequest, BindResult, Object, Time,
    bind_batch_request::{Item, Mode},
    bind_result::Code,
};

/// Maximum number of items in one call. This many items fill a few transactions, and the response stays well below the
/// message size limit.
const ITEMS_LIMIT: usize = 4_096;

/// The connection between this server and the default schedulers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SchedulerLink {
    /// None has connected yet. One may be running, but using another API server or the Kubernetes HTTP API.
    #[default]
    Unknown,
    /// At least one has an open stream.
    Connected,
    /// The last one disconnected at this time.
    LeftAt(Time),
}

/// Binds pods to nodes.
pub struct Binder {
    /// This server's id. Writing it into a conflict key makes other servers wait, see [`reservation`].
    id: String,
    registry: Arc<Registry>,
    recorder: Recorder,
    /// One lock per conflict key, so that this server's own transactions do not conflict with each other.
    conflict_key_locks: [tokio::sync::Mutex<()>; CONFLICT_KEYS],
    /// The revision at which this server last wrote each conflict key. The watch cache must reach it before the server
    /// writes the key again.
    last_writes: Mutex<[i64; CONFLICT_KEYS]>,
    counter_cache: Mutex<CounterCache>,
    /// Set once the datastore lists the rules of all pods that existed when this server started.
    caught_up: tokio::sync::OnceCell<()>,
    metrics: Arc<Metrics>,
    retries: Arc<Counter>,
    registrations: Arc<Counter>,
    reservations: Arc<Counter>,
}

impl Binder {
    /// Creates a binder. The object `registry` provides the datastore and the watch cache, and `recorder` emits Events.
    pub fn new(registry: Arc<Registry>, recorder: Recorder, metrics: Arc<Metrics>) -> Binder {
        let help = "Binding transactions decided again because something had changed.";
        let retries = metrics.counter("minipod_bind_retries_total", &[], help);

        let help = "Announcements of rules between pods that were written.";
        let registrations = metrics.counter("minipod_bind_announcements_total", &[], help);

        let help = "Times that conflict keys were held because a batch had lost them again and again.";
        let reservations = metrics.counter("minipod_bind_holds_total", &[], help);

        Binder {
            id: uuid::Uuid::new_v4().to_string(),
            registry,
            recorder,
            conflict_key_locks: Default::default(),
            last_writes: Mutex::default(),
            counter_cache: Mutex::default(),
            caught_up: tokio::sync::OnceCell::new(),
            metrics,
            retries,
            registrations,
            reservations,
        }
    }

    /// Adds the results of one request to `minipod_binds_total`.
    fn count_results(&self, results: &[BindResult]) {
        for code in results.iter().map(|result| result.code).collect::<BTreeSet<i32>>() {
            let count = results.iter().filter(|result| result.code == code).count();
            let name = Code::try_from(code).map_or("UNKNOWN", |code| code.as_str_name());
            self.metrics
                .counter("minipod_binds_total", &[("code", name)], "Items of BindBatch by result.")
                .add(count as u64);
        }
    }
}

impl PodBinder for Binder {
    fn bind(&self, request: BindBatchRequest) -> BoxFuture<'_, Result<Vec<BindResult>, ApiError>> {
        Box::pin(async move {
            let keys = check(&request)?;
            let all_or_none = request.mode == Mode::All as i32;
            let items: Vec<Arc<Item>> = request.items.into_iter().map(Arc::new).collect();

            let results = self.execute(&items, keys, all_or_none).await?;
            for (item, result) in items.iter().zip(&results) {
                if result.code == Code::Bound as i32 {
                    self.recorder.scheduled(item, &request.scheduler);
                }
            }

            self.count_results(&results);
            Ok(results)
        })
    }

    fn create_on_node<'a>(
        &'a self,
        key: String,
        pod: &'a Object,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<CreatedObject, ApiError>> {
        Box::pin(self.insert(key, pod, dry_run))
    }
}

/// Validates a request and returns the keys of its pods.
fn check(request: &BindBatchRequest) -> Result<Vec<String>, ApiError> {
    if request.items.len() > ITEMS_LIMIT {
        return Err(ApiError::TooLarge(format!("items: {}, but one call may have {ITEMS_LIMIT}", request.items.len())));
    }
    if Mode::try_from(request.mode).is_err() {
        return Err(ApiError::invalid_field("mode", format!("{} is neither EACH (0) nor ALL (1)", request.mode)));
    }

    let mut problems = Vec::new();
    let mut seen = BTreeSet::new();
    let mut keys = Vec::with_capacity(request.items.len());
    for (index, item) in request.items.iter().enumerate() {
        let key = keys::object_key(minipod_proto::Kind::Pod, &item.namespace, &item.pod);
        match key.and_then(|key| keys::check_name("node", &item.node).map(|()| key)) {
            Ok(key) if seen.contains(&key) => {
                problems.push(Problem::new(format!("items[{index}]"), format!("pod {key} is in the batch twice")))
            }
            Ok(_) if item.uid.is_empty() => {
                problems.push(Problem::new(format!("items[{index}].uid"), "empty; say which pod of that name is meant"))
            }
            Ok(key) => {
                seen.insert(key.clone());
                keys.push(key);
            }
            Err(ApiError::Invalid(invalid)) => {
                let in_item =
                    |problem: Problem| Problem { path: format!("items[{index}].{}", problem.path), ..problem };
                problems.extend(invalid.list.into_iter().map(in_item));
            }
            Err(error) => return Err(error),
        }
    }

    ApiError::unless_valid(problems).map(|()| keys)
}
