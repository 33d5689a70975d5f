//! Finds the admission policies that match a request and their parameters, and enforces the verdict of the validating
//! ones. The crate minipod-apiserver-policies makes the decisions.

use std::sync::Arc;

use minipod_api_types::{
    MutatingAdmissionPolicySpec, ParamKind, ParameterNotFoundAction, ValidatingAdmissionPolicySpec,
};
use minipod_apiserver_cache::Filter;
use minipod_apiserver_cel::{AccessRequest, Decision, on_large_stack};
use minipod_apiserver_http::notes;
use minipod_apiserver_policies::{
    AUDIT_KEY, AdmissionDecision, Binding, Denial, Input, Labels, MutatingPolicy, Policy,
};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_identity::{User, rbac, user};
use minipod_proto::{Kind, v1::Object};
use serde_json::Value as Json;

use super::{
    Extensions, Parsed, Payload, is_exempt,
    policy_budget::{PolicyBudget, timed},
    review::forbidden,
    run_blocking,
    webhook_rules::wanted_resource,
};
use crate::{
    registry::Registry,
    request::WriteRequest,
    resource::{ApiResource, CustomVersion},
};

/// The spec of a validating or a mutating policy.
pub(super) trait PolicySpec: Sized {
    const KIND: Kind;
    const BINDING_KIND: Kind;

    fn read(object: &Json) -> Option<Policy<Self>>;

    fn kind_of_params(&self) -> Option<&ParamKind>;
}

impl PolicySpec for ValidatingAdmissionPolicySpec {
    const KIND: Kind = Kind::ValidatingAdmissionPolicy;
    const BINDING_KIND: Kind = Kind::ValidatingAdmissionPolicyBinding;

    fn read(object: &Json) -> Option<Policy> {
        Policy::read(object).ok()
    }

    fn kind_of_params(&self) -> Option<&ParamKind> {
        self.param_kind.as_ref()
    }
}

impl PolicySpec for MutatingAdmissionPolicySpec {
    const KIND: Kind = Kind::MutatingAdmissionPolicy;
    const BINDING_KIND: Kind = Kind::MutatingAdmissionPolicyBinding;

    fn read(object: &Json) -> Option<MutatingPolicy> {
        MutatingPolicy::read_mutating(object).ok()
    }

    fn kind_of_params(&self) -> Option<&ParamKind> {
        self.param_kind.as_ref()
    }
}

/// The parsed forms of the policies of one kind, and of their bindings.
#[derive(Default)]
pub(super) struct Policies<Spec> {
    policies: Parsed<Policy<Spec>>,
    bindings: Parsed<Binding>,
}

impl<Spec: PolicySpec> Policies<Spec> {
    /// The bindings whose rules match a request, ordered by the names of their policies and then by their own. `name`
    /// is the name of the object, if it is known.
    pub fn bound(&self, registry: &Registry, request: &WriteRequest, name: Option<&str>) -> Vec<BoundPolicy<Spec>> {
        let bindings = registry.cache.all(Spec::BINDING_KIND);
        if bindings.is_empty() || is_exempt(request.resource.kind()) {
            return Vec::new();
        }

        let policies = registry.cache.all(Spec::KIND);
        let bindings = self.bindings.of_all(&bindings, |json| Binding::read(json).ok());
        let mut all = Vec::new();
        for policy in self.policies.of_all(&policies, Spec::read) {
            let Some(resource) = wanted_resource(&policy.requests, request, name) else { continue };
            for binding in bindings.iter().filter(|binding| binding.spec.policy_name == policy.name) {
                if wanted_resource(&binding.requests, request, name).is_some() {
                    let policy = Arc::clone(&policy);
                    let binding = Arc::clone(binding);
                    all.push(BoundPolicy { policy, binding, resource: resource.clone() });
                }
            }
        }

        all
    }
}

/// A policy and one of its bindings, whose rules both match a request.
pub(super) struct BoundPolicy<Spec = ValidatingAdmissionPolicySpec> {
    pub policy: Arc<Policy<Spec>>,
    pub binding: Arc<Binding>,
    /// The version in which the policy wants the object.
    pub resource: ApiResource,
}

impl<Spec> BoundPolicy<Spec> {
    /// Whether the selectors of both match. See `RequestFilter::selects`.
    pub fn selects(&self, namespace: Option<&Labels>, states: &[&Labels]) -> bool {
        [&self.policy.requests, &self.binding.requests].iter().all(|filter| filter.selects(namespace, states))
    }
}

