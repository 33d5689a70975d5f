//! The objects of `rbac.authorization.k8s.io/v1`, in the JSON form of Kubernetes.
//!
//! A field that Kubernetes does not have is an error. A misspelt `resourceNames`, for example, would otherwise grant
//! access to all objects instead of one.

use minipod_proto::v1::{LabelSelector, ObjectMeta};
use serde::{Deserialize, Deserializer, Serialize, de::Error};

/// The API group of roles and bindings, and of users and groups as subjects.
pub const GROUP: &str = "rbac.authorization.k8s.io";
/// The `apiVersion` of roles and bindings.
pub const API_VERSION: &str = "rbac.authorization.k8s.io/v1";
/// Stands for all verbs, all API groups, all resources or all paths.
pub const ALL: &str = "*";

/// Allows verbs on resources or on non-resource URLs. Rules are purely additive: there are no deny rules.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct PolicyRule {
    /// For example `get`, or `*` for all.
    #[serde(deserialize_with = "list")]
    pub verbs: Vec<String>,
    /// The API groups of the resources. The core group has the name `""`. `*` stands for all.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub api_groups: Vec<String>,
    /// `pods`, `pods/log`, `*/status` for this subresource of all resources, or `*` for all resources and subresources.
    /// There is no `pods/*`: Kubernetes accepts that string, but it matches nothing.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// If not empty, the rule applies only to objects with these names, and does not match requests without a name.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub resource_names: Vec<String>,
    /// Paths such as `/metrics`, or `/healthz/*` for all paths with this prefix. Only cluster roles can have paths.
    #[serde(rename = "nonResourceURLs", deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub non_resource_urls: Vec<String>,
}

/// Rules for one namespace.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Role {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    #[serde(deserialize_with = "metadata")]
    pub metadata: ObjectMeta,
    #[serde(deserialize_with = "list")]
    pub rules: Vec<PolicyRule>,
}

/// Rules for all namespaces, for cluster-scoped objects, and for non-resource URLs.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct ClusterRole {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    #[serde(deserialize_with = "metadata")]
    pub metadata: ObjectMeta,
    /// If the role has an aggregation rule, these rules are computed: see [`aggregate`](super::aggregate()).
    #[serde(deserialize_with = "list")]
    pub rules: Vec<PolicyRule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aggregation_rule: Option<AggregationRule>,
}

/// Selects the other cluster roles from which a cluster role collects its rules.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct AggregationRule {
    /// A role is selected if at least one of these selectors matches its labels.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub cluster_role_selectors: Vec<LabelSelector>,
}

/// Gives its subjects the rules of a Role or a ClusterRole in one namespace.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct RoleBinding {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    #[serde(deserialize_with = "metadata")]
    pub metadata: ObjectMeta,
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub subjects: Vec<Subject>,
    pub role_ref: RoleRef,
}

/// Gives its subjects the rules of a ClusterRole everywhere.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct ClusterRoleBinding {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    #[serde(deserialize_with = "metadata")]
    pub metadata: ObjectMeta,
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub subjects: Vec<Subject>,
    pub role_ref: RoleRef,
}

/// The role that a binding refers to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RoleRef {
    /// [`GROUP`], which is also the default.
    pub api_group: String,
    /// `Role` or `ClusterRole`.
    pub kind: String,
    /// The name of the role.
    pub name: String,
}

/// A user, a group or a service account.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Subject {
    /// `User`, `Group` or `ServiceAccount`.
    pub kind: String,
    /// Users and groups: [`GROUP`], which is also the default. Service accounts: empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_group: String,
    /// The name of the user, the group or the service account.
    pub name: String,
    /// The namespace of a service account. The default is the namespace of the binding.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
}

/// The cluster roles and their bindings.
#[derive(Debug, Clone, PartialEq, Default)]
#[allow(missing_docs)]
pub struct ClusterObjects {
    pub roles: Vec<ClusterRole>,
    pub bindings: Vec<ClusterRoleBinding>,
}

/// All roles and bindings of a cluster.
#[derive(Debug, Clone, PartialEq, Default)]
#[allow(missing_docs)]
pub struct Objects {
    pub cluster: ClusterObjects,
    pub roles: Vec<Role>,
    pub bindings: Vec<RoleBinding>,
}

impl Role {
    /// A role with these rules.
    #[must_use]
    pub fn new(namespace: &str, name: &str, rules: Vec<PolicyRule>) -> Role {
        Role { api_version: API_VERSION.to_owned(), kind: "Role".to_owned(), metadata: meta(namespace, name), rules }
    }
}

impl ClusterRole {
    /// A cluster role with these rules.
    #[must_use]
    pub fn new(name: &str, rules: Vec<PolicyRule>) -> ClusterRole {
        ClusterRole {
            api_version: API_VERSION.to_owned(),
            kind: "ClusterRole".to_owned(),
            metadata: meta("", name),
            rules,
            aggregation_rule: None,
        }
    }
}

impl RoleBinding {
    /// A binding in this namespace.
    #[must_use]
    pub fn new(namespace: &str, name: &str, role_ref: RoleRef, subjects: Vec<Subject>) -> RoleBinding {
        RoleBinding {
            api_version: API_VERSION.to_owned(),
            kind: "RoleBinding".to_owned(),
            metadata: meta(namespace, name),
            subjects,
            role_ref,
        }
    }

    /// Fills in the default `apiGroup` of the role reference and of users and groups, as Kubernetes does.
    pub fn set_defaults(&mut self) {
        set_defaults(&mut self.role_ref, &mut self.subjects);
    }
}

