//! Collects a HorizontalPodAutoscaler's metrics from the nodes and the metrics adapters, and computes its plan: the
//! writes for this reconcile pass.

use futures_util::future::join_all;
use minipod_component_base::lock;
use minipod_controllers::autoscaler::{self, AutoscalerInputs};
use minipod_decisions::{ControllerPlan, autoscaler::Scale};
use minipod_proto::v1::{ContainerUsage, UsageRequest};

use super::Controllers;

impl Controllers {
    pub(super) async fn plan_autoscaler(&self, key: &str, refusal: Option<&str>) -> ControllerPlan {
        let namespace = key.split_once('/').unwrap_or_default().0;
        let mut inputs =
            AutoscalerInputs { custom_scale: self.custom_scale(namespace, key).await, ..AutoscalerInputs::default() };
        let needs = autoscaler::needs(key, &inputs, self.cache());
        let extensions = &self.chain.extensions;
        let reads = join_all(needs.queries.iter().map(|query| self.outbound.read_metric(extensions, namespace, query)));
        let (usage, answers) = tokio::join!(self.usage_of(namespace, needs.measured_pods), reads);
        inputs.usage = usage;
        inputs.answers = needs.queries.into_iter().zip(answers).collect();
        // Read the scale last: collecting metrics is slow, and the update fails if the workload changes after this
        // read.
        inputs.custom_scale = self.custom_scale(namespace, key).await;

        let mut histories = lock(&self.histories);
        let mut history = histories.remove(key).unwrap_or_default();
        let plan = autoscaler::plan(key, &inputs, &mut history, &self.context(refusal));
        histories.extend(plan.again_at.map(|_| (key.to_owned(), history)));
        plan
    }

    async fn custom_scale(&self, namespace: &str, key: &str) -> Option<Result<Scale, String>> {
        let workload = autoscaler::custom_workload(key, self.cache())?;
        Some(self.chain.extensions.custom_scale(namespace, &workload).await)
    }

    /// Without usage data the autoscaler changes nothing, and reports that in its status.
    async fn usage_of(&self, namespace: &str, selector: Option<String>) -> Vec<ContainerUsage> {
        let Some(label_selector) = selector else { return Vec::new() };
        let _turn = self.measurements.acquire().await;
        let request = UsageRequest { namespace: namespace.to_owned(), label_selector, ..UsageRequest::default() };
        let report = self.tunnels.usage_of_pods(&self.chain.registry.storage, &request).await;
        report.into_iter().flat_map(|report| report.nodes).flat_map(|node| node.containers).collect()
    }
}
