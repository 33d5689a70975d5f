//! Starts the controllers and loops in [`crate::tasks`].

use std::sync::{Arc, Mutex};

use minipod_apiserver_grpc::upgrades::UpgradesApi;
use minipod_apiserver_nodes::virtual_ips::VirtualIpLists;
use minipod_apiserver_write::events::Queue;
use tonic_health::server::HealthReporter;

use super::{Components, Config, migration::Migration};
use crate::tasks::{
    self, accounts::AccountController, api_endpoints::ApiEndpointController, api_services::ApiServiceController,
    budgets::BudgetController, credentials::CredentialController, namespaces::NamespaceController,
    node_monitor::NodeMonitor, release_keys::ReleaseKeyController, roles::RoleController,
    safe_defaults::SafeDefaultsController, taints::TaintController,
};

impl Components {
    /// Starts the migration and the cache, and the tasks that have loops of their own.
    pub(super) fn start_loops(&self, config: &Config, events: Queue, health: HealthReporter) {
        let runtime = &self.runtime;
        let registry = || Arc::clone(&runtime.registry);
        let chain = || Arc::clone(&runtime.chain);
        let cache = || Arc::clone(&runtime.registry.cache);
        let sessions = || Arc::clone(&runtime.sessions);
        let recorder = || runtime.chain.recorder.clone();

        if let Some(snapshots) = self.snapshots.clone() {
            runtime.spawn(snapshots.run(recorder(), Arc::clone(&self.own_failures)));
        }

        // The secure port and the registration of nodes wait for the settings, and so for the migration.
        let migration = Migration::start(runtime);
        let settings = tasks::settings::run(registry(), sessions(), recorder(), config.settings.clone());
        runtime.spawn(migration.clone().then(Box::pin(settings)));
        runtime.spawn(migration.then(Box::pin(tasks::namespaces::create_default(chain()))));

        let node_monitor = NodeMonitor {
            registry: registry(),
            sessions: sessions(),
            members: self.members.clone(),
            recorder: recorder(),
            own_failures: Arc::clone(&self.own_failures),
            grace: runtime.node_grace,
        };
        tokio::spawn(node_monitor.run(runtime.shutdown.clone()));

        runtime.spawn(tasks::space::run(runtime.registry.storage.clone(), self.members.clone()));
        runtime.spawn(tasks::refused_nodes::run(registry(), Arc::clone(&runtime.chain.access)));
        runtime.spawn(Arc::clone(&self.copies).run(registry()));
        runtime.spawn(tasks::own_name::run(ApiEndpointController { chain: chain(), sessions: sessions() }));
        runtime.spawn(registry().keep_storage_index());
        runtime.spawn(tasks::events::run(chain(), events));
        runtime.spawn(tasks::health::run(health, cache()));
        runtime.spawn(tasks::memory::run(cache(), Arc::clone(&runtime.registry.space), config.memory));
        if let Some(keep) = config.keep_history {
            runtime.spawn(tasks::compaction::run(runtime.registry.storage.clone(), cache(), keep));
        }
    }

    /// Starts the controllers that belong to neither a feature nor the workloads.
    pub(super) fn start_controllers(&self, has_secure_port: bool) {
        let runtime = &self.runtime;
        let chain = || Arc::clone(&runtime.chain);
        let pki = || runtime.pki.clone();
        let registry = || Arc::clone(&runtime.registry);
        let sessions = || Arc::clone(&runtime.sessions);

        runtime.start_controller(RoleController { chain: chain(), has_defaults: Default::default() });
        runtime.start_controller(AccountController { chain: chain(), pki: pki() });
        runtime.start_controller(CredentialController::new(chain(), pki()));
        runtime.start_controller(BudgetController { registry: registry(), scopes: Mutex::default() });
        runtime.start_controller(NamespaceController::new(chain()));
        runtime.start_controller(SafeDefaultsController { registry: registry() });
        runtime.start_controller(TaintController { chain: chain() });

        let outbound = Arc::clone(&self.outbound);
        let metrics = Arc::clone(&runtime.metrics);
        runtime.start_controller(ApiServiceController { chain: chain(), outbound, pki: pki(), metrics });

        let upgrades = UpgradesApi(self.daemons());
        runtime.start_controller(ReleaseKeyController { upgrades, sessions: sessions(), sent: Mutex::default() });

        if has_secure_port {
            runtime.start_controller(ApiEndpointController { chain: chain(), sessions: sessions() });
        }
    }

    /// Starts the tasks that get the cluster's keys and this server's certificate, which may name a virtual IP.
    pub(super) fn start_pki(&self, config: &Config, virtual_ips: VirtualIpLists) {
        let runtime = &self.runtime;
        let key_manager = || Arc::clone(&self.key_manager);

        let url = config.secure.map(|_| format!("https://{}", runtime.sessions.identity().secure));
        let settings = runtime.registry.settings.clone();
        let hosts = config.hosts(settings.clone());
        let failures = Arc::clone(&self.own_failures);
        runtime.spawn(tasks::pki::run(key_manager(), settings, hosts, virtual_ips, url, failures));

        if config.secure.is_some() {
            runtime.spawn(tasks::admin_kubeconfig::run(key_manager(), runtime.sessions.watch_servers()));
        }
        runtime.spawn(tasks::pki::follow_keys(key_manager(), self.snapshots.clone()));
    }
}
