//! Calls admission webhooks, and applies their responses.

use std::{sync::Arc, time::Instant};

use futures_util::future::join_all;
use minipod_api_types::FailurePolicy;
use minipod_apiserver_cel::on_large_stack;
use minipod_apiserver_http::{notes, operations};
use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_policies::{Input, Webhook};
use minipod_apiserver_storage::error::ApiError;
use minipod_identity::User;
use minipod_kube_schema::{go_empty_members::AddedMembers, text};
use serde_json::Value as Json;

use super::{
    Extensions, Payload,
    mutation::{MutationOutcome, changed_object},
    review::{Review, forbidden},
    run_blocking,
    webhook_metrics::timed,
    webhook_response::{AdmissionResponse, Patches},
    webhook_rules::{MUTATING, VALIDATING, wanted_resource},
};
use crate::{request::WriteRequest, resource::ApiResource};

/// The result of a webhook call that allowed the request.
struct Allowed {
    /// The version in which the webhook has seen the object.
    resource: ApiResource,
    sent_object: Json,
    added: AddedMembers,
    /// The operations of its JSON patch.
    patch: Vec<Json>,
}

impl Extensions {
    /// Lets one mutating webhook change `new`.
    ///
    /// # Errors
    /// When the webhook refuses the object, or fails and must not be ignored.
    pub(super) async fn run_mutating_webhook(
        &self,
        webhook: &Arc<Webhook>,
        request: &WriteRequest<'_>,
        old: Option<&ObjectDraft>,
        new: &mut ObjectDraft,
    ) -> Result<MutationOutcome, ApiError> {
        let call = Box::pin(self.call(webhook, request, Payload::Object { old, new }));
        let Some(allowed) = timed(call).await? else { return Ok(MutationOutcome::Skipped) };
        let patched = patched(request, new, allowed).map_err(|why| failed(webhook, &format!("its patch: {why}")))?;
        let Some(changed) = patched else { return Ok(MutationOutcome::Unchanged) };
        self.adopt_changes(request, new, changed).await?;
        Ok(MutationOutcome::Changed)
    }

    /// Calls the mutating webhooks for a request that has no object to change, such as a deletion.
    pub(crate) async fn call_mutating_webhooks(
        &self,
        request: &WriteRequest<'_>,
        payload: Payload<'_>,
    ) -> Result<(), ApiError> {
        self.call_all(&self.webhooks_for(MUTATING, request), request, payload).await
    }

    /// Calls all validating webhooks concurrently.
    pub(crate) async fn call_validating_webhooks(
        &self,
        request: &WriteRequest<'_>,
        payload: Payload<'_>,
    ) -> Result<(), ApiError> {
        for request in request.requests_for_admission() {
            self.call_all(&self.webhooks_for(VALIDATING, &request), &request, payload).await?;
        }
        Ok(())
    }

    async fn call_all(
        &self,
        webhooks: &[Arc<Webhook>],
        request: &WriteRequest<'_>,
        payload: Payload<'_>,
    ) -> Result<(), ApiError> {
        let calls: Vec<_> = webhooks.iter().map(|webhook| self.call(webhook, request, payload)).collect();
        timed(join_all(calls)).await.into_iter().try_for_each(|response| response.map(drop))
    }

