//! Runs the MutatingAdmissionPolicies of a request, and applies their patches. The crate minipod-apiserver-policies
//! evaluates the expressions.

use std::sync::Arc;

use minipod_api_types::{FailurePolicy, MutatingAdmissionPolicySpec, PolicyReinvocation};
use minipod_apiserver_cel::on_large_stack;
use minipod_apiserver_http::operations;
use minipod_apiserver_kinds::{ObjectDraft, Subresource};
use minipod_apiserver_policies::{Input, MutatingPolicy, Patch};
use minipod_apiserver_storage::error::ApiError;
use minipod_identity::User;
use minipod_kube_schema::{Schema, decodable, managed_fields};
use minipod_proto::problem::Problem;
use serde_json::Value as Json;

use super::{
    Extensions, Payload,
    mutation::{MutationOutcome, changed_object},
    policies::BoundPolicy,
    policy_budget::{PolicyBudget, check_size, timed},
    review::{Review, forbidden},
    run_blocking,
};
use crate::{
    request::{Operation, WriteRequest},
    resource::ApiResource,
};

type Bound = BoundPolicy<MutatingAdmissionPolicySpec>;

/// A policy with one of its bindings and one parameter.
#[derive(Clone)]
pub(super) struct Invocation {
    bound: Arc<Bound>,
    /// Null if there is no parameter.
    params: Arc<Json>,
    namespace: Arc<Json>,
}

impl Invocation {
    pub fn wants_reinvocation(&self) -> bool {
        self.bound.policy.spec.reinvocation_policy == PolicyReinvocation::IfNeeded
    }
}

impl Extensions {
    /// The bindings of mutating policies whose rules match a request. `name` is the name of the object, if it is known.
    pub(super) fn mutating_policies_for(&self, request: &WriteRequest, name: Option<&str>) -> Vec<Bound> {
        let stores_object = matches!(request.operation, Operation::Create | Operation::Update)
            && !matches!(request.subresource, Subresource::Action(_));
        if stores_object { self.mutating_policies.bound(&self.registry, request, name) } else { Vec::new() }
    }

    /// The invocations for a request, in their order. As in Kubernetes, the selectors see the object before the first
    /// mutation.
    pub(super) async fn invocations(
        &self,
        request: &WriteRequest<'_>,
        payload: Payload<'_>,
    ) -> Result<Vec<Invocation>, ApiError> {
        let meta = payload.object().meta();
        let mut all = self.mutating_policies_for(request, Some(&meta.name));
        if !all.is_empty() {
            let labels = self.namespace_labels(payload.object()).await?;
            all.retain(|bound| bound.selects(labels.as_ref(), &payload.labels()));
        }
        if all.is_empty() {
            return Ok(Vec::new());
        }

        let namespace = Arc::new(self.namespace_object(&meta.namespace).await?);
        let mut invocations = Vec::new();
        for bound in all {
            let bound = Arc::new(bound);
            match self.params(&bound, &meta.namespace).await {
                Ok(found) => invocations.extend(found.into_iter().map(|params| Invocation {
                    bound: Arc::clone(&bound),
                    params: Arc::new(params),
                    namespace: Arc::clone(&namespace),
                })),
                Err(why) => fail(&bound, request, payload.object(), "Forbidden", &why)?,
            }
        }

        Ok(invocations)
    }

    /// Applies the mutations of one invocation to `new`. Each sees the result of those before it, with its defaults.
    pub(super) async fn invoke(
        &self,
        invocation: &Invocation,
        request: &WriteRequest<'_>,
        old: Option<&ObjectDraft>,
        new: &mut ObjectDraft,
        budget: &mut PolicyBudget,
    ) -> Result<MutationOutcome, ApiError> {
        let bound = &*invocation.bound;
        if !may_run(bound, request, new, budget)? {
            return Ok(MutationOutcome::Skipped);
        }

        let spec = &bound.policy.spec;
        let resource = &bound.resource;
        let mut review = Arc::new(self.admission_request(request, resource, Payload::Object { old, new }).await?);
        if !spec.match_conditions.is_empty() {
            match self.evaluate(invocation, request.user, &review, budget, MutatingPolicy::conditions_hold).await? {
                Ok(true) => {}
                Ok(false) => return Ok(MutationOutcome::Skipped),
                Err(why) => return fail(bound, request, new, "Invalid", &why).map(|()| MutationOutcome::Skipped),
            }
        }

        let mut outcome = MutationOutcome::Unchanged;
        for index in 0..spec.mutations.len() {
            if !may_run(bound, request, new, budget)? {
                break;
            }

            let patch_of = move |policy: &MutatingPolicy, params: &Json, input: &Input| {
                policy.patch(&policy.spec.mutations[index], params, input)
            };
            let patch = self.evaluate(invocation, request.user, &review, budget, patch_of).await?;
            let result = budget.spend(|| patch.and_then(|patch| patched(request, new, resource, &review, patch)));
            let changed = match result {
                Ok(Some(changed)) => changed,
                Ok(None) => continue,
                Err(why) => {
                    fail(bound, request, new, "Invalid", &why)?;
                    continue;
                }
            };
            self.adopt_changes(request, new, changed).await?;
            outcome = MutationOutcome::Changed;
            if index + 1 < spec.mutations.len() {
                review = Arc::new(self.admission_request(request, resource, Payload::Object { old, new }).await?);
            }
        }

        Ok(outcome)
    }

