//! Finds *problems*: persistent failures, each with its cause and a suggested command. It lists them for `minictl
//! problems`, and sends alerts about them. The design is in `docs/design/problems.md`.
//!
//! | to change | go to |
//! |---|---|
//! | what counts as a problem | the crate in `rules/` |
//! | when an alert is due, its formats, and how it is delivered | the crate in `alerts/` |
//! | the task that runs each alert target | `alerts` |
//! | what the rules learn about the datastore, the API servers and the certificates | `data_facts` |
//! | how the rules run on the cache, and when the next scan is due | `scanner` |
//! | how requests, scrapes and alert targets share one scanner | `finder` |
//! | the `Problems` gRPC service, and which problems a user may see | `service`, `visible` |
//! | the metric `minipod_problems` | `metric` |
#![forbid(unsafe_code)]

mod alerts;
mod data_facts;
mod finder;
mod metric;
mod scanner;
mod service;
mod visible;

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Arc, Mutex},
};

use minipod_apiserver_binding::SchedulerLink;
use minipod_apiserver_cache::Cache;
use minipod_apiserver_members::Members;
use minipod_apiserver_nodes::gateway::GatewayTables;
use minipod_apiserver_problem_rules::{TimeScale, data::AccessChange};
use minipod_apiserver_recovery::Datastore;
use minipod_apiserver_runtime::Runtime;
use minipod_apiserver_write::registry::Registry;
use minipod_proto::{annotation_record::RecordType, v1::problems_server::ProblemsServer};
use tokio::sync::watch;
use tonic::service::RoutesBuilder;

use crate::{alerts::AlertsTask, data_facts::DataFactsTask, scanner::ProblemSources, service::ProblemsApi};
pub use crate::{data_facts::LocalFailures, finder::ProblemFinder};

/// What problem detection needs from the rest of the server. Other features are passed in, so that an edit to them does
/// not rebuild this crate.
pub struct ProblemInputs {
    /// The datastore's members.
    pub members: Members,
    /// This server's failing background work.
    pub own_failures: Arc<LocalFailures>,
    /// The gateway's routing table.
    pub gateway: GatewayTables,
    /// Whether a scheduler is connected.
    pub scheduler: watch::Receiver<SchedulerLink>,
    /// The `RECORDS` of each crate that has some, except for this feature's own rules.
    pub records: &'static [&'static [RecordType]],
    /// This server's peer certificate file, if the datastore has a static member list.
    pub member_certificate: Option<PathBuf>,
    /// A local directory that this server has with either datastore backend; empty if it has none.
    pub state_dir: PathBuf,
    /// Shortens all thresholds in tests.
    pub time_scale: TimeScale,
    /// What `minictl upgrade finish` will change for clients.
    pub changes_of_finish: fn(&Registry) -> BTreeSet<AccessChange>,
    /// Locates a datastore that has only one member.
    pub local_datastore: fn(&Cache) -> Datastore,
}

/// Starts problem detection and the alert targets, and registers the metric.
#[must_use]
pub fn start(runtime: &Runtime, inputs: ProblemInputs) -> Arc<ProblemFinder> {
    let (facts, data) = watch::channel(Arc::default());
    let data_facts = DataFactsTask {
        registry: Arc::clone(&runtime.registry),
        sessions: Arc::clone(&runtime.sessions),
        members: inputs.members,
        own_failures: inputs.own_failures,
        pki: runtime.pki.clone(),
        gateway: inputs.gateway.clone(),
        member_certificate: inputs.member_certificate,
        changes_of_finish: inputs.changes_of_finish,
        local_datastore: inputs.local_datastore,
        facts,
    };
    runtime.spawn(data_facts.run(runtime.node_grace));

    let finder = ProblemFinder::new(ProblemSources {
        cache: Arc::clone(&runtime.registry.cache),
        sessions: Arc::clone(&runtime.sessions),
        data,
        scheduler: inputs.scheduler,
        gateway: inputs.gateway,
        records: inputs.records,
        last_route_search: Mutex::default(),
        time_scale: inputs.time_scale,
        restarted_ms: ProblemSources::restart_ms(),
    });
    metric::register_metric(&runtime.metrics, Arc::clone(&finder));
    runtime.spawn(Arc::clone(&finder).run());

    let alerts = AlertsTask {
        registry: Arc::clone(&runtime.registry),
        tunnels: Arc::clone(&runtime.tunnels),
        problems: Arc::clone(&finder),
        identity: runtime.sessions.identity().clone(),
        grace: runtime.node_grace,
        time_scale: inputs.time_scale,
        dir: inputs.state_dir,
    };
    runtime.spawn(Arc::new(alerts).run());

    finder
}

/// Adds the `Problems` gRPC service.
pub fn add_services(services: &mut RoutesBuilder, runtime: &Runtime, finder: Arc<ProblemFinder>) {
    let access = Arc::clone(&runtime.chain.access);
    let registry = Arc::clone(&runtime.registry);
    services.add_service(ProblemsServer::new(ProblemsApi { finder, access, registry }));
}
