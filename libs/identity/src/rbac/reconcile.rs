//! Compares a cluster's roles and bindings with the *default objects*, the built-in ones that every cluster should
//! have. The API server does this at startup, so that an upgrade adds the new version's rules.
//!
//! As in Kubernetes, the server only adds to default objects: rules, labels and subjects that an operator has added
//! stay. An object does not change if its annotation `rbac.authorization.kubernetes.io/autoupdate` is `false`. An
//! operator may also have changed a binding's roleRef, or given a role an aggregationRule. Kubernetes overwrites such
//! an object. minipod keeps it and logs a notice.

use std::collections::BTreeMap;

use minipod_proto::v1::ObjectMeta;

use super::{
    defaults::AUTOUPDATE,
    rule,
    types::{ClusterObjects, ClusterRole, ClusterRoleBinding, PolicyRule, Subject},
};

/// The writes that bring the default objects up to date.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Changes {
    /// Objects that do not exist.
    pub create: ClusterObjects,
    /// Existing objects, with the missing parts added. They keep their resourceVersion, so the update fails if the
    /// object has changed meanwhile.
    pub update: ClusterObjects,
    /// Log messages. Each identifies a default object that cannot be extended, and gives the reason.
    pub notices: Vec<String>,
}

/// Compares the cluster roles and bindings of a cluster with the defaults.
#[must_use]
pub fn reconcile(existing: &ClusterObjects, defaults: &ClusterObjects) -> Changes {
    let mut changes = Changes::default();
    let Changes { create, update, notices } = &mut changes;
    let known: BTreeMap<&str, _> = existing.roles.iter().map(|role| (role.metadata.name.as_str(), role)).collect();
    for default in &defaults.roles {
        match known.get(default.metadata.name.as_str()).map(|role| extended_role(role, default)) {
            None => create.roles.push(default.clone()),
            Some(Ok(changed)) => update.roles.extend(changed),
            Some(Err(notice)) => notices.push(notice),
        }
    }

    let known: BTreeMap<&str, _> = existing.bindings.iter().map(|one| (one.metadata.name.as_str(), one)).collect();
    for default in &defaults.bindings {
        match known.get(default.metadata.name.as_str()).map(|binding| extended_binding(binding, default)) {
            None => create.bindings.push(default.clone()),
            Some(Ok(changed)) => update.bindings.extend(changed),
            Some(Err(notice)) => notices.push(notice),
        }
    }

    changes
}

/// Returns a copy of `existing` plus the rules, selectors and metadata that only `default` has. `None` if nothing is
/// missing, or if the autoupdate annotation of `existing` is `false`.
///
/// # Errors
/// A notice for the log, when only one of the two roles has an aggregation rule. As an exception, an `existing` role
/// without any rules gets the aggregation rule of `default`.
pub fn extended_role(existing: &ClusterRole, default: &ClusterRole) -> Result<Option<ClusterRole>, String> {
    if is_autoupdate_disabled(&existing.metadata) {
        return Ok(None);
    }

    let mut role = existing.clone();
    extend_metadata(&mut role.metadata, &default.metadata);
    match (&mut role.aggregation_rule, &default.aggregation_rule) {
        (None, None) => {
            let own: Vec<&PolicyRule> = existing.rules.iter().collect();
            role.rules.extend(rule::missing(&own, &default.rules));
        }
        (Some(own), Some(default)) => {
            let mut lacking = default.cluster_role_selectors.clone();
            lacking.retain(|selector| !own.cluster_role_selectors.contains(selector));
            own.cluster_role_selectors.extend(lacking);
        }
        (own @ None, Some(default)) if existing.rules.is_empty() => *own = Some(default.clone()),
        (None, Some(_)) => return Err(notice(existing, "rules of its own instead of an aggregationRule")),
        (Some(_), None) => return Err(notice(existing, "an aggregationRule instead of rules of its own")),
    }

    Ok((role != *existing).then_some(role))
}

/// Returns a copy of `existing` plus the subjects and metadata that only `default` has. `None` if nothing is missing,
/// or if the autoupdate annotation of `existing` is `false`.
///
/// # Errors
/// A notice for the log, when the bindings refer to different roles.
pub fn extended_binding(
    existing: &ClusterRoleBinding,
    default: &ClusterRoleBinding,
) -> Result<Option<ClusterRoleBinding>, String> {
    if is_autoupdate_disabled(&existing.metadata) {
        return Ok(None);
    }

    let name = &existing.metadata.name;
    let role = &existing.role_ref;
    if (&role.kind, &role.name) != (&default.role_ref.kind, &default.role_ref.name) {
        return Err(format!(
            "the default ClusterRoleBinding {name:?} refers to the role {:?}, not to {:?}, and stays as it is; delete \
             it and restart the API server to get the default",
            role.name, default.role_ref.name
        ));
    }

    let mut binding = existing.clone();
    binding.set_defaults();
    extend_metadata(&mut binding.metadata, &default.metadata);
    let lacks = |subject: &&Subject| !binding.subjects.contains(subject);
    let lacking: Vec<Subject> = default.subjects.iter().filter(lacks).cloned().collect();
    binding.subjects.extend(lacking);
    Ok((binding != *existing).then_some(binding))
}