    /// Calls one webhook. Returns `None` if the webhook does not match the request, or has failed and is ignored.
    async fn call(
        &self,
        webhook: &Arc<Webhook>,
        request: &WriteRequest<'_>,
        payload: Payload<'_>,
    ) -> Result<Option<Allowed>, ApiError> {
        let Some(resource) = wanted_resource(&webhook.requests, request, None) else { return Ok(None) };
        if !webhook.requests.selects(self.namespace_labels(payload.object()).await?.as_ref(), &payload.labels()) {
            return Ok(None);
        }

        let Review { request: review, added } = self.admission_request(request, &resource, payload).await?;
        let (is_wanted, review) = self.check_conditions(webhook, request.user, review).await?;
        let sent_object = review["object"].clone();
        let answer = match is_wanted {
            Ok(true) => {
                let begun = Instant::now();
                let answer = self.send(webhook, review).await;
                let response = answer.as_ref().ok().map(|(response, _)| response);
                self.webhook_metrics.record(webhook, request.operation, response, begun.elapsed());
                answer.map_err(|why| failed(webhook, &why))
            }
            Ok(false) => return Ok(None),
            Err(why) => Err(forbidden(request, &payload.object().meta().name, 403, "Forbidden", &why)),
        };
        let (mut response, patch) = match answer {
            Err(error) if webhook.spec.failure_policy == FailurePolicy::Ignore => {
                tracing::warn!(webhook = webhook.spec.name, %error, "a webhook has failed, and is ignored");
                return Ok(None);
            }
            answer => answer?,
        };

        notes::add(|notes| notes.warnings.extend(response.warnings.take().unwrap_or_default()));
        let annotations = response.audit_annotations.iter().flatten();
        let annotations =
            annotations.map(|(key, value)| (format!("{}/{key}", webhook.spec.name), text(value).to_owned()));
        notes::audit(|details| details.annotations.extend(annotations));
        if let Some(denial) = response.denial(&webhook.spec.name) {
            return Err(denial);
        }
        if matches!(payload, Payload::Deletion { .. }) && !patch.is_empty() {
            return Err(failed(webhook, "it attempted to modify the object of a deletion: want no patch for DELETE"));
        }

        Ok(Some(Allowed { resource, sent_object, added, patch }))
    }

    /// Whether a review meets the webhook's `matchConditions`, or the error of a condition. Also returns the review.
    async fn check_conditions(
        &self,
        webhook: &Arc<Webhook>,
        user: &User,
        review: Json,
    ) -> Result<(Result<bool, String>, Json), ApiError> {
        if webhook.spec.match_conditions.is_empty() {
            return Ok((Ok(true), review));
        }

        let webhook = Arc::clone(webhook);
        let authorize = self.authorizer(user);
        run_blocking(move || {
            let input = || Input { request: &review, namespace: &Json::Null, authorize: &authorize };
            let is_met = on_large_stack(|| webhook.conditions_hold(&input()));
            (is_met.and_then(|is_met| is_met), review)
        })
        .await
    }

    /// Sends a review to a webhook. Returns the response and the operations of its patch.
    async fn send(&self, webhook: &Webhook, review: Json) -> Result<(AdmissionResponse, Vec<Json>), String> {
        let api_version = format!("admission.k8s.io/{}", webhook.review_version);
        let response = self
            .send_review(&webhook.spec.client_config, (&api_version, "AdmissionReview"), review, webhook.timeout())
            .await?;
        let invalid = |why: String| format!("received invalid webhook response: {why}");
        let response: AdmissionResponse =
            serde_json::from_value(response).map_err(|error| invalid(error.to_string()))?;
        let patch = response.operations(Patches::of(webhook)).map_err(invalid)?;
        Ok((response, patch))
    }
}

fn failed(webhook: &Webhook, why: &str) -> ApiError {
    let message = format!("Internal error occurred: failed calling webhook {:?}: {why}", webhook.spec.name);
    ApiError::Refused { code: 500, message }
}

/// The object after a webhook's patch, with its defaults; `None` if nothing changes.
fn patched(request: &WriteRequest, object: &ObjectDraft, allowed: Allowed) -> Result<Option<ObjectDraft>, String> {
    let Allowed { resource, sent_object, added, patch } = allowed;
    if patch.is_empty() {
        return Ok(None);
    }
    let patch: Vec<_> = serde_json::from_value(patch.into()).map_err(|error| error.to_string())?;
    let json = operations::run(&patch, sent_object.clone())?;
    changed_object(request, object, resource, &sent_object, &added, json)
}