    /// Calls `work` with the policy, the parameter and the other variables. The inner error is the policy's fault.
    async fn evaluate<T: Send + 'static>(
        &self,
        invocation: &Invocation,
        user: &User,
        review: &Arc<Review>,
        budget: &mut PolicyBudget,
        work: impl FnOnce(&MutatingPolicy, &Json, &Input) -> Result<T, String> + Send + 'static,
    ) -> Result<Result<T, String>, ApiError> {
        let Invocation { bound, params, namespace } = invocation.clone();
        let review = Arc::clone(review);
        let authorize = self.authorizer(user);
        let evaluate = move || {
            let input = Input { request: &review.request, namespace: &namespace, authorize: &authorize };
            timed(|| work(&bound.policy, &params, &input))
        };
        let response = run_blocking(move || on_large_stack(evaluate)).await?;
        let (result, time) = response.map_err(|message| ApiError::Refused { code: 500, message })?;
        budget.count_run(time);
        Ok(result)
    }
}

/// Whether the policy cost budget allows another run. If not, the policy fails. The log gets only the first such
/// failure.
fn may_run(
    bound: &Bound,
    request: &WriteRequest,
    object: &ObjectDraft,
    budget: &mut PolicyBudget,
) -> Result<bool, ApiError> {
    let Err(why) = budget.check("mutating") else { return Ok(true) };
    if !budget.has_stopped_a_policy || bound.policy.spec.failure_policy != FailurePolicy::Ignore {
        fail(bound, request, object, "Invalid", &why)?;
    }
    budget.has_stopped_a_policy = true;
    Ok(false)
}

/// Refuses the request because of an error of a policy, unless its `failurePolicy` is `Ignore`. `reason` is the status
/// reason that Kubernetes has for this error. Its code is always 403.
fn fail(bound: &Bound, request: &WriteRequest, object: &ObjectDraft, reason: &str, why: &str) -> Result<(), ApiError> {
    let policy = &bound.policy.name;
    let binding = &bound.binding.name;
    if bound.policy.spec.failure_policy == FailurePolicy::Ignore {
        tracing::warn!(policy, binding, why, "a mutating policy has failed, and is ignored");
        return Ok(());
    }
    let message = format!("policy '{policy}' with binding '{binding}' denied request: {why}");
    Err(forbidden(request, &object.meta().name, 403, reason, &message))
}

/// The object after the patch of one mutation, with its defaults; `None` if nothing changes. `review` shows `object` in
/// the version `resource`.
fn patched(
    request: &WriteRequest,
    object: &ObjectDraft,
    resource: &ApiResource,
    review: &Review,
    patch: Patch,
) -> Result<Option<ObjectDraft>, String> {
    let shown = &review.request["object"];
    let is_scale = request.subresource == Subresource::Scale;

    // As in Kubernetes, a custom resource loses the unknown fields that a JSON patch gives it.
    let refuses_unknown = resource.custom().is_none() || matches!(patch, Patch::ApplyConfiguration(_));
    let json = match patch {
        Patch::ApplyConfiguration(configuration) => {
            let schema = match resource.custom_schema() {
                _ if is_scale => Schema::Any,
                Some(version) => Schema::Resource(&version.schema),
                None => resource.built_in_schema().map_or(Schema::Any, Schema::Message),
            };
            let merged = managed_fields::overlay(schema, shown, &configuration);
            merged.map_err(|why| format!("error applying patch: invalid ApplyConfiguration: {why}"))?
        }
        Patch::Operations(list) => {
            let result =
                operations::parse(list).and_then(|list| operations::run_unless_test_fails(&list, shown.clone()));
            let Some(json) = result.map_err(|why| format!("JSON Patch: {why}"))? else { return Ok(None) };
            json
        }
    };

    let failed = |why: String| format!("error applying patch: {why}");
    if !is_scale && json != *shown {
        check_size(&json).map_err(failed)?;
        let mut problems = schema_violations(resource, &json, refuses_unknown);
        if !problems.is_empty() {
            // Schema violations that the client's object already had do not count against the policy.
            let before = schema_violations(resource, shown, refuses_unknown);
            problems.retain(|problem| !before.contains(problem));
        }

        if let Some(problem) = problems.first() {
            return Err(failed(problem.to_string()));
        }
    }

    changed_object(request, object, resource.clone(), shown, &review.added, json).map_err(failed)
}

/// The values of the wrong type in an object, and its unknown fields if `with_unknown` is set.
fn schema_violations(resource: &ApiResource, json: &Json, with_unknown: bool) -> Vec<Problem> {
    let mut problems = match resource.built_in_schema() {
        Some(schema) => decodable::problems(schema, json),
        None => decodable::metadata_problems(json),
    };
    if with_unknown {
        problems.extend(resource.remove_unknown_fields(&mut json.clone()));
    }
    problems
}