fn notice(role: &ClusterRole, has: &str) -> String {
    format!(
        "the default ClusterRole {:?} has {has} and stays as it is; delete it and restart the API server to get the \
         default",
        role.metadata.name
    )
}

/// Whether an annotation keeps this object from being reconciled.
#[must_use]
pub fn is_autoupdate_disabled(metadata: &ObjectMeta) -> bool {
    metadata.annotations.get(AUTOUPDATE).is_some_and(|value| value == "false")
}

/// Adds the labels and annotations of `default` that `metadata` lacks. Existing ones keep their values.
fn extend_metadata(metadata: &mut ObjectMeta, default: &ObjectMeta) {
    for (own, default) in [(&mut metadata.labels, &default.labels), (&mut metadata.annotations, &default.annotations)] {
        for (key, value) in default {
            own.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::defaults, *};

    fn role<'a>(objects: &'a mut ClusterObjects, name: &str) -> &'a mut ClusterRole {
        objects.roles.iter_mut().find(|role| role.metadata.name == name).unwrap()
    }

    fn binding<'a>(objects: &'a mut ClusterObjects, name: &str) -> &'a mut ClusterRoleBinding {
        objects.bindings.iter_mut().find(|binding| binding.metadata.name == name).unwrap()
    }

    fn names(objects: &ClusterObjects) -> Vec<&str> {
        let roles = objects.roles.iter().map(|role| &role.metadata);
        let bindings = objects.bindings.iter().map(|binding| &binding.metadata);
        roles.chain(bindings).map(|metadata| metadata.name.as_str()).collect()
    }

    #[test]
    fn a_new_cluster_gets_everything_and_a_complete_one_nothing() {
        let defaults = defaults();
        let changes = reconcile(&ClusterObjects::default(), &defaults);
        assert_eq!(changes, Changes { create: defaults.clone(), ..Changes::default() });
        assert_eq!(reconcile(&defaults, &defaults), Changes::default());
    }

    #[test]
    fn objects_are_extended_and_keep_what_an_operator_has_added() {
        let defaults = defaults();
        let mut existing = defaults.clone();
        let own =
            PolicyRule { verbs: vec!["get".into()], non_resource_urls: vec!["/own".into()], ..Default::default() };
        let discovery = role(&mut existing, "system:discovery");
        discovery.metadata.resource_version = "7".into();
        discovery.metadata.labels = [("team".to_owned(), "a".to_owned())].into();
        discovery.rules = vec![own.clone()];
        let info = binding(&mut existing, "system:public-info-viewer");
        info.subjects = vec![Subject::user("eve"), Subject::group("system:authenticated")];

        let mut changes = reconcile(&existing, &defaults);
        assert_eq!(names(&changes.update), ["system:discovery", "system:public-info-viewer"]);
        let expected = role(&mut defaults.clone(), "system:discovery").rules.clone();
        let discovery = role(&mut changes.update, "system:discovery");
        assert_eq!(discovery.rules, [vec![own], expected].concat());
        assert_eq!((discovery.metadata.resource_version.as_str(), discovery.metadata.labels.len()), ("7", 2));
        let subjects = ["eve", "system:authenticated", "system:unauthenticated"];
        let info = binding(&mut changes.update, "system:public-info-viewer");
        assert_eq!(info.subjects.iter().map(|subject| subject.name.as_str()).collect::<Vec<_>>(), subjects);

        for changed in changes.update.roles {
            role(&mut existing, &changed.metadata.name).clone_from(&changed);
        }
        for changed in changes.update.bindings {
            binding(&mut existing, &changed.metadata.name).clone_from(&changed);
        }
        assert_eq!(reconcile(&existing, &defaults), Changes::default());
    }

    #[test]
    fn an_operator_can_keep_a_narrower_object() {
        let defaults = defaults();
        let mut existing = defaults.clone();
        let fixed = [(AUTOUPDATE.to_owned(), "false".to_owned())];
        let discovery = role(&mut existing, "system:discovery");
        (discovery.rules, discovery.metadata.annotations) = (Vec::new(), fixed.clone().into());
        let info = binding(&mut existing, "system:public-info-viewer");
        (info.subjects, info.metadata.annotations) = (Vec::new(), fixed.into());
        assert_eq!(reconcile(&existing, &defaults), Changes::default());
    }

    #[test]
    fn another_kind_of_object_stays_with_a_notice() {
        let defaults = defaults();
        let mut existing = defaults.clone();
        role(&mut existing, "edit").aggregation_rule = None;
        let aggregation = role(&mut existing, "view").aggregation_rule.clone();
        role(&mut existing, "system:discovery").aggregation_rule = aggregation;
        binding(&mut existing, "system:kube-scheduler").role_ref.name = "mine".into();

        let changes = reconcile(&existing, &defaults);
        assert_eq!((names(&changes.create), names(&changes.update)), (vec![], vec![]));
        let notices = changes.notices.join("\n");
        assert_eq!(changes.notices.len(), 3, "{notices}");

        for text in ["\"edit\" has rules", "\"system:discovery\" has an", "\"mine\", not to \"system:kube-scheduler\""]
        {
            assert!(notices.contains(text), "{text}: {notices}");
        }
    }
}