/// Everything that the expressions of one binding read, except for the namespace.
struct Evaluation {
    bound: BoundPolicy,
    request: Arc<Json>,
    /// The policy runs once for each element.
    params: Result<Vec<Json>, String>,
}

impl Extensions {
    /// Runs the validating policies that match a request.
    pub(crate) async fn check_policies(
        &self,
        request: &WriteRequest<'_>,
        payload: Payload<'_>,
    ) -> Result<(), ApiError> {
        let mut budget = PolicyBudget::default();
        for request in request.requests_for_admission() {
            self.run_policies(&request, payload, &mut budget).await?;
        }
        Ok(())
    }

    async fn run_policies(
        &self,
        request: &WriteRequest<'_>,
        payload: Payload<'_>,
        budget: &mut PolicyBudget,
    ) -> Result<(), ApiError> {
        let object = payload.object();
        let meta = object.meta();
        let mut all = self.validating_policies.bound(&self.registry, request, Some(&meta.name));
        if all.is_empty() {
            return Ok(());
        }

        let labels = self.namespace_labels(object).await?;
        let states = payload.labels();
        all.retain(|bound| bound.selects(labels.as_ref(), &states));
        if all.is_empty() {
            return Ok(());
        }

        let mut evaluations: Vec<Evaluation> = Vec::new();
        for bound in all {
            let is_same_version =
                |earlier: &&Evaluation| earlier.bound.resource.api_version() == bound.resource.api_version();
            let request = match evaluations.iter().find(is_same_version) {
                Some(earlier) => Arc::clone(&earlier.request),
                None => Arc::new(self.admission_request(request, &bound.resource, payload).await?.request),
            };
            let params = self.params(&bound, &meta.namespace).await;
            evaluations.push(Evaluation { bound, request, params });
        }

        let namespace = self.namespace_object(&meta.namespace).await?;
        let authorize = self.authorizer(request.user);
        let before = std::mem::take(budget);
        let response =
            run_blocking(move || on_large_stack(|| evaluate(&evaluations, &namespace, &authorize, before))).await?;
        let (decision, after) = response.map_err(|message| ApiError::Refused { code: 500, message })?;
        *budget = after;
        apply_decision(decision, request, &meta.name)
    }

    /// The value of `namespaceObject`.
    pub(super) async fn namespace_object(&self, name: &str) -> Result<Json, ApiError> {
        if name.is_empty() {
            return Ok(Json::Null);
        }
        Ok(self.registry.get_by_key(Kind::Namespace, name).await?.to_json())
    }

    /// The resource that has a policy's parameters; `None` if the cluster lacks their kind.
    pub(super) fn resource_of_params(&self, wanted: &ParamKind) -> Option<ApiResource> {
        let is_wanted = |served: &CustomVersion| {
            served.definition.kind() == wanted.kind && served.version().api_version == wanted.api_version
        };
        match Kind::from_name(&wanted.kind).filter(|kind| kind.api_version() == wanted.api_version) {
            Some(kind) => Some(kind.into()),
            None => self.custom_versions().into_iter().find(is_wanted).map(ApiResource::Custom),
        }
    }

    /// The values of `params`. `namespace` is that of the request.
    pub(super) async fn params<Spec: PolicySpec>(
        &self,
        bound: &BoundPolicy<Spec>,
        namespace: &str,
    ) -> Result<Vec<Json>, String> {
        let (Some(wanted), Some(reference)) = (bound.policy.spec.kind_of_params(), &bound.binding.spec.param_ref)
        else {
            return Ok(vec![Json::Null]);
        };

        let Some(resource) = self.resource_of_params(wanted) else {
            let name = format!("{}, Kind={}", wanted.api_version, wanted.kind);
            return Err(format!(
                "failed to configure policy: failed to find resource referenced by paramKind: '{name}'"
            ));
        };

        let failed = |why: &str| format!("failed to configure binding: {why}");
        let namespace = match (resource.is_namespaced(), reference.namespace.as_str()) {
            (false, "") => "",
            (false, _) => {
                return Err(failed("paramRef.namespace must not be provided for a cluster-scoped `paramKind`"));
            }
            (true, "") if namespace.is_empty() => {
                let why = "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources";
                return Err(failed(why));
            }
            (true, "") => namespace,
            (true, named) => named,
        };
        let found = self.find_params(resource.kind(), resource.custom(), namespace, &bound.binding).await;
        let found = found.map_err(|error| failed(&error.to_string()))?;
        if found.is_empty() && reference.parameter_not_found_action == ParameterNotFoundAction::Deny {
            return Err(failed("no params found for policy binding with `Deny` parameterNotFoundAction"));
        }

        Ok(found.iter().map(Object::to_json).collect())
    }

