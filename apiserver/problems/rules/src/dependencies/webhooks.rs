//! The problem rule for admission webhooks whose Service is missing or has no ready endpoint. With
//! `failurePolicy: Fail`, the API server then rejects every request that the webhook matches.

use std::collections::BTreeSet;

use minipod_api_types::{
    AdmissionWebhook, ClusterView, EndpointSlice, FailurePolicy, MutatingWebhookConfiguration, Service, ServiceType,
    ValidatingWebhookConfiguration,
};
use minipod_decisions::sleep;
use minipod_proto::{Kind, selector::LabelSelector, v1::ObjectMeta};

use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation};

/// The label that ties an EndpointSlice to its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

pub(super) fn find(evaluation: &mut Evaluation) {
    for configuration in evaluation.view.list_typed::<MutatingWebhookConfiguration>("") {
        report(Kind::MutatingWebhookConfiguration, configuration.meta(), &configuration.webhooks, evaluation);
    }
    for configuration in evaluation.view.list_typed::<ValidatingWebhookConfiguration>("") {
        report(Kind::ValidatingWebhookConfiguration, configuration.meta(), &configuration.webhooks, evaluation);
    }
}

fn report(kind: Kind, meta: &ObjectMeta, webhooks: &[AdmissionWebhook], evaluation: &mut Evaluation) {
    let object = ProblemObject::of(kind, meta);
    let Some(problem) = webhooks.iter().find_map(|webhook| problem_of(&object, webhook, evaluation.view)) else {
        return;
    };

    // Nothing records when a Service was deleted, so only a new configuration's failure has a known start.
    let recent_ms = evaluation.timers.now_ms - evaluation.time_scale.ms(ProblemKind::WebhookDown.lasts_s());
    let created = meta.creation_timestamp.filter(|created| created.unix_ms() > recent_ms);
    evaluation.report(evaluation.estimated_start(created), problem);
}

fn problem_of(object: &ProblemObject, webhook: &AdmissionWebhook, view: &dyn ClusterView) -> Option<Problem> {
    if webhook.failure_policy == FailurePolicy::Ignore || webhook.rules.is_empty() {
        return None;
    }

    let reference = webhook.client_config.service.as_ref()?;
    let service = ProblemObject::named(Kind::Service, &reference.namespace, &reference.name);
    let (reason, state) = match view.get_typed::<Service>(&service.key()) {
        None => ("ServiceMissing", "does not exist"),
        Some(stored) if stored.spec.r#type == ServiceType::ExternalName => return None,
        Some(_) if has_ready_endpoint(&service, view) || sleep::explains_lack_of_pods(&service.key(), view) => {
            return None;
        }
        Some(_) => ("NoReadyEndpoints", "has no ready endpoint"),
    };

    let resources = BTreeSet::from_iter(webhook.rules.iter().flat_map(|rule| &rule.resources).map(String::as_str));
    let cause = format!(
        "the Service {} of the webhook {} {state}, so the API server rejects matching requests for {}",
        service.key(),
        webhook.name,
        Vec::from_iter(resources).join(", ")
    );
    let mut problem = Problem::new(ProblemKind::WebhookDown, object.clone(), &cause, object.command("describe"));
    problem.reason = reason.to_owned();
    problem.remedy = "start the webhook's server, or delete this configuration if you have uninstalled it".to_owned();
    problem.relate([service]);
    Some(problem)
}

fn has_ready_endpoint(service: &ProblemObject, view: &dyn ClusterView) -> bool {
    let Ok(selector) = LabelSelector::default().and(SERVICE_NAME, &service.name, false) else { return false };
    let stored = view.select(Kind::EndpointSlice, &service.namespace, &selector);
    let slices = stored.iter().filter_map(|object| object.content::<EndpointSlice>());
    slices.flat_map(|slice| &slice.endpoints).any(|endpoint| endpoint.is_ready())
}
