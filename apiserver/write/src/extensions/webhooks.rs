//! Calls admission webhooks, and carries out their answers.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::join_all;
use minipod_apiserver_cel::on_large_stack;
use minipod_apiserver_http::{notes, operations};
use minipod_apiserver_kinds::{self as kinds, Subresource, WriteContext};
use minipod_apiserver_policies::{Input, conditions_hold};
use minipod_apiserver_storage::error::ApiError;
use minipod_identity::User;
use minipod_proto::{base64, v1::Object};
use serde::Deserialize;
use serde_json::Value as Json;

use super::{
    Extensions, Payload, run_blocking, scale,
    webhook_rules::{FailurePolicy, MUTATING, ReinvocationPolicy, VALIDATING, Webhook},
};
use crate::{
    request::{Operation, WriteRequest},
    resource::ApiResource,
};

/// A webhook's answer.
#[derive(Deserialize)]
struct AdmissionResponse {
    allowed: Option<bool>,
    status: Option<DenialStatus>,
    /// A JSON patch, in base64.
    patch: Option<String>,
    warnings: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
struct DenialStatus {
    /// Read as any value, so that a malformed code cannot turn a denial into a failure that is ignored.
    code: Option<Json>,
    message: Option<String>,
    reason: Option<String>,
}

/// A webhook has got a request, and has not refused it.
struct Allowed {
    /// The version in which the webhook has seen the object.
    resource: ApiResource,
    sent_object: Json,
    patch: Option<String>,
}

impl Extensions {
    /// Lets the mutating webhooks change `new`, one after the other. In a second round, a webhook with
    /// `reinvocationPolicy: IfNeeded` is called again if another one has changed the object since its call.
    ///
    /// # Errors
    /// When a webhook refuses the object, or fails and must not be ignored.
    pub(crate) async fn mutate(
        &self,
        request: &WriteRequest<'_>,
        old: Option<&Object>,
        new: &mut Object,
    ) -> Result<(), ApiError> {
        for request in request.as_reviewed() {
            let webhooks = self.webhooks_for(MUTATING, &request);
            let mut up_to_date = BTreeSet::new();
            let mut outdated = BTreeSet::new();
            for is_second_round in [false, true] {
                for (index, webhook) in webhooks.iter().enumerate() {
                    if is_second_round && !outdated.contains(&index) {
                        continue;
                    }
                    let Some(allowed) = self.call(webhook, &request, Payload::Object { old, new }).await? else {
                        continue;
                    };
                    let patched = patched(&request, new, allowed);
                    if let Some(changed) = patched.map_err(|why| failed(webhook, &format!("its patch: {why}")))? {
                        *new = self.convert_one(request.resource.custom(), changed).await?;
                        outdated.append(&mut up_to_date);
                    }
                    if webhook.reinvocation_policy == ReinvocationPolicy::IfNeeded {
                        up_to_date.insert(index);
                    }
                }
            }
        }
        Ok(())
    }

    /// Asks the mutating webhooks about a request that has no object to change, such as a deletion.
    pub(crate) async fn ask_mutating_webhooks(
        &self,
        request: &WriteRequest<'_>,
        payload: Payload<'_>,
    ) -> Result<(), ApiError> {
        self.call_all(&self.webhooks_for(MUTATING, request), request, payload).await
    }