    async fn find_params(
        &self,
        kind: Kind,
        served: Option<&CustomVersion>,
        namespace: &str,
        binding: &Binding,
    ) -> Result<Vec<Object>, ApiError> {
        let cache = &self.registry.cache;
        let collection = served.map(CustomVersion::key_prefix).unwrap_or_default();
        let name = &binding.spec.param_ref().name;
        let entries = match (binding.param_selector.clone(), served) {
            (Some(labels), _) => {
                cache.list(kind, &Filter { collection, labels, ..Filter::parse(kind, namespace, "", "")? }).0
            }
            (None, Some(_)) => Vec::from_iter(cache.get(kind, &keys::custom_key(&collection, namespace, name)?)),
            (None, None) => Vec::from_iter(cache.get(kind, &keys::object_key(kind, namespace, name)?)),
        };
        let mut objects: Vec<Object> = entries.iter().map(|entry| Object::clone(&entry.object)).collect();
        if let Some(served) = served {
            self.convert(served, &mut objects).await?;
        }

        Ok(objects)
    }

    /// Performs the checks of the CEL variable `authorizer`.
    pub(super) fn authorizer(&self, caller: &User) -> impl Fn(&AccessRequest) -> Decision + Send + Sync + use<> {
        let access = Arc::clone(&self.access);
        let caller = caller.clone();
        move |question| {
            let account = question.service_account.as_deref().map(service_account);
            let user = account.as_ref().unwrap_or(&caller);
            let AccessRequest { verb, group, resource, subresource, namespace, name, .. } = question;
            let decision = match &question.path {
                Some(path) => access.roles.policy().authorize_path(&rbac::PathRequest { user, verb, path }),
                None => access.authorize(&rbac::Request { user, verb, group, resource, subresource, namespace, name }),
            };
            match decision {
                rbac::Decision::Allowed => Decision { allowed: true, reason: String::new() },
                rbac::Decision::Denied { reason } => Decision { allowed: false, reason },
            }
        }
    }
}

/// The service account with the user name `system:serviceaccount:NAMESPACE:NAME`.
fn service_account(name: &str) -> User {
    let namespace = name.split(':').nth(2).unwrap_or_default();
    let groups = vec![user::SERVICE_ACCOUNTS.to_owned(), format!("{}:{namespace}", user::SERVICE_ACCOUNTS)];
    User { name: name.to_owned(), groups, ..User::default() }
}

fn evaluate(
    evaluations: &[Evaluation],
    namespace: &Json,
    authorize: &dyn Fn(&AccessRequest) -> Decision,
    mut budget: PolicyBudget,
) -> (AdmissionDecision, PolicyBudget) {
    let mut decision = AdmissionDecision::default();
    for Evaluation { bound: BoundPolicy { policy, binding, .. }, request, params } in evaluations {
        let input = Input { request, namespace, authorize };
        if let Err(why) = params {
            decision.fail(policy, binding, why);
        }

        for params in params.iter().flatten() {
            if let Err(why) = budget.check("validating") {
                if !std::mem::replace(&mut budget.has_stopped_a_policy, true) {
                    let policy = &policy.name;
                    let binding = &binding.name;
                    tracing::warn!(policy, binding, why, "a validating policy and those after it cannot run");
                }
                decision.skip(policy, binding, why);
                break;
            }

            let ((), time) = timed(|| decision.evaluate(policy, binding, params, &input));
            budget.count_run(time);
        }
    }

    (decision, budget)
}

/// Passes the warnings to the client and the annotations to the audit log, and turns a denial into the error.
fn apply_decision(decision: AdmissionDecision, request: &WriteRequest, name: &str) -> Result<(), ApiError> {
    let AdmissionDecision { denial, warnings, audited, mut annotations } = decision;
    if !audited.is_empty() {
        annotations.push((AUDIT_KEY.to_owned(), Json::Array(audited).to_string()));
    }
    notes::add(|notes| notes.warnings.extend(warnings));
    notes::audit(|details| details.annotations.extend(annotations));
    let Some(Denial { code, reason, message }) = denial else { return Ok(()) };
    Err(forbidden(request, name, code, &reason, &message))
}
