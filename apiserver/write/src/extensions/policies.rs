//! Finds the ValidatingAdmissionPolicies of a request and their parameters, and carries out their verdict. The crate
//! minipod-apiserver-policies makes the decisions.

use std::sync::Arc;

use minipod_api_types::{ParameterNotFoundAction, dormant};
use minipod_apiserver_cache::Filter;
use minipod_apiserver_cel::{AccessRequest, Decision, on_large_stack};
use minipod_apiserver_http::notes;
use minipod_apiserver_policies::{AUDIT_KEY, Binding, Denial, Input, Policy, Verdict};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_identity::{User, rbac, user};
use minipod_proto::{Kind, v1::Object};
use serde_json::Value as Json;

use super::{Extensions, Payload, is_exempt, review::forbidden, run_blocking, webhook_rules::wanted_resource};
use crate::{
    request::WriteRequest,
    resource::{ApiResource, CustomVersion},
};

/// A policy and one of its bindings, whose rules both match a request.
pub(super) struct BoundPolicy {
    policy: Arc<Policy>,
    binding: Arc<Binding>,
    /// The version in which the policy wants the object.
    resource: ApiResource,
}

/// Everything that the expressions of one binding read, but for the namespace.
struct Evaluation {
    bound: BoundPolicy,
    request: Arc<Json>,
    /// The policy runs once for each element.
    params: Result<Vec<Json>, String>,
}

impl Extensions {
    /// Runs the policies that match a request.
    pub(crate) async fn check_policies(
        &self,
        request: &WriteRequest<'_>,
        payload: Payload<'_>,
    ) -> Result<(), ApiError> {
        for request in request.as_reviewed() {
            self.run_policies(&request, payload).await?;
        }
        Ok(())
    }

    async fn run_policies(&self, request: &WriteRequest<'_>, payload: Payload<'_>) -> Result<(), ApiError> {
        let object = payload.object();
        let meta = object.meta();
        let mut all = self.bound_policies(request, Some(&meta.name));
        if all.is_empty() {
            return Ok(());
        }
        let labels = self.namespace_labels(object).await?;
        let states = payload.labels();
        all.retain(|BoundPolicy { policy, binding, .. }| {
            [&policy.requests, &binding.requests].iter().all(|filter| filter.selects(labels.as_ref(), &states))
        });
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
        let namespace = match meta.namespace.as_str() {
            "" => Json::Null,
            name => self.registry.get_by_key(Kind::Namespace, name).await?.to_json(),
        };
        let authorize = self.authorizer(request.user);
        let verdict = run_blocking(move || on_large_stack(|| evaluate(&evaluations, &namespace, &authorize))).await?;
        let verdict = verdict.map_err(|message| ApiError::Refused { code: 500, message })?;
        carry_out(verdict, request, &meta.name)
    }

    /// The bindings whose rules match a request, with their policies. `name` is the name of the object, if it is known.
    pub(super) fn bound_policies(&self, request: &WriteRequest, name: Option<&str>) -> Vec<BoundPolicy> {
        let cache = &self.registry.cache;
        let mut bindings = cache.all(Kind::ValidatingAdmissionPolicyBinding);
        if bindings.is_empty() || is_exempt(request.resource.kind()) {
            return Vec::new();
        }
        let mut policies = cache.all(Kind::ValidatingAdmissionPolicy);
        for entries in [&mut bindings, &mut policies] {
            entries.retain(|entry| dormant::is_enforced(entry.object.meta()));
        }
        let bindings = self.bindings.of_all(&bindings, |json| Binding::read(json).ok());
        let mut all = Vec::new();
        for policy in self.policies.of_all(&policies, |json| Policy::read(json).ok()) {
            let Some(resource) = wanted_resource(&policy.requests, request, name) else { continue };
            for binding in bindings.iter().filter(|binding| binding.spec.policy_name == policy.name) {
                if wanted_resource(&binding.requests, request, name).is_some() {
                    let (policy, binding) = (Arc::clone(&policy), Arc::clone(binding));
                    all.push(BoundPolicy { policy, binding, resource: resource.clone() });
                }
            }
        }
        all
    }

    /// The values of `params`. `namespace` is that of the request.
    async fn params(&self, bound: &BoundPolicy, namespace: &str) -> Result<Vec<Json>, String> {
        let (Some(wanted), Some(reference)) = (&bound.policy.spec.param_kind, &bound.binding.spec.param_ref) else {
            return Ok(vec![Json::Null]);
        };
        let built_in = Kind::from_name(&wanted.kind).filter(|kind| kind.api_version() == wanted.api_version);
        let is_wanted = |served: &CustomVersion| {
            served.definition.kind() == wanted.kind && served.version().api_version == wanted.api_version
        };
        let served = if built_in.is_some() { None } else { self.custom_versions().into_iter().find(is_wanted) };
        let Some(kind) = built_in.or(served.as_ref().map(|_| Kind::Custom)) else {
            let name = format!("{}, Kind={}", wanted.api_version, wanted.kind);
            return Err(format!(
                "failed to configure policy: failed to find resource referenced by paramKind: '{name}'"
            ));
        };
        let failed = |why: &str| format!("failed to configure binding: {why}");
        let is_namespaced = served.as_ref().map_or(kind.namespaced(), |served| served.definition.is_namespaced);
        let namespace = match (is_namespaced, reference.namespace.as_str()) {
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
        let found = self.find_params(kind, served.as_ref(), namespace, &bound.binding).await;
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

    /// Answers the questions that an expression asks with `authorizer`.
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

fn evaluate(evaluations: &[Evaluation], namespace: &Json, authorize: &dyn Fn(&AccessRequest) -> Decision) -> Verdict {
    let mut verdict = Verdict::default();
    for Evaluation { bound: BoundPolicy { policy, binding, .. }, request, params } in evaluations {
        let input = Input { request, namespace, authorize };
        match params {
            Ok(all) => all.iter().for_each(|params| verdict.evaluate(policy, binding, params, &input)),
            Err(why) => verdict.fail(policy, binding, why),
        }
    }
    verdict
}

/// Passes the warnings to the client and the annotations to the audit log, and turns a denial into the error.
fn carry_out(verdict: Verdict, request: &WriteRequest, name: &str) -> Result<(), ApiError> {
    let Verdict { denial, warnings, audited, mut annotations } = verdict;
    if !audited.is_empty() {
        annotations.push((AUDIT_KEY.to_owned(), Json::Array(audited).to_string()));
    }
    notes::add(|notes| notes.warnings.extend(warnings));
    notes::audit(|facts| facts.annotations.extend(annotations));
    let Some(Denial { code, reason, message }) = denial else { return Ok(()) };
    Err(forbidden(request, name, code, &reason, &message))
}