    /// Asks all validating webhooks at the same time.
    pub(crate) async fn ask_validating_webhooks(
        &self,
        request: &WriteRequest<'_>,
        payload: Payload<'_>,
    ) -> Result<(), ApiError> {
        for request in request.as_reviewed() {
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
        join_all(calls).await.into_iter().try_for_each(|answer| answer.map(drop))
    }

    /// Calls one webhook. Returns `None` if the webhook does not want the request, or has failed and is ignored.
    async fn call(
        &self,
        webhook: &Arc<Webhook>,
        request: &WriteRequest<'_>,
        payload: Payload<'_>,
    ) -> Result<Option<Allowed>, ApiError> {
        let Some(resource) = webhook.wanted_resource(request) else { return Ok(None) };
        if !webhook.selects(self.namespace_labels(payload.object()).await?.as_ref(), payload.states()) {
            return Ok(None);
        }
        let review = self.admission_request(request, &resource, payload).await?;
        let sent_object = review["object"].clone();
        let response = match self.send(webhook, request.user, review).await {
            Ok(Some(response)) => response,
            Ok(None) => return Ok(None),
            Err(why) if webhook.failure_policy == FailurePolicy::Ignore => {
                tracing::warn!(webhook = webhook.name, why, "a webhook has failed, and is ignored");
                return Ok(None);
            }
            Err(why) => return Err(failed(webhook, &why)),
        };
        notes::add(|notes| notes.warnings.extend(response.warnings.unwrap_or_default()));
        if response.allowed != Some(true) {
            return Err(denied(webhook, response.status.unwrap_or_default()));
        }
        Ok(Some(Allowed { resource, sent_object, patch: response.patch.filter(|patch| !patch.is_empty()) }))
    }

    /// Sends a review to a webhook and returns the response; `None` if one of the webhook's `matchConditions` is false.
    async fn send(
        &self,
        webhook: &Arc<Webhook>,
        user: &User,
        mut review: Json,
    ) -> Result<Option<AdmissionResponse>, String> {
        if !webhook.match_conditions.is_empty() {
            let webhook = Arc::clone(webhook);
            let authorize = self.authorizer(user);
            let check = move || {
                let input = || Input { request: &review, namespace: &Json::Null, authorize: &authorize };
                (on_large_stack(|| conditions_hold(&webhook.match_conditions, &input())), review)
            };
            let is_met;
            (is_met, review) = run_blocking(check).await.map_err(|error| error.to_string())?;
            if !is_met?? {
                return Ok(None);
            }
        }
        let api_version = webhook.review_api_version();
        let response =
            self.ask(&webhook.client_config, (&api_version, "AdmissionReview"), review, webhook.timeout()).await?;
        serde_json::from_value(response).map_err(|error| format!("its response: {error}"))
    }
}

fn failed(webhook: &Webhook, why: &str) -> ApiError {
    ApiError::Refused { code: 500, message: format!("failed calling webhook {:?}: {why}", webhook.name) }
}

fn denied(webhook: &Webhook, status: DenialStatus) -> ApiError {
    let code = status.code.and_then(|code| u16::try_from(code.as_u64()?).ok()).filter(|code| (400..600).contains(code));
    let why = status.message.or(status.reason).unwrap_or_else(|| "no reason given".to_owned());
    let message = format!("admission webhook {:?} denied the request: {why:.2000}", webhook.name);
    ApiError::Refused { code: code.unwrap_or(400), message }
}

/// The object after a webhook's patch, with its defaults; `None` if nothing changes.
fn patched(request: &WriteRequest, object: &Object, allowed: Allowed) -> Result<Option<Object>, String> {
    let Allowed { mut resource, sent_object, patch: Some(patch) } = allowed else { return Ok(None) };
    let patch = base64::decode(&patch).ok_or("it is no base64")?;
    let patch: Option<Vec<_>> = serde_json::from_slice(&patch).map_err(|error| error.to_string())?;
    let mut json = operations::run(&patch.unwrap_or_default(), sent_object.clone())?;
    if json == sent_object {
        return Ok(None);
    }
    let changes = |pointer: &str| json.pointer(pointer) != sent_object.pointer(pointer);
    let renames_stored = changes("/metadata/name") && request.operation == Operation::Update;
    if renames_stored || ["/apiVersion", "/kind", "/metadata/namespace"].into_iter().any(changes) {
        return Err("it makes another object: want the same kind, namespace and name".into());
    }
    let mut new = if request.subresource == Subresource::Scale {
        resource = request.resource.clone();
        scale::with_replicas(object, &resource, scale::replicas(&json).map_err(|error| error.to_string())?)
    } else {
        // A webhook that was built for a newer Kubernetes may add fields that this server does not know.
        resource.remove_unknown_fields(&mut json);
        resource.decode(json).map_err(|problems| problems.to_string())?
    };
    if let Some(meta) = new.meta_mut() {
        meta.managed_fields_json.clone_from(&object.meta().managed_fields_json);
    }
    kinds::set_defaults(
        &mut new,
        &WriteContext { custom_version: resource.custom_schema(), ..WriteContext::default() },
    );
    Ok(Some(new))
}
