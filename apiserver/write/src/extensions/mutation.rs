//! Lets the mutating policies and webhooks change an object, in their order.

use std::{collections::BTreeSet, sync::Arc};

use minipod_api_types::ReinvocationPolicy;
use minipod_apiserver_kinds::{self as kinds, ObjectDraft, Subresource, WriteContext};
use minipod_apiserver_policies::Webhook;
use minipod_apiserver_storage::error::ApiError;
use minipod_kube_schema::go_empty_members::AddedMembers;
use serde_json::Value as Json;

use super::{
    Extensions, Payload, mutating_policies::Invocation, policy_budget::PolicyBudget, scale, webhook_rules::MUTATING,
};
use crate::{
    request::{Operation, WriteRequest},
    resource::ApiResource,
};

enum Mutator {
    Policy(Invocation),
    Webhook(Arc<Webhook>),
}

impl Mutator {
    fn wants_reinvocation(&self) -> bool {
        match self {
            Mutator::Policy(invocation) => invocation.wants_reinvocation(),
            Mutator::Webhook(webhook) => webhook.spec.reinvocation_policy == ReinvocationPolicy::IfNeeded,
        }
    }
}

/// The result of one policy or webhook.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MutationOutcome {
    /// It does not match the object, or it failed before making any change and the failure is ignored.
    Skipped,
    Unchanged,
    Changed,
}

impl Extensions {
    /// Lets first the mutating policies and then the mutating webhooks change `new`, one after the other. In a second
    /// round, one with `reinvocationPolicy: IfNeeded` runs again if another one has changed the object since its run.
    ///
    /// # Errors
    /// When a webhook refuses the object, or a policy or a webhook fails and must not be ignored.
    pub(crate) async fn mutate(
        &self,
        request: &WriteRequest<'_>,
        old: Option<&ObjectDraft>,
        new: &mut ObjectDraft,
    ) -> Result<(), ApiError> {
        // Policies see a scale change only as a write to the `scale` subresource. A policy that changes the template
        // must not start a rollout each time an autoscaler acts.
        let invocations = self.invocations(request, Payload::Object { old, new }).await?;
        let mut mutators: Vec<Mutator> = invocations.into_iter().map(Mutator::Policy).collect();
        for request in request.requests_for_admission() {
            mutators.extend(self.webhooks_for(MUTATING, &request).into_iter().map(Mutator::Webhook));
            self.run_rounds(&mutators, &request, old, new).await?;
            mutators.clear();
        }

        Ok(())
    }

    async fn run_rounds(
        &self,
        mutators: &[Mutator],
        request: &WriteRequest<'_>,
        old: Option<&ObjectDraft>,
        new: &mut ObjectDraft,
    ) -> Result<(), ApiError> {
        let mut budget = PolicyBudget::default();
        let mut up_to_date = BTreeSet::new();
        let mut outdated = BTreeSet::new();
        for is_second_round in [false, true] {
            for (index, mutator) in mutators.iter().enumerate() {
                if is_second_round && !outdated.contains(&index) {
                    continue;
                }

                let outcome = match mutator {
                    Mutator::Policy(invocation) => {
                        Box::pin(self.invoke(invocation, request, old, new, &mut budget)).await?
                    }
                    Mutator::Webhook(webhook) => self.run_mutating_webhook(webhook, request, old, new).await?,
                };
                if outcome == MutationOutcome::Changed {
                    outdated.append(&mut up_to_date);
                }
                if outcome != MutationOutcome::Skipped && mutator.wants_reinvocation() {
                    up_to_date.insert(index);
                }
            }
        }

        Ok(())
    }

    /// Replaces `new` with a changed object, which may be in a different API version from the request.
    pub(super) async fn adopt_changes(
        &self,
        request: &WriteRequest<'_>,
        new: &mut ObjectDraft,
        changed: ObjectDraft,
    ) -> Result<(), ApiError> {
        *new = changed;
        match request.resource.custom() {
            Some(custom) => self.convert_draft(custom, new).await,
            None => Ok(()),
        }
    }
}

/// The result of a policy's or webhook's mutation of `object`, with defaults applied; `None` if nothing changes. The
/// mutator saw the object as `shown`, in the version `resource` and with the members `added`, and turned it into
/// `json`.
pub(super) fn changed_object(
    request: &WriteRequest,
    object: &ObjectDraft,
    mut resource: ApiResource,
    shown: &Json,
    added: &AddedMembers,
    mut json: Json,
) -> Result<Option<ObjectDraft>, String> {
    if json == *shown {
        return Ok(None);
    }

    let changes = |pointer: &str| json.pointer(pointer) != shown.pointer(pointer);
    let renames_stored = changes("/metadata/name") && request.operation == Operation::Update;
    if renames_stored || ["/apiVersion", "/kind", "/metadata/namespace"].into_iter().any(changes) {
        return Err("it makes another object: want the same kind, namespace and name".into());
    }

    let new = if request.subresource == Subresource::Scale {
        resource = request.resource.clone();
        scale::with_replicas(&object.to_object(), &resource, scale::replicas(&json).map_err(|error| error.to_string())?)
    } else {
        added.remove_unused(&mut json);
        // A webhook that was built for a newer Kubernetes may add fields that this server does not know.
        resource.remove_unknown_fields(&mut json);
        resource.decode(json).map_err(|problems| problems.to_string())?
    };
    let mut new = ObjectDraft::from(new);
    new.meta_mut().managed_fields_json.clone_from(&object.meta().managed_fields_json);

    let context = WriteContext { custom_version: resource.custom_schema(), ..WriteContext::default() };
    kinds::set_defaults(&mut new, &context);
    Ok(Some(new))
}
