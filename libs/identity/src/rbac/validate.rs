//! Validates roles and bindings as Kubernetes does. Reports all errors (`Problem`s) at once, each with the field, the
//! value and what would be valid. `minipod_proto::validate` checks the metadata and field types.
//!
//! For an update of a binding, `old` is the stored binding: its `roleRef` must not change. An empty `apiGroup` in a
//! binding is valid, because it stands for the default.

use minipod_proto::{
    names::{dns_subdomain, path_segment},
    problem::Problem,
    selector::LabelSelector,
};

use super::types::{
    AggregationRule, ClusterRole, ClusterRoleBinding, GROUP, PolicyRule, Role, RoleBinding, RoleRef, Subject,
};

/// Validates a Role.
#[must_use]
pub fn role(role: &Role) -> Vec<Problem> {
    let mut problems = Vec::new();
    rules(&mut problems, &role.rules, true);
    problems
}

/// Validates a ClusterRole.
#[must_use]
pub fn cluster_role(role: &ClusterRole) -> Vec<Problem> {
    let mut problems = Vec::new();
    rules(&mut problems, &role.rules, false);
    if let Some(rule) = &role.aggregation_rule {
        aggregation(&mut problems, rule);
    }
    problems
}

/// Validates a RoleBinding.
#[must_use]
pub fn role_binding(old: Option<&RoleBinding>, new: &RoleBinding) -> Vec<Problem> {
    let mut problems = Vec::new();
    role_ref(&mut problems, old.map(|old| &old.role_ref), &new.role_ref, &["Role", "ClusterRole"]);
    subjects(&mut problems, &new.subjects, true);
    problems
}

/// Validates a ClusterRoleBinding.
#[must_use]
pub fn cluster_role_binding(old: Option<&ClusterRoleBinding>, new: &ClusterRoleBinding) -> Vec<Problem> {
    let mut problems = Vec::new();
    role_ref(&mut problems, old.map(|old| &old.role_ref), &new.role_ref, &["ClusterRole"]);
    subjects(&mut problems, &new.subjects, false);
    problems
}

/// Warns about parts of rules that Kubernetes accepts although they can never match a request.
#[must_use]
pub fn warnings(rules: &[PolicyRule]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (index, rule) in rules.iter().enumerate() {
        for (position, resource) in rule.resources.iter().enumerate() {
            if let Some(parent) = resource.strip_suffix("/*") {
                let wanted = format!("matches nothing, want each subresource by its name, such as {parent}/status");
                problems.push(Problem::found(format!("rules[{index}].resources[{position}]"), resource, wanted));
            }
        }

        // A load names its repositories in the request.
        let objects_alone =
            rule.resources.iter().all(|resource| !resource.contains(['/', '*']) && resource != "imagerepositories");
        if !rule.resource_names.is_empty() && objects_alone && rule.verbs.iter().any(|verb| verb == "create") {
            let wanted = "does not allow create, because a new object has no name in the request; want a rule without \
                          resourceNames for it";
            let names = rule.resource_names.join(",");
            problems.push(Problem::found(format!("rules[{index}].resourceNames"), names, wanted));
        }
    }

    problems
}

fn rules(problems: &mut Vec<Problem>, rules: &[PolicyRule], namespaced: bool) {
    for (index, rule) in rules.iter().enumerate() {
        let path = |field: &str| format!("rules[{index}].{field}");
        if rule.verbs.is_empty() {
            problems.push(Problem::required(path("verbs"), "want at least one, such as get, or * for all"));
        }

        if rule.non_resource_urls.is_empty() {
            if rule.api_groups.is_empty() {
                problems.push(Problem::required(
                    path("apiGroups"),
                    "want at least one, \"\" for pods and others of the core group",
                ));
            }

            if rule.resources.is_empty() {
                problems.push(Problem::required(path("resources"), "want at least one, such as pods, or * for all"));
            }
            continue;
        }

        let urls = rule.non_resource_urls.join(",");
        if namespaced {
            problems.push(Problem::invalid(
                path("nonResourceURLs"),
                &urls,
                "want none, only a ClusterRole can have them",
            ));
        }

        if !(rule.api_groups.is_empty() && rule.resources.is_empty() && rule.resource_names.is_empty()) {
            let wanted = "want a rule of their own, without apiGroups, resources and resourceNames";
            problems.push(Problem::invalid(path("nonResourceURLs"), &urls, wanted));
        }
    }
}

fn aggregation(problems: &mut Vec<Problem>, rule: &AggregationRule) {
    let path = "aggregationRule.clusterRoleSelectors";
    if rule.cluster_role_selectors.is_empty() {
        problems.push(Problem::required(path, "want at least one label selector"));
    }
    for (index, selector) in rule.cluster_role_selectors.iter().enumerate() {
        if let Err(error) = LabelSelector::from_message(selector) {
            problems.push(Problem::new(format!("{path}[{index}]"), error.to_string()));
        }
    }
}

fn role_ref(problems: &mut Vec<Problem>, old: Option<&RoleRef>, new: &RoleRef, kinds: &[&str]) {
    if !matches!(new.api_group.as_str(), "" | GROUP) {
        problems.push(Problem::not_supported("roleRef.apiGroup", &new.api_group, &[GROUP]));
    }
    if !kinds.contains(&new.kind.as_str()) {
        problems.push(Problem::not_supported("roleRef.kind", &new.kind, kinds));
    }

    if new.name.is_empty() {
        problems.push(Problem::required("roleRef.name", "want the name of a role"));
    } else if let Err(wanted) = path_segment(&new.name) {
        problems.push(Problem::invalid("roleRef.name", &new.name, wanted));
    }

    let words = |role: &RoleRef| format!("{} {}", role.kind, role.name);
    if let Some(old) = old
        && words(old) != words(new)
    {
        let wanted = format!("cannot change roleRef: keep {}, or delete the binding and create a new one", words(old));
        problems.push(Problem::invalid("roleRef", words(new), wanted));
    }
}

fn subjects(problems: &mut Vec<Problem>, subjects: &[Subject], namespaced: bool) {
    for (index, subject) in subjects.iter().enumerate() {
        let path = |field: &str| format!("subjects[{index}].{field}");
        let group = subject.api_group.as_str();
        if subject.name.is_empty() {
            problems.push(Problem::required(path("name"), "want the name of a user, a group or a service account"));
        }

        match subject.kind.as_str() {
            "ServiceAccount" => {
                if let Err(wanted) = dns_subdomain(&subject.name)
                    && !subject.name.is_empty()
                {
                    problems.push(Problem::invalid(path("name"), &subject.name, wanted));
                }

                if !group.is_empty() {
                    problems.push(Problem::not_supported(path("apiGroup"), group, &[""]));
                }
                if subject.namespace.is_empty() && !namespaced {
                    problems.push(Problem::required(path("namespace"), "want the namespace of the ServiceAccount"));
                }
            }
            "User" | "Group" => {
                if !matches!(group, "" | GROUP) {
                    problems.push(Problem::not_supported(path("apiGroup"), group, &[GROUP]));
                }
            }
            kind => problems.push(Problem::not_supported(path("kind"), kind, &["ServiceAccount", "User", "Group"])),
        }
    }
}

#[cfg(test)]
#[path = "validate_tests.rs"]
mod tests;
