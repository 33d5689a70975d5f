//! Decides whether a user may make a request, from a snapshot of all roles and bindings. A role is a list of rules that
//! allow requests. A binding gives a role to users and groups.

pub mod impersonation;

use std::{borrow::Cow, collections::HashMap};

use super::{
    aggregate, denial,
    types::{ALL, Objects, PolicyRule, RoleRef, Subject},
};
use crate::user::{MASTERS, SERVICE_ACCOUNT, User};

/// A resource request to authorize.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The caller.
    pub user: &'a User,
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete`, `deletecollection`, or a special one such as
    /// `bind`.
    pub verb: &'a str,
    /// The API group; empty for the core group.
    pub group: &'a str,
    /// The plural name of the kind, such as `pods`.
    pub resource: &'a str,
    /// For example `log`; empty for the object itself.
    pub subresource: &'a str,
    /// Empty for cluster-scoped objects, and for a request across all namespaces.
    pub namespace: &'a str,
    /// The name of the object. As in Kubernetes, it is empty when an object is created, because that request carries
    /// the name only in its body. For `list`, `watch` and `deletecollection` it is the name that the field selector
    /// `metadata.name=NAME` selects. Rules with `resourceNames` do not match an empty name.
    pub name: &'a str,
}

/// A non-resource request to authorize, such as one for `/metrics`.
#[derive(Debug, Clone, Copy)]
pub struct PathRequest<'a> {
    /// The caller.
    pub user: &'a User,
    /// The HTTP method in lower case, such as `get`.
    pub verb: &'a str,
    /// Begins with `/`.
    pub path: &'a str,
}

/// The result of authorizing a request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum Decision {
    /// The user may make the request.
    Allowed,
    /// No role of the user allows the request.
    Denied {
        /// Describes the caller, the action, and the default roles that would allow it.
        reason: String,
    },
}

/// A snapshot of all roles and bindings. It indexes the roles by user name and group, and the rules of a role by
/// resource. So the time for a decision hardly depends on the number of objects.
#[derive(Debug, Default)]
pub struct Policy {
    /// Sorted by namespace and name. Cluster roles have no namespace, so they come first.
    roles: Vec<IndexedRole>,
    /// Interns each resource name that occurs in a rule, so that the search within a role compares integers instead of
    /// strings.
    resources: HashMap<String, u32>,
    users: HashMap<String, Grants>,
    groups: HashMap<String, Grants>,
}

/// The roles of a user or a group, as indices into `Policy::roles`.
#[derive(Debug, Default)]
struct Grants {
    everywhere: Vec<usize>,
    by_namespace: HashMap<String, Vec<usize>>,
}

/// A role whose rules are indexed by resource.
#[derive(Debug)]
pub(super) struct IndexedRole {
    /// Empty for a cluster role.
    pub namespace: String,
    pub name: String,
    pub rules: Vec<PolicyRule>,
    /// Sorted pairs: a number from `Policy::resources`, and the index of a rule that lists this resource.
    by_resource: Vec<(u32, usize)>,
    /// The indices of the rules whose resources include `*` or `*/SUBRESOURCE`.
    wildcards: Vec<usize>,
}

impl<'a> Request<'a> {
    /// A request for a resource of the core group, in no namespace and without a name. Change the other fields with
    /// `Request { namespace, ..Request::new(…) }`.
    #[must_use]
    pub fn new(user: &'a User, verb: &'a str, resource: &'a str) -> Request<'a> {
        Request { user, verb, group: "", resource, subresource: "", namespace: "", name: "" }
    }

    /// The resource as in rules: `pods` or `pods/log`.
    pub(super) fn full_resource(&self) -> Cow<'a, str> {
        if self.subresource.is_empty() {
            Cow::Borrowed(self.resource)
        } else {
            Cow::Owned([self.resource, "/", self.subresource].concat())
        }
    }
}

impl Policy {
    /// Indexes these objects. As in Kubernetes, a binding to a role that does not exist grants nothing until the role
    /// exists.
    #[must_use]
    pub fn new(objects: &Objects) -> Policy {
        let mut policy = Policy::default();
        let mut aggregated = aggregate::aggregate(&objects.cluster.roles);
        for role in &objects.cluster.roles {
            let name = &role.metadata.name;
            let rules = aggregated.remove(name).unwrap_or_else(|| role.rules.clone());
            policy.add_role("", name, rules);
        }

        for role in objects.roles.iter().filter(|role| !role.metadata.namespace.is_empty()) {
            policy.add_role(&role.metadata.namespace, &role.metadata.name, role.rules.clone());
        }

        policy.roles.sort_unstable_by(|one, other| one.key().cmp(&other.key()));
        for binding in &objects.cluster.bindings {
            policy.bind("", &binding.role_ref, &binding.subjects);
        }
        for binding in objects.bindings.iter().filter(|binding| !binding.metadata.namespace.is_empty()) {
            policy.bind(&binding.metadata.namespace, &binding.role_ref, &binding.subjects);
        }

        policy
    }

    /// Authorizes a request. Use [`Policy::allows`] if you do not need the reason for a denial.
    pub fn authorize(&self, request: &Request) -> Decision {
        if self.allows(request) {
            Decision::Allowed
        } else {
            Decision::Denied { reason: denial::request(self, request) }
        }
    }

    /// Authorizes a non-resource request.
    pub fn authorize_path(&self, request: &PathRequest) -> Decision {
        if self.allows_path(request) {
            Decision::Allowed
        } else {
            Decision::Denied { reason: denial::path(self, request) }
        }
    }

    /// As [`Policy::authorize`], without a reason.
    #[must_use]
    pub fn allows(&self, request: &Request) -> bool {
        let resource = request.full_resource();
        let number = self.resource_number(&resource);
        request.user.is_in(MASTERS)
            || self.roles_of(request.user, request.namespace).any(|role| role.allows(request, &resource, number))
    }

    /// As [`Policy::authorize_path`], without a reason. Only ClusterRoleBindings apply.
    #[must_use]
    pub fn allows_path(&self, request: &PathRequest) -> bool {
        request.user.is_in(MASTERS)
            || self.roles_of(request.user, "").any(|role| role.allows_path(request.verb, request.path))
    }

    /// The rules that a user has in a namespace. An empty `namespace` means cluster scope, the only scope in which
    /// non-resource rules apply. Members of `system:masters` may do everything, whatever this returns.
    pub fn rules_of<'a>(&'a self, user: &'a User, namespace: &'a str) -> impl Iterator<Item = &'a PolicyRule> {
        self.roles_of(user, namespace).flat_map(|role| &role.rules)
    }

    fn roles_of<'a>(&'a self, user: &'a User, namespace: &'a str) -> impl Iterator<Item = &'a IndexedRole> {
        let groups = user.groups.iter().filter_map(|group| self.groups.get(group));
        let grants = self.users.get(&user.name).into_iter().chain(groups);
        let indices = grants.flat_map(move |grants| {
            grants.everywhere.iter().chain(grants.by_namespace.get(namespace).into_iter().flatten())
        });
        indices.filter_map(|index| self.roles.get(*index))
    }

    /// The role that a binding in this namespace refers to.
    pub(super) fn role(&self, namespace: &str, role_ref: &RoleRef) -> Option<&IndexedRole> {
        self.role_index(namespace, role_ref).and_then(|index| self.roles.get(index))
    }

    pub(super) fn resource_number(&self, resource: &str) -> Option<u32> {
        self.resources.get(resource).copied()
    }

    fn role_index(&self, namespace: &str, role_ref: &RoleRef) -> Option<usize> {
        let namespace = match role_ref.kind.as_str() {
            "ClusterRole" => "",
            "Role" if !namespace.is_empty() => namespace,
            _ => return None,
        };
        self.roles.binary_search_by(|role| role.key().cmp(&(namespace, role_ref.name.as_str()))).ok()
    }

    fn add_role(&mut self, namespace: &str, name: &str, rules: Vec<PolicyRule>) {
        let mut by_resource = Vec::new();
        let mut wildcards = Vec::new();
        for (index, rule) in rules.iter().enumerate() {
            for resource in &rule.resources {
                let number = self.resources.get(resource).copied().unwrap_or_else(|| {
                    let next = u32::try_from(self.resources.len()).unwrap_or(u32::MAX);
                    self.resources.insert(resource.clone(), next);
                    next
                });
                by_resource.push((number, index));
            }

            if rule.resources.iter().any(|resource| resource == ALL || resource.starts_with("*/")) {
                wildcards.push(index);
            }
        }

        by_resource.sort_unstable();
        by_resource.dedup();
        self.roles.push(IndexedRole {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            rules,
            by_resource,
            wildcards,
        });
    }

    /// Gives the subjects a role in one namespace, or everywhere if the namespace is empty.
    fn bind(&mut self, namespace: &str, role_ref: &RoleRef, subjects: &[Subject]) {
        let Some(index) = self.role_index(namespace, role_ref) else { return };
        for subject in subjects {
            let grants = match subject.kind.as_str() {
                "User" => self.users.entry(subject.name.clone()).or_default(),
                "Group" => self.groups.entry(subject.name.clone()).or_default(),
                "ServiceAccount" => {
                    let home = if subject.namespace.is_empty() { namespace } else { &subject.namespace };
                    if home.is_empty() {
                        continue;
                    }
                    self.users.entry(format!("{SERVICE_ACCOUNT}{home}:{}", subject.name)).or_default()
                }
                _ => continue,
            };
            let indices = if namespace.is_empty() {
                &mut grants.everywhere
            } else {
                grants.by_namespace.entry(namespace.to_owned()).or_default()
            };
            if let Err(free) = indices.binary_search(&index) {
                indices.insert(free, index);
            }
        }
    }
}

impl IndexedRole {
    fn key(&self) -> (&str, &str) {
        (&self.namespace, &self.name)
    }

    /// Whether a rule of this role allows the request. The caller computes `resource` and `number` once for all roles,
    /// with [`Request::full_resource`] and [`Policy::resource_number`].
    pub fn allows(&self, request: &Request, resource: &str, number: Option<u32>) -> bool {
        let start = number
            .map_or(self.by_resource.len(), |number| self.by_resource.partition_point(|(other, _)| *other < number));
        let by_resource = self.by_resource.iter().skip(start).take_while(|(other, _)| Some(*other) == number);
        let mut indices = by_resource.map(|(_, index)| index).chain(&self.wildcards);
        indices.any(|index| self.rules.get(*index).is_some_and(|rule| rule.allows(request, resource)))
    }

    pub fn allows_path(&self, verb: &str, path: &str) -> bool {
        self.rules.iter().any(|rule| rule.allows_path(verb, path))
    }
}

#[cfg(test)]
#[path = "policy_tests.rs"]
mod tests;
