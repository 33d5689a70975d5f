//! Validates updates to existing objects, including their immutable fields.

use serde_json::Value;

use super::{Problem, checked_update, simple_kinds, validator::Validator};
use crate::{
    default_tolerations, token_volume,
    v1::{ConfigMap, Object, Pod, PodSpec, PriorityClass, Secret, Toleration, object},
};

/// Maximum number of changed immutable fields that are reported. This many are enough to show the user the mistake.
const MAX_DIFFERENCES: usize = 10;

/// Validates an update from `old` to `new`: `new` must be valid, and the immutable fields must be unchanged.
///
/// The two statuses are not compared. Call [`carry_over`] first if `new` comes from a manifest.
pub fn update(old: &Object, new: &Object) -> Vec<Problem> {
    if old.kind_of() != new.kind_of() {
        let kind = |object: &Object| object.kind_of().map_or("nothing", crate::Kind::name);
        return vec![Problem::found("kind", kind(new), format!("want {}, the kind does not change", kind(old)))];
    }

    let mut validator = checked_update(old, new);
    meta(&mut validator, old, new);
    match (&old.kind, &new.kind) {
        (Some(object::Kind::Pod(old)), Some(object::Kind::Pod(new))) => pod(&mut validator, old, new),
        (Some(object::Kind::ConfigMap(old)), Some(object::Kind::ConfigMap(new))) => {
            config_map(&mut validator, old, new)
        }
        (Some(object::Kind::Secret(old)), Some(object::Kind::Secret(new))) => secret(&mut validator, old, new),
        (Some(object::Kind::PriorityClass(old)), Some(object::Kind::PriorityClass(new))) => {
            class(&mut validator, old, new)
        }
        (Some(object::Kind::Node(old)), Some(object::Kind::Node(new))) => {
            let old = &old.spec().pod_cidr;
            let new = &new.spec().pod_cidr;
            if !old.is_empty() && old != new {
                validator.invalid("spec.podCIDR", new, format!("want {old}, a node's network does not change"));
            }
        }
        (Some(object::Kind::PersistentVolumeClaim(old)), Some(object::Kind::PersistentVolumeClaim(new))) => {
            super::claim::update(&mut validator, old, new);
        }
        _ => {}
    }

    validator.problems
}

/// Validates an update that adds debug containers to a pod. Nothing else can change, and existing debug containers must
/// stay as they are.
pub fn update_ephemeral(old: &Object, new: &Object) -> Vec<Problem> {
    let mut validator = checked_update(old, new);
    meta(&mut validator, old, new);
    let (Some(old), Some(new)) = (old.as_pod(), new.as_pod()) else {
        validator.report("kind", "want Pod, others have no ephemeral containers");
        return validator.problems;
    };

    let old = old.spec();
    let new = new.spec();
    validator.within("spec", |validator| {
        for before in &old.ephemeral_containers {
            match new.ephemeral_container(&before.name) {
                None => validator.invalid(
                    "ephemeralContainers",
                    &before.name,
                    "existing ephemeral containers may not be removed",
                ),
                Some(now) if now != before => {
                    validator.invalid(
                        "ephemeralContainers",
                        &before.name,
                        "existing ephemeral containers may not be changed",
                    );
                }
                Some(_) => {}
            }
        }

        let rest = PodSpec { ephemeral_containers: old.ephemeral_containers.clone(), ..new.clone() };
        if rest != *old {
            differences(validator, old, &rest);
        }
    });
    validator.problems
}

