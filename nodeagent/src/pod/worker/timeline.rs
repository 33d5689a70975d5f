//! Keeps the record of the pod's startup stages ([`crate::pod::stages`]) up to date, and sends each completed stage as
//! a span of the pod's trace.
//!
//! The supervisor, the process that runs the pod's containers, sends no spans itself. The agent sends them from the
//! times that the supervisor reports.

use minipod_component_base::trace::{self, PastSpan, PodName, Service};
use minipod_proto::Resource;
use minipod_proto::v1::pod_stage::Kind;

use super::Worker;
use crate::clock::wall_us;
use crate::pod::execute::{ImageOrigin, StepError, StepOutput};
use crate::pod::plan::Plan;
use crate::pod::plan::model::Step;
use crate::pod::stages::{Progress, Stage, system_time};

impl Worker {
    /// Records the outcome of a step, such as an image pull, in the stage that it belongs to.
    pub(super) fn record_outcome_in_stage(&mut self, step: &Step, outcome: &Result<StepOutput, StepError>) {
        let stages = &mut self.record.stages;
        let spec = &self.spec;
        match outcome {
            Ok(StepOutput::Sandbox { timing: Some(timing), .. } | StepOutput::Started { timing: Some(timing), .. }) => {
                stages.record_supervisor_timing(step, spec, *timing);
            }
            Ok(StepOutput::Image(_, origin, _)) => {
                let origin = match origin {
                    ImageOrigin::Present => "already on the node",
                    ImageOrigin::Confirmed => "confirmed by the registry",
                    ImageOrigin::Pulled { .. } => "pulled",
                    ImageOrigin::Fetched { .. } => "fetched from the cluster",
                };
                if let Some(stage) = stages.image_found(step, spec, origin, wall_us()) {
                    self.send_spans(&stage);
                }
            }
            Ok(_) | Err(StepError::Cancelled | StepError::Interrupted) => {}
            Err(error) => stages.step_failed(step, spec, &crate::report::chain(error)),
        }
    }

    /// Finishes the stages whose goal the pod has reached.
    pub(super) fn update_stages(&mut self, plan: &Plan) {
        if !self.record.stages.is_open() {
            return;
        }

        let mut conditions = self.reports.last.iter().flat_map(|status| &status.conditions);
        let is_ready = conditions.any(|condition| condition.r#type == "Ready" && condition.status == "True");
        let progress = Progress { spec: &self.spec, observed: &self.observed, view: &plan.view, is_ready };
        let ended = self.record.stages.update(progress, wall_us());
        for stage in &ended {
            self.send_spans(stage);
        }
        self.has_unsaved_changes |= !ended.is_empty() || !self.record.stages.is_open();
    }

    /// Publishes the stages for other tasks, and saves the record's changes. The start of a container saves the record
    /// anyway, so this function writes only if no step runs, or if all running steps fetch images, which may take long.
    pub(super) fn save_and_publish(&mut self) {
        if self.has_unsaved_changes && self.observed.in_flight.iter().all(Step::fetches) {
            self.save();
        }

        self.state.send_if_modified(|state| {
            if state.stages != self.record.stages {
                state.stages = self.record.stages.clone();
            }

            // No task waits for a change of the stages.
            false
        });
    }

    fn send_spans(&self, stage: &Stage) {
        let traceparent = &self.pod.meta().traceparent;
        if traceparent.is_empty() || !trace::is_on() {
            return;
        }

        let (name, supervisor_span_name) = match stage.kind() {
            Kind::Received => ("receive", ""),
            Kind::Volumes => ("volumes", ""),
            Kind::Image => ("image", ""),
            Kind::Sandbox => ("sandbox", "create namespaces"),
            Kind::Init => ("init container", "start process"),
            Kind::Started => ("start container", "start process"),
            Kind::Ready => ("ready", ""),
            Kind::Unknown => return,
        };

        let pod = PodName { namespace: self.pod.namespace(), name: self.pod.name(), uid: self.pod.uid() };
        let mut attributes = Vec::from(pod.attributes());
        attributes.extend([
            (trace::NODE, self.pod.node_name().unwrap_or_default()),
            (trace::CONTAINER, stage.container.as_str()),
        ]);

        let common = attributes.len();
        let failures = if stage.failures > 0 { stage.failures.to_string() } else { String::new() };
        attributes.extend([("minipod.detail", stage.detail.as_str()), ("minipod.failures", failures.as_str())]);
        let span = PastSpan {
            service: Service::Own,
            name,
            began: system_time(stage.began_us),
            ended: system_time(stage.ended_us.unwrap_or(stage.began_us)),
            attributes: &attributes,
            error: if stage.is_aborted { "the pod ended during this stage" } else { "" },
        };

        let parent = span.send(traceparent);

        if let Some((began_us, ended_us)) = stage.supervisor_us {
            let began = system_time(began_us);
            let ended = system_time(ended_us);
            let attributes = &attributes[..common];
            PastSpan { service: Service::Supervisor, name: supervisor_span_name, began, ended, attributes, error: "" }
                .send(&parent);
        }
    }
}
