//! Gives a new pod the priority and the preemption policy of its PriorityClass.

use minipod_apiserver_cache::Cache;
use minipod_apiserver_http::notes;
use minipod_apiserver_kinds::BUILT_IN_CLASSES;
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    Kind, Resource as _,
    v1::{Pod, PodSpec, PriorityClass, object},
};

use crate::registry::Registry;

/// The `preemptionPolicy` of pods that never preempt others.
const NEVER: &str = "Never";

/// Sets `spec.priority` and `spec.preemptionPolicy`.
///
/// # Errors
/// When the class does not exist, or the pod's priority differs from the class's, or it requests preemption that the
/// class forbids.
pub async fn resolve(registry: &Registry, pod: &mut Pod) -> Result<(), ApiError> {
    if resolve_from_cache(&registry.cache, pod).is_ok() {
        return Ok(());
    }
    // Another API server may have created the class a moment ago.
    Box::pin(registry.catch_up()).await?;
    resolve_from_cache(&registry.cache, pod)
}

/// After an error the pod is unchanged.
fn resolve_from_cache(cache: &Cache, pod: &mut Pod) -> Result<(), ApiError> {
    let entries = cache.all(Kind::PriorityClass);
    let classes: Vec<&PriorityClass> = entries
        .iter()
        .filter_map(|entry| match &entry.object.kind {
            Some(object::Kind::PriorityClass(class)) => Some(class),
            _ => None,
        })
        .collect();
    let has_controller = pod.meta().controller().is_some();
    set_priority(pod.spec_mut(), &classes, has_controller)
}

/// A pod may always opt out of preemption. A pod that requests it although its class forbids it is rejected, unless it
/// has a controller: a workload must be able to replace its pods, so these get the policy of the class.
fn set_priority(spec: &mut PodSpec, classes: &[&PriorityClass], has_controller: bool) -> Result<(), ApiError> {
    let class = if spec.priority_class_name.is_empty() {
        classes.iter().filter(|class| class.global_default).min_by_key(|class| class.value)
    } else {
        classes.iter().find(|class| class.name() == spec.priority_class_name)
    };
    let (value, policy) = match class {
        Some(class) => (class.value, class.preemption_policy.as_str()),
        None if spec.priority_class_name.is_empty() => (0, ""),
        None => {
            // These classes apply even while their objects are missing.
            let given = &spec.priority_class_name;
            let built_in = BUILT_IN_CLASSES.iter().find(|(name, _)| name == given);
            let missing = || format!("no PriorityClass with name {given} was found; check spec.priorityClassName");
            (built_in.ok_or_else(|| ApiError::Forbidden(missing()))?.1, "")
        }
    };

    if let Some(given) = spec.priority.filter(|given| *given != value) {
        return Err(ApiError::invalid_field(
            "spec.priority",
            format!("{given}, but the pod's priority class says {value}; leave it empty"),
        ));
    }

    if let Some(class) = class {
        if policy == NEVER && spec.preemption_policy == "PreemptLowerPriority" {
            let why = format!(
                "spec.preemptionPolicy: PreemptLowerPriority, but the priority class {} says {NEVER}",
                class.name()
            );
            if !has_controller {
                return Err(ApiError::Forbidden(format!("{why}; leave it empty")));
            }
            notes::add(|notes| notes.warnings.push(format!("{why}; the pod gets {NEVER}")));
            spec.preemption_policy.clear();
        }
        spec.priority_class_name = class.name().to_owned();
    }

    spec.priority = Some(value);
    if spec.preemption_policy.is_empty() {
        spec.preemption_policy = if policy.is_empty() { "PreemptLowerPriority".into() } else { policy.to_owned() };
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class(name: &str, value: i32, default: bool) -> PriorityClass {
        let mut class = PriorityClass { value, global_default: default, ..PriorityClass::default() };
        class.metadata.get_or_insert_default().name = name.into();
        class
    }

    #[test]
    fn priorities() {
        let low = class("low", -5, true);
        let high = class("high", 9, false);
        let all = [&low, &high];
        for (given, stated, classes, want) in [
            ("", None, &all[..], Ok(-5)),
            ("", None, &[][..], Ok(0)),
            ("high", None, &all[..], Ok(9)),
            ("high", Some(9), &all[..], Ok(9)),
            ("high", Some(8), &all[..], Err("spec.priority: 8")),
            ("nope", None, &all[..], Err("no PriorityClass with name nope")),
            ("system-node-critical", None, &all[..], Ok(2_000_001_000)),
        ] {
            let mut spec = PodSpec { priority_class_name: given.into(), priority: stated, ..PodSpec::default() };
            let done = set_priority(&mut spec, classes, false);
            match want {
                Ok(value) => {
                    done.expect(given);
                    assert_eq!(spec.priority, Some(value), "{given}");
                    assert_eq!(spec.preemption_policy, "PreemptLowerPriority");
                }
                Err(text) => assert!(done.expect_err(given).to_string().starts_with(text)),
            }
        }
    }

    #[test]
    fn no_pod_preempts_against_its_class() {
        const PREEMPT: &str = "PreemptLowerPriority";
        let meek = PriorityClass { preemption_policy: NEVER.into(), ..class("meek", 9, true) };
        let bold = PriorityClass { preemption_policy: PREEMPT.into(), ..class("bold", 9, false) };
        for (class, stated, has_controller, want) in [
            ("meek", "", false, Some(NEVER)),
            ("meek", NEVER, false, Some(NEVER)),
            ("meek", PREEMPT, false, None),
            ("", PREEMPT, false, None),
            ("meek", PREEMPT, true, Some(NEVER)),
            ("bold", "", false, Some(PREEMPT)),
            ("bold", PREEMPT, false, Some(PREEMPT)),
            ("bold", NEVER, false, Some(NEVER)),
        ] {
            let given =
                PodSpec { priority_class_name: class.into(), preemption_policy: stated.into(), ..PodSpec::default() };
            let mut spec = given.clone();
            match set_priority(&mut spec, &[&meek, &bold], has_controller) {
                Ok(()) => assert_eq!(Some(spec.preemption_policy.as_str()), want, "{class} {stated}"),
                Err(error) => {
                    assert_eq!((want, spec), (None, given), "{error}");
                    assert!(error.to_string().contains("the priority class meek says Never"), "{error}");
                }
            }
        }
    }
}
