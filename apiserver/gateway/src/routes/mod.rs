//! Maintains the routing table of the gateway, minipod's built-in ingress proxy, which is pushed to the node agents.
//! `minipod_apiserver_gateway_rules` has the logic. This task feeds it objects and writes the results, in reconcile
//! passes called *rounds*.
//!
//! | file | purpose |
//! |---|---|
//! | `state.rs` | applies cache changes, and runs a round |
//! | `ingresses.rs` | Ingresses and IngressClasses |
//! | `status.rs` | the status of an Ingress |
//! | `api.rs` | Gateway API objects, and the writes that they require |
//! | `backends.rs` | the endpoints of backend Services |
//! | `nodes.rs` | node addresses, labels and gateway state |
//! | `records.rs` | host records (which namespace owns which host name), and the gateway's ports |
//! | `writes.rs` | executes one write, and creates the GatewayClass |
//! | `writer.rs` | retries writes until they succeed |
//! | `events.rs` | records diagnostics as events |
//!
//! All API servers compute the same result from the same objects. Each write is conditional on the revision that it is
//! based on, so a lagging server cannot undo another's write.

mod api;
mod backends;
mod events;
mod ingresses;
mod nodes;
mod records;
mod state;
mod status;
mod writer;
mod writes;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_apiserver_cache::{ChangeListener, States};
use minipod_apiserver_gateway_rules::table::GatewayTable;
use minipod_apiserver_runtime::retry::{caught_up, retry};
use minipod_apiserver_tunnels::routing::TableRevisions;
use minipod_apiserver_write::{built_in_ingress_class, chain::WriteChain};
use minipod_proto::{Kind, defaults};
use state::{GatewayOutputs, GatewayState};
use tokio::sync::watch;
use writer::PendingWrites;

/// The minimum interval between two rounds, because each new table sends a message to every node.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(2);

/// Keeps the routing table, the host records and the status of Ingresses and Gateways up to date. `chain` runs its
/// writes through admission and validation.
pub async fn run(
    chain: Arc<WriteChain>,
    tables: watch::Sender<Option<Arc<GatewayTable>>>,
    revisions: Arc<TableRevisions>,
) {
    caught_up(&chain.registry).await;
    let outputs = GatewayOutputs { tables, statuses: PendingWrites::default(), api_writes: PendingWrites::default() };
    tokio::join!(
        create_ingress_class(&chain),
        writes::create_gateway_class(&chain),
        follow(&chain, &outputs, &revisions),
        writer::run(&chain, &outputs.statuses),
        writer::run(&chain, &outputs.api_writes)
    );
}

/// Creates the built-in IngressClass if an upgraded cluster lacks it, or an administrator has deleted it. Unlike that of a
/// new cluster, it is not the default class, because it must not take over another controller's Ingresses.
async fn create_ingress_class(chain: &WriteChain) {
    let cache = &chain.registry.cache;
    loop {
        let revision = cache.revision();
        if cache.has(Kind::Namespace, defaults::NAMESPACE) {
            break;
        }
        cache.wait_past_revision(revision).await;
    }

    if !cache.has(Kind::IngressClass, minipod_routing::CLASS) {
        let create = || chain.create_if_missing(built_in_ingress_class(false));
        retry("the IngressClass minipod is not there yet", create).await;
    }
}

/// Runs a round after each change of an object or a setting that the routes depend on.
async fn follow(chain: &WriteChain, outputs: &GatewayOutputs, revisions: &TableRevisions) {
    let mut state = GatewayState::default();
    let registry = &chain.registry;
    let mut settings = registry.settings.until(|_| true).await;
    let idle = registry
        .cache
        .follow(|kind, _| matches!(kind, Kind::Ingress | Kind::IngressClass | Kind::ConfigMap | Kind::Custom));

    // Until the first Ingress or Gateway, the changes of pods and nodes do not even wake this task.
    let mut busy: Option<Arc<ChangeListener>> = None;
    let mut slices_revision = 0;
    loop {
        revisions.set_gateway(busy.is_some().then_some(slices_revision));

        let listener = busy.as_ref().unwrap_or(&idle);
        let wake_at = state.due().unwrap_or_else(Instant::now);
        // All arms are cancel safe. `None` means that changes were missed, and all objects must be read again.
        let changes: Option<Vec<States>> = tokio::select! {
            () = listener.changed() => {
                if busy.is_some() {
                    slices_revision = registry.cache.changed_at(Kind::EndpointSlice);
                }
                listener.take()
            }
            // Drain the idle listener: it lives as long as the cache, and would accumulate unread changes.
            _ = idle.next(), if busy.is_some() => continue,
            () = tokio::time::sleep_until(wake_at.into()), if state.due().is_some() => Some(Vec::new()),
            new = registry.settings.until(|now| *now != settings) => {
                settings = new;
                None
            }
        };
        state.follow(chain, changes).await;
        if busy.is_none() && state.is_active {
            busy = Some(registry.cache.follow(is_followed));
            continue;
        }
        if !state.has_work() {
            continue;
        }

        let work = state.round(chain, outputs).await;
        // Sleep at least as long as the work took, which limits the task to half a core.
        tokio::time::sleep(work.max(MIN_UPDATE_INTERVAL)).await;
    }
}

fn is_followed(kind: Kind, _: bool) -> bool {
    use Kind::{ConfigMap, Custom, EndpointSlice, Ingress, IngressClass, Namespace, Node, Pod, Secret, Service};
    matches!(kind, Ingress | IngressClass | Custom | ConfigMap | Secret | Service | EndpointSlice | Pod | Node)
        || matches!(kind, Namespace | Kind::ServiceCIDR | Kind::NetworkPolicy)
}
