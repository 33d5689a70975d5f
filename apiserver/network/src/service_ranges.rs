//! Sets the status and finalizer of additional ServiceCIDRs, and removes a deleted one when no Service needs it.
//! [`minipod_decisions::service_ranges`] has the logic.

use std::sync::Arc;

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use minipod_api_types::Service;
use minipod_apiserver_runtime::{
    Controller, ObjectChange, RunsOn, TaskOutcome, TaskQueue, writes::write_unless_changed,
};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::{Registry, UpdateDecision};
use minipod_decisions::service_ranges::{self, RangeStep};
use minipod_proto::Kind;

/// Reconciles all ServiceCIDRs in a single task, because one can take over another's Services.
pub(crate) struct ServiceRangeController {
    pub registry: Arc<Registry>,
}

impl Controller for ServiceRangeController {
    type Key = ();

    const NAME: &'static str = "service_ranges";

    fn watches(kind: Kind) -> bool {
        kind == Kind::ServiceCIDR
    }

    fn watches_while_busy(kind: Kind) -> bool {
        kind == Kind::Service
    }

    fn signals(&self) -> BoxStream<'_, ()> {
        let changes = stream::unfold(None, move |known| async move {
            let settings = self.registry.settings.until(|now| Some((now.pods, now.services)) != known).await;
            Some(((), Some((settings.pods, settings.services))))
        });
        changes.boxed()
    }

    fn runs_on(&self) -> RunsOn<'_> {
        RunsOn::EveryServerWithControllers
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<()>) {
        let has_lost_address = || match change.after {
            Some(after) => after.typed().is_some_and(|service: &Service| service.spec.cluster_ip.is_empty()),
            None => true,
        };
        if change.kind == Kind::ServiceCIDR || (queue.has(&()) && has_lost_address()) {
            queue.push(());
        }
    }

    async fn reconcile(&self, (): &(), _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let registry = &self.registry;
        let settings = self.registry.settings.known().await?;
        let pods = settings.pods.addresses();
        let services = settings.services.addresses();
        for entry in registry.cache.all(Kind::ServiceCIDR) {
            let is_current =
                match service_ranges::next_step(&entry.key, &*registry.cache, pods, services, registry.now()) {
                    Some(RangeStep::Put(next)) => write_unless_changed(registry, next, UpdateDecision::put).await?,
                    Some(RangeStep::Remove(last)) => {
                        write_unless_changed(registry, last, |_| UpdateDecision::Delete).await?
                    }
                    None => true,
                };
            if !is_current {
                return Ok(TaskOutcome::Outdated);
            }
        }

        let awaits_services = registry.cache.all(Kind::ServiceCIDR).iter().any(|entry| entry.summary.is_terminating);
        Ok(if awaits_services { TaskOutcome::Waiting } else { TaskOutcome::DONE })
    }
}

#[cfg(test)]
mod tests {
    use minipod_apiserver_runtime::{QueueMetrics, runner};
    use minipod_apiserver_test_chain::{TestChain, until};
    use minipod_apiserver_write::request::{Operation, WriteRequest};
    use minipod_component_base::metrics::Registry as Metrics;
    use minipod_identity::User;
    use minipod_proto::{manifest, v1::Object};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn services_get_addresses_of_an_additional_range_until_it_is_deleted() {
        let test = TestChain::start().await;
        let chain = &test.chain;
        let registry = &test.chain.registry;
        let mut settings = registry.settings.get();
        settings.services = "10.43.0.0/30".parse().expect("a range");
        registry.settings.set(settings);
        chain.ensure_well_known_namespace("default").await.expect("a namespace");
        let controller = Arc::new(ServiceRangeController { registry: Arc::clone(registry) });
        tokio::spawn(runner::run(controller, Arc::clone(registry), QueueMetrics::new(&Metrics::default(), "test")));

        let admin = User::new("admin", ["system:masters".to_owned()]);
        let create = async |kind: Kind, name: &str, fields: &str| {
            let namespace = if kind.namespaced() { ", namespace: default" } else { "" };
            let yaml = format!("{{kind: {kind}, metadata: {{name: {name}{namespace}}}, {fields}}}");
            let object = Object::from_json(kind, manifest::parse_value(&yaml).expect(&yaml)).expect("an object");
            let created = chain.create(&WriteRequest::by_client(&admin, Operation::Create, kind), object).await;
            registry.catch_up().await.expect("the datastore answers");
            created.map(drop).map_err(|error| error.to_string())
        };
        let delete = async |kind: Kind, key: &str| {
            let request = WriteRequest::by_client(&admin, Operation::Delete, kind);
            chain.delete(&request, key, &Default::default()).await.expect("a deletion");
        };
        // The cluster IP of a new Service, or the error.
        let address = async |name: &str, spec: &str| {
            if let Err(refusal) = create(Kind::Service, name, &format!("spec: {{ports: [{{port: 80}}], {spec}}}")).await
            {
                return refusal;
            }
            let stored = registry.cache.get(Kind::Service, &format!("default/{name}")).expect("the Service");
            stored.typed::<Service>().expect("a Service").spec.cluster_ip.clone()
        };
        let range = || registry.cache.get(Kind::ServiceCIDR, "more").map(|entry| entry.object.to_json().to_string());

        assert_eq!(address("a", "externalIPs: [192.0.2.1]").await, "10.43.0.2");
        let node = "status: {addresses: [{type: InternalIP, address: 192.0.2.2}]}";
        create(Kind::Node, "n", node).await.expect("a node");
        assert!(address("b", "").await.contains("has nothing free"));
        create(Kind::ServiceCIDR, "more", "spec: {cidrs: [192.0.2.0/29]}").await.expect("a range");
        for (name, spec, want) in [
            ("b", "clusterIP: 192.0.2.1", "is in use outside"),
            ("b", "clusterIP: 192.0.2.2", "is in use outside"),
            ("b", "clusterIP: 192.0.2.7", "want 10.43.0.2 to 10.43.0.2, or 192.0.2.1 to 192.0.2.6"),
            ("b", "externalIPs: [192.0.2.5]", "the range of the ServiceCIDR more"),
            ("b", "clusterIP: 192.0.2.3", "192.0.2.3"),
            ("c", "clusterIP: 192.0.2.3", "service default/b has it"),
            ("c", "clusterIP: 192.0.2.4", "192.0.2.4"),
            ("d", "clusterIP: 192.0.2.5", "192.0.2.5"),
            ("1e", "", "192.0.2.6"),
            ("f", "", "has nothing free"),
        ] {
            let found = address(name, spec).await;
            assert!(if want.starts_with("192") { found == want } else { found.contains(want) }, "{spec}: {found}");
        }

        until(|| range().is_some_and(|json| json.contains("service-cidr-finalizer"))).await;
        delete(Kind::ServiceCIDR, "more").await;
        for name in ["b", "c", "d"] {
            delete(Kind::Service, &format!("default/{name}")).await;
        }
        assert!(address("f", "").await.contains("has nothing free"));
        until(|| range().is_some_and(|json| json.contains("service default/1e has an address"))).await;
        delete(Kind::Service, "default/1e").await;
        until(|| range().is_none()).await;
    }
}