/// Copies from `old` to `new` the fields that the system has set and that a manifest lacks: the uid, the timestamps and
/// the generation, and for a pod also the node, the priority, the overhead, the service account with its volume,
/// the default tolerations and the debug containers.
pub fn carry_over(old: &Object, new: &mut Object) {
    let before = old.meta();
    if let Some(meta) = new.meta_mut() {
        if meta.uid.is_empty() {
            meta.uid.clone_from(&before.uid);
        }
        meta.creation_timestamp = meta.creation_timestamp.or(before.creation_timestamp);
        meta.deletion_timestamp = before.deletion_timestamp;
        meta.deletion_grace_period_seconds = before.deletion_grace_period_seconds;
        meta.generation = before.generation;
    }

    if let (Some(old), Some(object::Kind::Pod(new))) = (old.as_pod(), &mut new.kind) {
        let old = old.spec();
        let new = new.spec_mut();
        crate::accounts::carry_over(old, new);
        new.additions.clone_from(&old.additions);
        default_tolerations::carry_over(old, new);
        token_volume::carry_over(old, new);

        // The API server stores a negative grace period as 1.
        if let (Some(1), Some(sent @ ..0)) =
            (old.termination_grace_period_seconds, &mut new.termination_grace_period_seconds)
        {
            *sent = 1;
        }

        if new.overhead.is_empty() {
            new.overhead.clone_from(&old.overhead);
        }
        if new.node_name.is_empty() {
            new.node_name.clone_from(&old.node_name);
        }
        if new.ephemeral_containers.is_empty() {
            new.ephemeral_containers.clone_from(&old.ephemeral_containers);
        }

        if new.priority_class_name.is_empty() || new.priority_class_name == old.priority_class_name {
            new.priority = new.priority.or(old.priority);
            if new.priority_class_name.is_empty() {
                new.priority_class_name.clone_from(&old.priority_class_name);
            }
            if new.preemption_policy.is_empty() {
                new.preemption_policy.clone_from(&old.preemption_policy);
            }
        }
    }
}

fn meta(validator: &mut Validator, old: &Object, new: &Object) {
    let old = old.meta();
    let new = new.meta();
    let fixed =
        [("name", &old.name, &new.name), ("namespace", &old.namespace, &new.namespace), ("uid", &old.uid, &new.uid)];
    for (field, old, new) in fixed {
        if old != new && !(field == "uid" && new.is_empty()) {
            validator.invalid(&format!("metadata.{field}"), new, format!("field is immutable: want {old}"));
        }
    }

    if new.creation_timestamp.is_some() && new.creation_timestamp != old.creation_timestamp {
        validator.report("metadata.creationTimestamp", "field is immutable");
    }
}

fn pod(validator: &mut Validator, old: &Pod, new: &Pod) {
    super::node_loss::update(validator, old, new);
    super::clients::update(validator, old, new);
    let old = old.spec();
    let new = new.spec();
    validator.within("spec", |validator| {
        deadline(validator, old, new);
        tolerations(validator, old, new);
        gates(validator, old, new);

        // `rest` is the new spec with every permitted change undone. So it must equal the old spec.
        let mut rest = new.clone();
        for (old, new) in [(&old.init_containers, &mut rest.init_containers), (&old.containers, &mut rest.containers)] {
            for (old, new) in old.iter().zip(new) {
                new.image.clone_from(&old.image);
            }
        }

        rest.active_deadline_seconds = old.active_deadline_seconds;
        rest.tolerations.clone_from(&old.tolerations);
        rest.additions.clone_from(&old.additions);
        rest.scheduling_gates.clone_from(&old.scheduling_gates);
        if old.termination_grace_period_seconds.is_some_and(|seconds| seconds < 0)
            && new.termination_grace_period_seconds == Some(1)
        {
            rest.termination_grace_period_seconds = old.termination_grace_period_seconds;
        }

        if !old.scheduling_gates.is_empty() {
            // While a pod has scheduling gates, its node selector and node affinity may become stricter (KEP-3838).
            if old.node_selector.iter().all(|(key, value)| new.node_selector.get(key) == Some(value)) {
                rest.node_selector.clone_from(&old.node_selector);
            }
            if narrows(old, new) {
                rest.affinity.clone_from(&old.affinity);
            }
        }

        if rest != *old {
            differences(validator, old, &rest);
        }
    });
}

/// Whether the required node affinity stays the same or becomes stricter: the old pod has none, or each old term keeps
/// its expressions and may get more. The affinity and anti-affinity to other pods must be unchanged.
fn narrows(old: &PodSpec, new: &PodSpec) -> bool {
    use crate::scheduling::required_node_affinity;
    let without = |spec: &PodSpec| {
        let mut affinity = spec.affinity.clone().unwrap_or_default();
        affinity.node_affinity = None;
        affinity
    };
    if without(old) != without(new) {
        return false;
    }

    match (required_node_affinity(old), required_node_affinity(new)) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some(old), Some(new)) => {
            old.node_selector_terms.len() == new.node_selector_terms.len()
                && old.node_selector_terms.iter().zip(&new.node_selector_terms).all(|(old, new)| {
                    new.match_expressions.starts_with(&old.match_expressions)
                        && new.match_fields.starts_with(&old.match_fields)
                })
        }
    }
}

