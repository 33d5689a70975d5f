//! What the API server gives to each feature when it starts.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_tunnels::{Tunnels, sessions::Sessions};
use minipod_apiserver_write::{chain::WriteChain, registry::Registry};
use minipod_component_base::{metrics::Registry as Metrics, shutdown::Shutdown};

use crate::{Controller, Leader, QueueMetrics, runner};

/// The parts of a running API server that all features share.
pub struct Runtime {
    /// Runs writes through admission and validation. It also has the event recorder and access control.
    pub chain: Arc<WriteChain>,
    /// Commits writes. It also has the cache, the datastore and the cluster's settings.
    pub registry: Arc<Registry>,
    /// The streams of the node agents that are connected to this server, and the list of all API servers.
    pub sessions: Arc<Sessions>,
    /// Sends requests to node agents.
    pub tunnels: Arc<Tunnels>,
    /// The cluster's CA and this server's certificate, once the server has them.
    pub pki: SharedPki,
    /// The metrics that this server exports.
    pub metrics: Arc<Metrics>,
    /// Elects the server that runs the work which only one may do.
    pub leader: Arc<Leader>,
    /// How long a node may be unreachable before it counts as not ready.
    pub node_grace: Duration,
    /// Ends all tasks.
    pub shutdown: Shutdown,
}

impl Runtime {
    /// Runs a task until the shutdown. See [`spawn`].
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        spawn(task, &self.shutdown);
    }

    /// Runs a controller on a queue of its own until the shutdown.
    pub fn start_controller<C: Controller>(&self, controller: C) {
        let metrics = QueueMetrics::new(&self.metrics, C::NAME);
        self.spawn(runner::run(Arc::new(controller), Arc::clone(&self.registry), metrics));
    }
}

/// Runs a task until the shutdown, which may drop the task at any `await`. So each write of the task must leave a
/// consistent state on its own. A task that has to clean up gets the [`Shutdown`] and is started without this function.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static, shutdown: &Shutdown) {
    spawn_boxed(Box::pin(task), shutdown.clone());
}

/// Not generic, so that tokio's task code is compiled once rather than per task.
fn spawn_boxed(task: BoxFuture<'static, ()>, shutdown: Shutdown) {
    tokio::spawn(async move {
        tokio::select! {
            () = task => {}
            () = shutdown.requested() => {}
        }
    });
}
