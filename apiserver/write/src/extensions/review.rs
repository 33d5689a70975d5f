//! Sends Kubernetes' `AdmissionReview` to webhooks, and carries out their answers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use minipod_apiserver_cel::on_large_stack;
use minipod_apiserver_http::{notes, operations};
use minipod_apiserver_policies::{Input, conditions_hold};
use minipod_apiserver_storage::error::ApiError;
use minipod_identity::User;
use minipod_kube_schema::{elements, text};
use minipod_proto::{Kind, base64, manifest, v1::Object};
use serde_json::{Value as Json, json};

use super::{Attempt, Extensions, Operation, Served, aside, hooks::Hook, scale};
use crate::registry::admission;

/// The states of the object that a request is about.
#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    pub old: Option<&'a Object>,
    pub new: Option<&'a Object>,
    /// The options of a request such as exec. A webhook gets them in place of the object.
    options: Option<&'a Json>,
}

impl Extensions {
    /// Lets the mutating webhooks change a new object, or the new state of an object, one after the other.
    ///
    /// # Errors
    /// When a webhook refuses the object, or fails and must not be ignored.
    pub async fn mutate(
        &self,
        attempt: &Attempt<'_>,
        old: Option<&Object>,
        mut new: Object,
    ) -> Result<Object, ApiError> {
        admission::set_defaults(&mut new);
        let attempt = &attempt.whole();
        let configurations = self.configurations(Kind::MutatingWebhookConfiguration, attempt);
        let hooks: Vec<&Hook> = configurations.iter().flat_map(|hooks| hooks.iter()).collect();
        let mut last_change = 0;
        for (position, hook) in hooks.iter().enumerate() {
            if let Some(changed) = self.call(hook, attempt, Subject { old, new: Some(&new), options: None }).await? {
                (new, last_change) = (changed, position);
            }
        }
        // A webhook may ask to be called again if a later webhook has changed the object.
        for hook in hooks[..last_change].iter().filter(|hook| hook.json["reinvocationPolicy"] == "IfNeeded") {
            new = self.call(hook, attempt, Subject { old, new: Some(&new), options: None }).await?.unwrap_or(new);
        }
        Ok(new)
    }

    /// Asks the policies, and then all validating webhooks at the same time, whether an object may get its new state.
    ///
    /// # Errors
    /// As [`Extensions::mutate`].
    pub async fn validate(&self, attempt: &Attempt<'_>, old: Option<&Object>, new: &Object) -> Result<(), ApiError> {
        let subject = Subject { old, new: Some(new), options: None };
        for form in attempt.forms() {
            self.check_policies(&form, subject).await?;
            self.call_all(Kind::ValidatingWebhookConfiguration, &form, subject).await?;
        }
        Ok(())
    }

    /// Asks all webhooks and policies about a request that they can only allow or refuse: a deletion, or one with
    /// `options` such as exec.
    ///
    /// # Errors
    /// As [`Extensions::mutate`].
    pub async fn permit(&self, attempt: &Attempt<'_>, object: &Object, options: Option<&Json>) -> Result<(), ApiError> {
        let subject = Subject { old: Some(object), new: None, options };
        self.call_all(Kind::MutatingWebhookConfiguration, attempt, subject).await?;
        self.check_policies(attempt, subject).await?;
        self.call_all(Kind::ValidatingWebhookConfiguration, attempt, subject).await
    }

    async fn call_all(&self, of: Kind, attempt: &Attempt<'_>, subject: Subject<'_>) -> Result<(), ApiError> {
        let configurations = self.configurations(of, attempt);
        let calls: Vec<_> = configurations
            .iter()
            .flat_map(|hooks| hooks.iter())
            .map(|hook| self.call(hook, attempt, subject))
            .collect();
        futures_util::future::join_all(calls).await.into_iter().try_for_each(|answer| answer.map(drop))
    }

