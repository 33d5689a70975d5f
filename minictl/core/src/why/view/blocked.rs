//! `minictl why` for objects that need the user's intervention: a stuck deletion, throttled controller writes, and a
//! stalled StatefulSet update.

use minipod_api_types::{PodManagementPolicy, StatefulSet, StatusCondition, UpdateStrategyType, namespace};
use minipod_proto::v1::{Event, Object, PersistentVolumeClaim, Pod, object};
use minipod_proto::{Kind, Resource, claims};
use minipod_volume_binding::removal;

use crate::fields;
use crate::view::columns;

/// The kinds whose deletion waits for other objects.
pub const PARENT_KINDS: [Kind; 2] = [Kind::Namespace, Kind::CustomResourceDefinition];
/// The reason on the warning event about throttled controller writes.
const HELD_BACK: &str = "WritesHeldBack";

/// Explains a namespace or a CustomResourceDefinition. `has_pods` says whether it is a namespace that contains pods.
pub fn deletion(kind: Kind, object: &Object, has_pods: bool) -> Vec<String> {
    let meta = object.meta();
    let name = &meta.name;
    let subject = format!("{} {name}", kind.name().to_ascii_lowercase());
    let Some(since) = meta.deletion_timestamp else { return vec![format!("{subject}: is in use")] };
    let mut lines = vec![format!("{subject}: is being deleted since {since}")];
    let is_problem = |condition: &StatusCondition| {
        condition.status == "True" && (kind == Kind::Namespace || condition.r#type == "Terminating")
    };
    let problems = Vec::from_iter(fields::conditions(object).into_iter().filter(is_problem));
    lines.extend(problems.iter().map(|problem| format!("  {}", problem.message)));

    let own = &meta.finalizers;
    if !own.is_empty() {
        lines.push(format!("  it has finalizers of its own: {}", own.join(", ")));
    }

    let may_be_finalizers =
        |problem: &StatusCondition| matches!(problem.r#type.as_str(), "NamespaceFinalizersRemaining" | "Terminating");
    if !own.is_empty() || problems.iter().any(may_be_finalizers) {
        lines
            .push("  a program removes its finalizer when it has cleaned up. If that program is gone for good:".into());
        let namespace = if kind == Kind::Namespace { name.as_str() } else { "NAMESPACE" };
        let patch = r#"{"metadata":{"finalizers":null}}"#;
        lines.push(format!("  minictl patch KIND NAME -n {namespace} --type=merge -p '{patch}'"));
    }

    if let Some(object::Kind::Namespace(namespace)) = &object.kind
        && namespace::waits_for_finalizers(object)
    {
        let finalizers = namespace.spec.as_ref().map(|spec| spec.finalizers.join(", ")).unwrap_or_default();
        lines.push(format!("  it waits for spec.finalizers: {finalizers}. If their programs are gone for good:"));
        lines.push(format!(r#"  echo '{{"metadata":{{"name":"{name}"}}}}' | kubectl replace --raw /api/v1/namespaces/{name}/finalize -f -"#));
    }

    if has_pods {
        lines.push("  the pods go first, and the other objects wait for them".into());
        lines.push(format!("more: minictl get pods -n {name}"));
    }
    lines
}

/// Says what a terminating PVC is waiting for. `pods` are those in its namespace. Empty if the PVC is not being
/// deleted.
pub fn claim_deletion(claim: &PersistentVolumeClaim, pods: &[Pod]) -> Vec<String> {
    let Some(since) = claim.meta().deletion_timestamp else { return Vec::new() };
    let mut lines = vec![format!("  it is being deleted since {since}")];
    lines.extend(pods.iter().filter(|pod| removal::keeps_claim(pod, claim)).map(|pod| {
        let state = if pod.is_terminal() { ", which has finished" } else { "" };
        format!("  it waits for the deletion of pod {}{state}", pod.name())
    }));
    let foreign = claim.meta().finalizers.iter().filter(|name| *name != claims::PROTECTION);
    lines.extend(foreign.map(|name| format!("  it waits for the finalizer {name}")));
    lines
}

/// Adds a workload's blockers to its explanation.
pub fn add_to(lines: &mut Vec<String>, object: &Object, pods: &[Pod], events: &[Event]) {
    let held_back = held_back(events).filter(|message| !lines.iter().any(|line| line.contains(message)));
    lines.extend(held_back.map(|message| format!("  {HELD_BACK}: {message}")));
    if object.kind_of() == Some(Kind::StatefulSet) {
        lines.extend(stuck_pod(StatefulSet::of(object), pods));
    }
}

/// The warning about throttled writes, unless the controller has succeeded since. Event times have one-second
/// resolution, so the warning may have the same timestamp as the last attempt's event.
fn held_back(events: &[Event]) -> Option<&str> {
    let seen = |event: &Event| columns::last_seen(event).map(|time| time.seconds);
    let warning = events.iter().filter(|event| event.reason == HELD_BACK).max_by_key(|event| seen(event))?;
    let is_outdated = events.iter().any(|event| event.r#type == "Normal" && seen(event) > seen(warning));
    (!is_outdated).then_some(&warning.message)
}

/// Suggests the fix for an outdated pod that is not ready. An ordered StatefulSet does not replace such a pod.
fn stuck_pod(StatefulSet { spec, status, .. }: StatefulSet, pods: &[Pod]) -> Option<String> {
    let is_ordered = spec.pod_management_policy != PodManagementPolicy::Parallel;
    if status.update_revision.is_empty() || spec.update_strategy.r#type == UpdateStrategyType::OnDelete || !is_ordered {
        return None;
    }

    let is_outdated = |pod: &Pod| pod.meta().labels.get("controller-revision-hash") != Some(&status.update_revision);
    let pod = pods.iter().find(|pod| is_outdated(pod) && !pod.condition_true("Ready") && !pod.is_terminating())?;
    Some(format!(
        "  the update waits for pod {name}, which has an outdated template. If it cannot become ready: \
         minictl delete pod {name} -n {}",
        pod.namespace(),
        name = pod.name(),
    ))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Time;
    use serde_json::{Value, json};

    use super::*;

    fn deletion_of(namespace: &Value) -> Vec<String> {
        deletion(Kind::Namespace, &Object::from_json(Kind::Namespace, namespace.clone()).expect("a namespace"), true)
    }

    #[test]
    fn a_deletion_names_what_it_waits_for() {
        let conditions = json!([
            {"type": "NamespaceDeletionContentFailure", "status": "False", "message": "no deletion has failed"},
            {"type": "NamespaceContentRemaining", "status": "True", "message": "remaining: pods. has 1 resource instances"},
        ]);
        let mut namespace = json!({"metadata": {"name": "a"}, "status": {"conditions": conditions}});
        assert_eq!(deletion_of(&namespace), ["namespace a: is in use"]);

        namespace["metadata"]["deletionTimestamp"] = "2030-01-01T12:00:00Z".into();
        let want = [
            "namespace a: is being deleted since 2030-01-01T12:00:00Z",
            "  remaining: pods. has 1 resource instances",
            "  the pods go first, and the other objects wait for them",
            "more: minictl get pods -n a",
        ];
        assert_eq!(deletion_of(&namespace), want);
    }

    #[test]
    fn a_namespace_names_the_finalizers_of_its_spec() {
        let metadata = json!({"name": "a", "deletionTimestamp": "2030-01-01T00:00:00Z"});
        let lines = deletion_of(&json!({"metadata": metadata, "spec": {"finalizers": ["example.com/b"]}}));
        assert!(lines[1].contains("example.com/b") && lines[2].contains("/namespaces/a/finalize"), "{lines:?}");
    }

    #[test]
    fn a_deleted_claim_names_its_pods_and_finalizers() {
        let pod = |name: &str, claim: &str| {
            let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]);
            let spec = json!({"nodeName": "a", "volumes": volumes});
            let pod = json!({"metadata": {"name": name}, "spec": spec, "status": {"phase": "Succeeded"}});
            Object::from_json(Kind::Pod, pod).expect("an object").as_pod().expect("a pod").clone()
        };
        let pods = [pod("build", "data"), pod("other", "cache")];
        let mut claim = PersistentVolumeClaim::default();
        claim.meta_mut().name = "data".into();
        claim.meta_mut().finalizers = vec![claims::PROTECTION.into(), "example.com/b".into()];
        assert_eq!(claim_deletion(&claim, &pods), [""; 0]);

        claim.meta_mut().deletion_timestamp = Some(Time::from_unix(0, 0));
        let want = [
            "  it is being deleted since 1970-01-01T00:00:00Z",
            "  it waits for the deletion of pod build, which has finished",
            "  it waits for the finalizer example.com/b",
        ];
        assert_eq!(claim_deletion(&claim, &pods), want);
    }

    #[test]
    fn throttled_writes_are_shown_until_a_later_success() {
        let event = |kind: &str, reason: &str, second: i64| Event {
            r#type: kind.into(),
            reason: reason.into(),
            message: "m".into(),
            last_timestamp: Some(Time::from_unix(second, 0)),
            ..Event::default()
        };
        for (second, want) in [(4, Some("m")), (5, Some("m")), (6, None)] {
            assert_eq!(held_back(&[event("Warning", HELD_BACK, 5), event("Normal", "Scaled", second)]), want);
        }
    }

    #[test]
    fn only_an_outdated_pod_that_is_not_ready_needs_a_deletion() {
        for (revision, ready, is_named) in [("old", "False", true), ("old", "True", false), ("new", "False", false)] {
            let mut pod = Pod::default();
            pod.meta_mut().name = "db-1".into();
            pod.meta_mut().labels.insert("controller-revision-hash".into(), revision.into());
            pod.status_mut().set_condition("Ready", ready, "", "", Time::default());
            let mut lines = Vec::new();
            let set = json!({"kind": "StatefulSet", "status": {"updateRevision": "new"}});
            add_to(&mut lines, &Object::from_json(Kind::StatefulSet, set).expect("a set"), &[pod], &[]);
            assert_eq!(lines.concat().contains("minictl delete pod db-1"), is_named, "{revision} {ready}");
        }
    }
}
