//! Part of `minictl check`: finds admission policies that reject every matching write because their parameters are
//! missing.

use std::collections::HashMap;

use minipod_api_types::{
    FailurePolicy, MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, ParamKind, ParamRef,
    ParameterNotFoundAction, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
};
use minipod_client::{Client, HttpRequest, Operation};
use minipod_kube_schema::openapi::prefix;
use minipod_proto::Kind;
use minipod_proto::selector::LabelSelector;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::cluster_state::ClusterState;
use crate::resources::HttpResource;

/// The policy kinds, each paired with its binding kind.
const POLICY_KINDS: [(Kind, Kind); 2] = [
    (Kind::MutatingAdmissionPolicy, Kind::MutatingAdmissionPolicyBinding),
    (Kind::ValidatingAdmissionPolicy, Kind::ValidatingAdmissionPolicyBinding),
];

/// Kubernetes' APIResourceList: the resources of one API version.
#[derive(Deserialize)]
struct ResourceList {
    /// An aggregated API server may encode an empty list as `null`.
    resources: Option<Vec<ServedResource>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ServedResource {
    /// The plural, or `PLURAL/SUBRESOURCE`.
    name: String,
    kind: String,
    namespaced: bool,
}

/// A list of objects of any kind.
#[derive(Deserialize)]
struct ParamList {
    items: Option<Vec<IgnoredAny>>,
}

/// A binding with parameters whose policy fails closed.
#[derive(Debug)]
pub struct ParamRequirement {
    policy_kind: Kind,
    policy: String,
    binding: String,
    kind: ParamKind,
    reference: ParamRef,
}

/// The reason why a binding gets no parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingParams {
    /// The cluster does not serve their kind.
    Kind,
    /// The binding specifies a namespace, but the kind is cluster-scoped.
    Scope,
    /// No object matches, and the binding denies in that case.
    Object,
}

/// Whether all policies and bindings have been listed successfully.
pub fn has_policies(cluster_state: &ClusterState) -> bool {
    let is_listed = |kind: Kind| matches!(cluster_state.objects.get(&kind), Some(Ok(_)));
    POLICY_KINDS.into_iter().all(|(policy_kind, binding_kind)| is_listed(policy_kind) && is_listed(binding_kind))
}

/// The bindings that depend on parameters.
pub fn requirements(cluster_state: &ClusterState) -> Vec<ParamRequirement> {
    let mut all = Vec::new();
    for (policy_kind, binding_kind) in POLICY_KINDS {
        let is_mutating = policy_kind == Kind::MutatingAdmissionPolicy;
        let mut kinds: HashMap<&str, ParamKind> = HashMap::new();
        for object in cluster_state.objects_of(policy_kind) {
            let (on_failure, kind) = if is_mutating {
                let spec = MutatingAdmissionPolicy::of(object).spec;
                (spec.failure_policy, spec.param_kind)
            } else {
                let spec = ValidatingAdmissionPolicy::of(object).spec;
                (spec.failure_policy, spec.param_kind)
            };
            if let Some(kind) = kind.filter(|_| on_failure != FailurePolicy::Ignore) {
                kinds.insert(&object.meta().name, kind);
            }
        }

        for object in cluster_state.objects_of(binding_kind) {
            let (policy, reference) = if is_mutating {
                let spec = MutatingAdmissionPolicyBinding::of(object).spec;
                (spec.policy_name, spec.param_ref)
            } else {
                let spec = ValidatingAdmissionPolicyBinding::of(object).spec;
                (spec.policy_name, spec.param_ref)
            };
            if let (Some(kind), Some(reference)) = (kinds.get(policy.as_str()).cloned(), reference) {
                all.push(ParamRequirement {
                    policy_kind,
                    policy,
                    binding: object.meta().name.clone(),
                    kind,
                    reference,
                });
            }
        }
    }

    all
}

/// Looks up each binding's parameters. A failed request does not count as missing parameters.
pub async fn missing(client: &Client, needs: Vec<ParamRequirement>) -> Vec<(ParamRequirement, MissingParams)> {
    let mut all = Vec::new();
    for need in needs {
        if let Some(lack) = find_missing(client, &need).await {
            all.push((need, lack));
        }
    }
    all
}

async fn find_missing(client: &Client, need: &ParamRequirement) -> Option<MissingParams> {
    let request = HttpRequest::get(prefix(&need.kind.api_version));
    let served = match client.http(Operation::new("list", "the kinds"), &request).await {
        Ok(served) => serde_json::from_value::<ResourceList>(served).ok()?,
        Err(error) => return error.is_not_found().then_some(MissingParams::Kind),
    };
    let request = match need.path_of_params(&served) {
        Ok(path) => HttpRequest::get(path?),
        Err(lack) => return Some(lack),
    };
    let list = client.http(Operation::new("list", "the parameters of a policy"), &request).await.ok()?;
    let list: ParamList = serde_json::from_value(list).ok()?;
    list.items.unwrap_or_default().is_empty().then_some(MissingParams::Object)
}