    /// Calls one webhook, if it wants the request. Returns the object, if the webhook has changed it.
    async fn call(&self, hook: &Hook, attempt: &Attempt<'_>, subject: Subject<'_>) -> Result<Option<Object>, ApiError> {
        let (Some(served), Some(object)) = (hook.wants(attempt), subject.new.or(subject.old)) else { return Ok(None) };
        let namespace = self.namespace_labels(attempt.kind, object).await?;
        if !hook.selects(namespace.as_ref(), [subject.old, subject.new]) {
            return Ok(None);
        }
        let name = text(&hook.json["name"]);
        let request = self.request(attempt, served.as_ref(), subject).await?;
        let response = match self.send(hook, attempt.user, request.clone()).await {
            Ok(Some(response)) => response,
            Ok(None) => return Ok(None),
            Err(why) if hook.json["failurePolicy"] == "Ignore" => {
                tracing::warn!(webhook = name, why, "a webhook has failed, and is ignored");
                return Ok(None);
            }
            Err(why) => return Err(failed(name, &why)),
        };
        notes::add(|notes| {
            notes.warnings.extend(elements(&response["warnings"]).iter().map(|one| text(one).to_owned()))
        });
        if response["allowed"] != true {
            let status = &response["status"];
            let code = status["code"]
                .as_u64()
                .and_then(|code| u16::try_from(code).ok())
                .filter(|code| (400..600).contains(code));
            let why = status["message"].as_str().or(status["reason"].as_str()).unwrap_or("no reason given");
            let message = format!("admission webhook {name:?} denied the request: {why:.2000}");
            return Err(ApiError::Refused { code: code.unwrap_or(400), message });
        }
        let (Some(patch), Some(new)) = (response["patch"].as_str().filter(|patch| !patch.is_empty()), subject.new)
        else {
            return Ok(None);
        };
        match patched(new, &request["object"], patch).map_err(|why| failed(name, &format!("its patch: {why}")))? {
            Some(changed) => self.convert_one(attempt.served, changed).await.map(Some),
            None => Ok(None),
        }
    }

    /// The labels that a `namespaceSelector` is matched against: those of the object's namespace, or of the object
    /// itself if it is a Namespace. `None` for other cluster-scoped objects.
    pub(super) async fn namespace_labels(
        &self,
        kind: Kind,
        object: &Object,
    ) -> Result<Option<BTreeMap<String, String>>, ApiError> {
        let name = &object.meta().namespace;
        if name.is_empty() {
            return Ok((kind == Kind::Namespace).then(|| object.meta().labels.clone()));
        }
        // A namespace such as `kube-system` is created on demand, with its first object. `namespace_guard` does that.
        if self.registry.cache.get(Kind::Namespace, name).is_none() {
            self.registry.namespace_guard(kind, &object.key()).await?;
        }
        Ok(Some(self.registry.get_by_key(Kind::Namespace, name).await?.meta().labels.clone()))
    }