impl ClusterRoleBinding {
    /// A binding to the cluster role `role`.
    #[must_use]
    pub fn new(name: &str, role: &str, subjects: Vec<Subject>) -> ClusterRoleBinding {
        ClusterRoleBinding {
            api_version: API_VERSION.to_owned(),
            kind: "ClusterRoleBinding".to_owned(),
            metadata: meta("", name),
            subjects,
            role_ref: RoleRef::cluster_role(role),
        }
    }

    /// Fills in the default `apiGroup` of the role reference and of users and groups, as Kubernetes does.
    pub fn set_defaults(&mut self) {
        set_defaults(&mut self.role_ref, &mut self.subjects);
    }
}

impl RoleRef {
    /// A Role in the namespace of the binding.
    #[must_use]
    pub fn role(name: &str) -> RoleRef {
        RoleRef { api_group: GROUP.to_owned(), kind: "Role".to_owned(), name: name.to_owned() }
    }

    /// A ClusterRole.
    #[must_use]
    pub fn cluster_role(name: &str) -> RoleRef {
        RoleRef { kind: "ClusterRole".to_owned(), ..RoleRef::role(name) }
    }
}

impl Subject {
    /// The user with this name.
    #[must_use]
    pub fn user(name: &str) -> Subject {
        Subject { kind: "User".to_owned(), api_group: GROUP.to_owned(), name: name.to_owned(), ..Subject::default() }
    }

    /// All users in this group.
    #[must_use]
    pub fn group(name: &str) -> Subject {
        Subject { kind: "Group".to_owned(), ..Subject::user(name) }
    }

    /// A service account. An empty `namespace` stands for the namespace of the binding.
    #[must_use]
    pub fn service_account(namespace: &str, name: &str) -> Subject {
        Subject {
            kind: "ServiceAccount".to_owned(),
            api_group: String::new(),
            name: name.to_owned(),
            namespace: namespace.to_owned(),
        }
    }
}

fn meta(namespace: &str, name: &str) -> ObjectMeta {
    ObjectMeta { namespace: namespace.to_owned(), name: name.to_owned(), ..ObjectMeta::default() }
}

fn set_defaults(role_ref: &mut RoleRef, subjects: &mut [Subject]) {
    let users = subjects.iter_mut().filter(|subject| matches!(subject.kind.as_str(), "User" | "Group"));
    for group in users.map(|subject| &mut subject.api_group).chain([&mut role_ref.api_group]) {
        if group.is_empty() {
            GROUP.clone_into(group);
        }
    }
}

/// Deserializes a list, treating null as empty, because Kubernetes prints an empty list as null.
fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Reads metadata. Drops the fields that Kubernetes' API servers add for themselves.
fn metadata<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ObjectMeta, D::Error> {
    let mut value = serde_json::Value::deserialize(deserializer)?;
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|name, _| !matches!(name.as_str(), "managedFields" | "selfLink"));
    }
    let meta: Option<ObjectMeta> = serde_json::from_value(value).map_err(D::Error::custom)?;
    Ok(meta.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_is_that_of_kubernetes() {
        let role = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "a:b"},
            "rules": [
                {"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "resourceNames": ["a"]},
                {"verbs": ["get"], "nonResourceURLs": ["/metrics"]},
            ],
            "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"a": "b"}}]},
        });
        let read: ClusterRole = serde_json::from_value(role.clone()).unwrap();
        assert_eq!((read.rules[0].resource_names[0].as_str(), read.rules[1].verbs[0].as_str()), ("a", "get"));
        assert_eq!(serde_json::to_value(&read).unwrap(), role);

        let binding = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
            "metadata": {"name": "a", "namespace": "web"},
            "subjects": [
                {"kind": "User", "apiGroup": "rbac.authorization.k8s.io", "name": "eve"},
                {"kind": "ServiceAccount", "name": "builder", "namespace": "ci"},
            ],
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "r"},
        });
        let read: RoleBinding = serde_json::from_value(binding.clone()).unwrap();
        let subjects = vec![Subject::user("eve"), Subject::service_account("ci", "builder")];
        assert_eq!(read, RoleBinding::new("web", "a", RoleRef::role("r"), subjects));
        assert_eq!(serde_json::to_value(&read).unwrap(), binding);
    }

    #[test]
    fn null_is_an_empty_list_and_unknown_fields_are_errors() {
        let read = |value| serde_json::from_value::<Role>(value).map_err(|error| error.to_string());
        let served = json!({"metadata": {"name": "a", "creationTimestamp": null, "managedFields": []}, "rules": null});
        let expected = Role { metadata: meta("", "a"), ..Role::default() };
        assert_eq!(read(served), Ok(expected));
        let error = read(json!({"rules": [{"verbs": ["get"], "resourceName": ["a"]}]})).unwrap_err();
        assert!(error.contains("resourceName") && error.contains("resourceNames"), "{error}");
    }

    #[test]
    fn defaults_are_the_api_groups() {
        let bare = |kind: &str| Subject { kind: kind.into(), name: "a".into(), ..Subject::default() };
        let role_ref = RoleRef { api_group: String::new(), ..RoleRef::cluster_role("r") };
        let mut binding =
            RoleBinding::new("web", "b", role_ref, vec![bare("User"), bare("Group"), bare("ServiceAccount")]);
        binding.set_defaults();
        let subjects = vec![Subject::user("a"), Subject::group("a"), Subject::service_account("", "a")];
        assert_eq!(binding, RoleBinding::new("web", "b", RoleRef::cluster_role("r"), subjects));
    }
}