impl ParamRequirement {
    /// The URL path of the list that must not be empty; `None` if the binding also works without parameters. `served`
    /// contains the resources in the parameters' API version. If the binding has no namespace, the list spans all
    /// namespaces.
    fn path_of_params(&self, served: &ResourceList) -> Result<Option<String>, MissingParams> {
        let ParamRequirement { kind, reference, .. } = self;
        let is_wanted = |resource: &&ServedResource| resource.kind == kind.kind && !resource.name.contains('/');
        let found = served.resources.iter().flatten().find(is_wanted).ok_or(MissingParams::Kind)?;
        let resource = HttpResource {
            api_version: kind.api_version.clone(),
            plural: found.name.clone(),
            is_namespaced: found.namespaced,
            ..HttpResource::default()
        };
        if !resource.is_namespaced && !reference.namespace.is_empty() {
            return Err(MissingParams::Scope);
        }
        if reference.parameter_not_found_action != ParameterNotFoundAction::Deny {
            return Ok(None);
        }

        let (parameter, value) = match reference.selector.as_ref().map(LabelSelector::from_message) {
            Some(Ok(selector)) => ("labelSelector", selector.to_string()),
            Some(Err(_)) => return Ok(None),
            None => ("fieldSelector", format!("metadata.name={}", reference.name)),
        };
        Ok(Some(resource.path(&reference.namespace, "", &[(parameter, value.as_str())])))
    }

    /// The warning message for the report.
    pub fn warning(&self, lack: MissingParams) -> String {
        let ParamRequirement { policy_kind, policy, binding, kind: ParamKind { api_version, kind, .. }, reference } =
            self;
        let advice = match lack {
            MissingParams::Kind => {
                format!("the cluster has no kind {kind} in {api_version}: correct paramKind, or add the kind")
            }
            MissingParams::Scope => format!("a {kind} has no namespace: remove paramRef.namespace"),
            MissingParams::Object if reference.selector.is_some() => format!("paramRef selects no {kind}: create one"),
            MissingParams::Object => {
                let name = format!("{}/{}", reference.namespace, reference.name);
                format!("its parameter, the {kind} {}, is missing: create it", name.trim_start_matches('/'))
            }
        };
        format!(
            "{policy_kind} {policy} with the binding {binding} refuses each write that it matches, because {advice}, \
             or delete the binding"
        )
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;
    use minipod_proto::v1::Object;
    use serde_json::json;

    use super::*;

    fn needs_of(policy_kind: Kind, on_failure: &str, reference: &str) -> Vec<ParamRequirement> {
        let binding_kind = Kind::from_name(&format!("{policy_kind}Binding")).expect("a kind");
        let mut cluster_state = ClusterState::default();
        for (kind, spec) in [
            (policy_kind, format!("failurePolicy: {on_failure}, paramKind: {{apiVersion: v1, kind: ConfigMap}}")),
            (binding_kind, format!("policyName: a, paramRef: {{{reference}}}")),
        ] {
            let json = manifest::parse_value(&format!("{{kind: {kind}, metadata: {{name: a}}, spec: {{{spec}}}}}"));
            let object = Object::from_json(kind, json.expect("YAML")).expect("an object");
            cluster_state.objects.insert(kind, Ok(vec![object]));
        }

        requirements(&cluster_state)
    }

    #[test]
    fn only_a_policy_that_can_refuse_needs_its_parameters() {
        for (kind, on_failure, count) in [
            (Kind::MutatingAdmissionPolicy, "Fail", 1),
            (Kind::MutatingAdmissionPolicy, "Ignore", 0),
            (Kind::ValidatingAdmissionPolicy, "Fail", 1),
            (Kind::ValidatingAdmissionPolicy, "Ignore", 0),
        ] {
            assert_eq!(needs_of(kind, on_failure, "name: p").len(), count, "{kind} {on_failure}");
        }
    }

    #[test]
    fn the_binding_says_where_the_parameters_must_be() {
        let named = "name: p, namespace: web, parameterNotFoundAction: Deny";
        let allowing = named.replace("Deny", "Allow");
        let selecting = "selector: {matchLabels: {a: b}}, parameterNotFoundAction: Deny";
        for (reference, served_kind, is_namespaced, want) in [
            (named, "ConfigMap", true, "/api/v1/namespaces/web/configmaps/?fieldSelector=metadata.name%3Dp"),
            (selecting, "ConfigMap", true, "/api/v1/configmaps/?labelSelector=a"),
            (allowing.as_str(), "ConfigMap", true, "nowhere"),
            (allowing.as_str(), "Other", true, "the cluster has no kind ConfigMap in v1"),
            (named, "ConfigMap", false, "remove paramRef.namespace"),
        ] {
            let need = needs_of(Kind::MutatingAdmissionPolicy, "Fail", reference).remove(0);
            let served =
                json!({"resources": [{"name": "configmaps", "kind": served_kind, "namespaced": is_namespaced}]});
            let served: ResourceList = serde_json::from_value(served).expect("a list of resources");
            let found = match need.path_of_params(&served) {
                Ok(path) => path.unwrap_or_else(|| "nowhere".to_owned()),
                Err(lack) => need.warning(lack),
            };
            assert!(found.contains(want), "{reference}: {found}");
        }
    }
}