    /// The field `request` of the review. `served` is the version in which the webhook wants a custom resource.
    pub(super) async fn request(
        &self,
        attempt: &Attempt<'_>,
        served: Option<&Served>,
        subject: Subject<'_>,
    ) -> Result<Json, ApiError> {
        let mut states = [Json::Null, subject.options.cloned().unwrap_or_default()];
        for (json, object) in states.iter_mut().zip([subject.old.filter(|_| subject.options.is_none()), subject.new]) {
            if let Some(object) = object {
                let object = self.convert_one(served, object.clone()).await?;
                *json = if attempt.is_scale() { scale::of(&object, &scale::paths(served)) } else { object.to_json() };
            }
        }
        let describe = |[group, version, plural, kind]: [&str; 4]| {
            let kind = subject.options.map_or(kind, |options| text(&options["kind"]));
            let kind = match attempt.is_scale() {
                true => json!({"group": "autoscaling", "version": "v1", "kind": "Scale"}),
                false => json!({"group": group, "version": version, "kind": kind}),
            };
            (kind, json!({"group": group, "version": version, "resource": plural}))
        };
        let ((kind, resource), asked) = (describe(Attempt { served, ..*attempt }.names()), describe(attempt.names()));
        let ([old, new], meta) = (states, subject.new.or(subject.old).map(Object::meta).cloned().unwrap_or_default());
        let options = match attempt.operation {
            Operation::Create => Some("CreateOptions"),
            Operation::Update => Some("UpdateOptions"),
            Operation::Delete => Some("DeleteOptions"),
            Operation::Connect => None,
        };
        let mut request = json!({
            "kind": kind, "resource": resource, "subResource": attempt.subresource,
            "requestKind": asked.0, "requestResource": asked.1, "requestSubResource": attempt.subresource,
            "name": meta.name, "namespace": meta.namespace, "operation": attempt.operation.name(),
            "userInfo": {"username": attempt.user.name, "groups": attempt.user.groups},
            "object": new, "oldObject": old, "dryRun": attempt.dry_run,
            "options": options.map(|kind| json!({"apiVersion": "meta.k8s.io/v1", "kind": kind})),
        });
        request
            .as_object_mut()
            .into_iter()
            .for_each(|fields| fields.retain(|name, value| value != "" || name == "name"));
        Ok(request)
    }

    /// Sends a request to a webhook and returns the response; `None` if one of the webhook's `matchConditions` is
    /// false.
    async fn send(&self, hook: &Hook, user: &User, mut request: Json) -> Result<Option<Json>, String> {
        if !hook.conditions.is_empty() {
            let conditions = Arc::clone(&hook.conditions);
            let authorize = self.authorizer(user);
            let check = move || {
                let input = || Input { request: &request, namespace: &Json::Null, authorize: &authorize };
                (on_large_stack(|| conditions_hold(&conditions, &input())), request)
            };
            let is_met;
            (is_met, request) = aside(check).await.map_err(|error| error.to_string())?;
            if !is_met?? {
                return Ok(None);
            }
        }
        let timeout = Duration::from_secs(hook.json["timeoutSeconds"].as_u64().unwrap_or(10));
        let api_version = format!("admission.k8s.io/{}", hook.review_version);
        self.ask(&hook.json["clientConfig"], (&api_version, "AdmissionReview"), request, timeout).await.map(Some)
    }
}

fn failed(webhook: &str, why: &str) -> ApiError {
    ApiError::Refused { code: 500, message: format!("failed calling webhook {webhook:?}: {why}") }
}

/// The object after a webhook's patch; `None` if nothing changes. `sent` is the JSON that was sent to the webhook.
fn patched(object: &Object, sent: &Json, patch: &str) -> Result<Option<Object>, String> {
    let patch = base64::decode(patch).ok_or("it is no base64")?;
    let patch: Option<Vec<_>> = serde_json::from_slice(&patch).map_err(|error| error.to_string())?;
    let json = operations::run(&patch.unwrap_or_default(), sent.clone())?;
    if json == *sent {
        return Ok(None);
    }
    let (old, kind) = (object.meta(), object.kind_of().unwrap_or(Kind::Custom));
    let is_same = |name: &str| json[name] == sent[name];
    let renames = json["metadata"]["name"] != sent["metadata"]["name"] && !old.uid.is_empty();
    if !is_same("apiVersion")
        || !is_same("kind")
        || renames
        || json["metadata"]["namespace"] != sent["metadata"]["namespace"]
    {
        return Err("it makes another object: want the same kind, namespace and name".into());
    }
    let mut new = manifest::from_value(kind, json).map_err(|problems| problems.to_string())?;
    if let (Some(new), Some(old)) = (new.as_document_mut(), object.as_document()) {
        new.collection.clone_from(&old.collection);
    }
    new.meta_mut().into_iter().for_each(|meta| meta.managed_fields_json.clone_from(&old.managed_fields_json));
    admission::set_defaults(&mut new);
    Ok(Some(new))
}