fn deadline(validator: &mut Validator, old: &PodSpec, new: &PodSpec) {
    let field = "activeDeadlineSeconds";
    match (old.active_deadline_seconds, new.active_deadline_seconds) {
        (Some(old), Some(new)) if new > old => {
            validator.invalid(field, new, format!("want at most {old}, it may only get shorter"))
        }
        (Some(old), None) => validator.missing(field, &format!("want at most {old}, it cannot be taken away")),
        _ => {}
    }
}

fn tolerations(validator: &mut Validator, old: &PodSpec, new: &PodSpec) {
    let without_seconds = |one: &Toleration| Toleration { toleration_seconds: None, ..one.clone() };
    let kept: Vec<Toleration> = new.tolerations.iter().map(without_seconds).collect();
    if !old.tolerations.iter().all(|one| kept.contains(&without_seconds(one))) {
        validator.forbidden("tolerations", "existing toleration can not be modified except its tolerationSeconds");
    }
}

fn gates(validator: &mut Validator, old: &PodSpec, new: &PodSpec) {
    for gate in new.scheduling_gates.iter().filter(|gate| !old.scheduling_gates.contains(gate)) {
        validator
            .forbidden("schedulingGates", format!("only deletion is allowed, but found the new gate {:?}", gate.name));
    }
}

/// Reports each field that differs between the two specs as a forbidden change.
fn differences(validator: &mut Validator, old: &PodSpec, new: &PodSpec) {
    let mut changed_paths = changed_fields(old, new);
    if changed_paths.is_empty() {
        // The specs differ in a way that JSON does not show.
        changed_paths.push(String::new());
    }

    for field_path in changed_paths {
        let changes = "pod updates may not change fields other than images, activeDeadlineSeconds, tolerations \
             (added), schedulingGates (removed), and cpu and memory by `minictl resize`";
        validator.forbidden(&field_path, changes);
    }
}

/// The paths of the first fields that differ in JSON, such as `containers[0].image`.
pub fn changed_fields<T: serde::Serialize>(old: &T, new: &T) -> Vec<String> {
    let json = |value: &T| serde_json::to_value(value).unwrap_or(Value::Null);
    let mut changed_paths = Vec::new();
    collect(&json(old), &json(new), "", &mut changed_paths);
    changed_paths
}

fn collect(old: &Value, new: &Value, path: &str, changed_paths: &mut Vec<String>) {
    if old == new || changed_paths.len() >= MAX_DIFFERENCES {
        return;
    }

    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let more = new.keys().filter(|key| !old.contains_key(*key));
            for key in old.keys().chain(more) {
                let field_path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                collect(
                    old.get(key).unwrap_or(&Value::Null),
                    new.get(key).unwrap_or(&Value::Null),
                    &field_path,
                    changed_paths,
                );
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                collect(old, new, &format!("{path}[{index}]"), changed_paths);
            }
        }
        _ => changed_paths.push(path.to_owned()),
    }
}

fn config_map(validator: &mut Validator, old: &ConfigMap, new: &ConfigMap) {
    let same = old.data == new.data && old.binary_data == new.binary_data;
    immutable(validator, old.immutable, new.immutable, same);
}

fn secret(validator: &mut Validator, old: &Secret, new: &Secret) {
    if old.r#type != new.r#type {
        validator.invalid("type", &new.r#type, format!("field is immutable: want {}", old.r#type));
    }

    let same = old.data == new.data && new.string_data.is_empty();
    immutable(validator, old.immutable, new.immutable, same);

    // A stored Secret may lack the keys that its type requires. Updates that do not change the data of such
    // a Secret, for example to its labels or finalizers, must still succeed.
    if !same {
        simple_kinds::secret_type(validator, new);
    }
}

fn immutable(validator: &mut Validator, old: Option<bool>, new: Option<bool>, same: bool) {
    if old == Some(true) {
        if new != Some(true) {
            validator
                .forbidden("immutable", "field is immutable when `immutable` is set: make an object of another name");
        }
        if !same {
            validator.forbidden("data", "field is immutable when `immutable` is set");
        }
    }
}

fn class(validator: &mut Validator, old: &PriorityClass, new: &PriorityClass) {
    if old.value != new.value {
        validator.invalid("value", new.value, format!("field is immutable: want {}", old.value));
    }

    if old.preemption_policy != new.preemption_policy {
        validator.invalid(
            "preemptionPolicy",
            &new.preemption_policy,
            format!("field is immutable: want {}", old.preemption_policy),
        );
    }
}
