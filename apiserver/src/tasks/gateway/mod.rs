//! Keeps the table of the gateway, which the sessions send to the nodes. `minipod_apiserver_ingress` makes the
//! decisions. This task gives it the objects, and writes the results.
//!
//! | file | what it does |
//! |---|---|
//! | `state.rs` | follows the cache, and performs the steps of a round |
//! | `ingresses.rs` | the Ingresses and their classes |
//! | `status.rs` | the status of an Ingress |
//! | `api.rs` | the objects of the Gateway API, and the writes that they need |
//! | `backends.rs` | the endpoints of the Services that the routes lead to |
//! | `nodes.rs` | the addresses, labels and gateways of the nodes |
//! | `records.rs` | stores which namespace has which host, and which ports the gateway has |
//! | `writes.rs` | performs one write, and creates the GatewayClass |
//! | `writer.rs` | repeats writes until they succeed |
//! | `events.rs` | records the new notes as events |
//!
//! All API servers decide the same from the same objects. Each write names the revision that it is based on, so a
//! server that lags behind cannot undo the write of another one.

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
use minipod_apiserver_ingress::table::GatewayTable;
use minipod_apiserver_write::{built_in_ingress_class, chain::WriteChain};
use minipod_proto::{Kind, defaults};
use state::{GatewayOutputs, GatewayState};
use tokio::sync::watch;
use writer::PendingWrites;

use super::retry::retry;

/// The minimum pause between two rounds, because each new table sends a message to every node.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(2);

/// Keeps the table, the host records and the status of Ingresses and Gateways up to date.
pub async fn run(chain: Arc<WriteChain>, tables: watch::Sender<Option<Arc<GatewayTable>>>) {
    super::retry::caught_up(&chain.registry).await;
    let outputs = GatewayOutputs { tables, statuses: PendingWrites::default(), api_writes: PendingWrites::default() };
    tokio::join!(
        create_class(&chain),
        writes::create_class(&chain),
        follow(&chain, &outputs),
        writer::run(&chain, &outputs.statuses),
        writer::run(&chain, &outputs.api_writes)
    );
}

/// A new cluster gets the class, as its default, before the namespace `default`. So a class that is missing after that
/// belongs to an upgraded cluster, or an administrator has deleted it. It must take no Ingress of another controller.
async fn create_class(chain: &WriteChain) {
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

async fn follow(chain: &WriteChain, outputs: &GatewayOutputs) {
    let mut state = GatewayState::default();
    let registry = &chain.registry;
    let mut settings = registry.settings.until(|_| true).await;
    let idle = registry
        .cache
        .follow(|kind, _| matches!(kind, Kind::Ingress | Kind::IngressClass | Kind::ConfigMap | Kind::Custom));

    // Until the first Ingress or Gateway, the changes of pods and nodes do not even wake this task.
    let mut busy: Option<Arc<ChangeListener>> = None;
    loop {
        let wake_at = state.due().unwrap_or_else(Instant::now);
        // All arms are cancel safe.
        let changes: Option<Vec<States>> = tokio::select! {
            changes = busy.as_ref().unwrap_or(&idle).next() => changes,
            // A follower lasts as long as the cache, and keeps the changes that nobody reads.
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
        // The pause is at least as long as the work, so the task takes at most half of a core.
        tokio::time::sleep(work.max(MIN_UPDATE_INTERVAL)).await;
    }
}

fn is_followed(kind: Kind, _: bool) -> bool {
    use Kind::{ConfigMap, Custom, EndpointSlice, Ingress, IngressClass, Namespace, Node, Pod, Secret, Service};
    matches!(kind, Ingress | IngressClass | Custom | ConfigMap | Secret | Service | EndpointSlice | Pod | Node)
        || matches!(kind, Namespace | Kind::ServiceCIDR)
}
