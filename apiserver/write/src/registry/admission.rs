//! Prepares and validates objects before they are written. No I/O, but it generates random uids and names, and reads
//! priority classes from the cache.

use minipod_apiserver_cache::{Cache, Filter};
use minipod_apiserver_http::notes;
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    Kind, Resource as _, defaults, node_loss, resources,
    v1::{Object, PodDisruptionBudgetStatus, PodSpec, PodStatus, PriorityClass, Time, object},
    validate,
};

use super::documents;

/// Priority classes that exist without an object, and their values (as in Kubernetes).
const BUILT_IN_CLASSES: [(&str, i32); 2] =
    [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

/// The `preemptionPolicy` of pods that end no others to get a node.
const NEVER: &str = "Never";

/// Reason and message of the condition PodScheduled of a pod with scheduling gates (as in Kubernetes).
pub(super) const GATED: (&str, &str) = ("SchedulingGated", "Scheduling is blocked due to non-empty scheduling gates");

/// Characters of generated names. There are no vowels, so that no words appear, and no characters that are easily
/// confused.
const NAME_LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// Number of random characters that are appended to generateName.
const SUFFIX_LENGTH: usize = 5;
/// Maximum number of characters of generateName that are kept, so that the name fits into a DNS label.
const STEM_LIMIT: usize = 63 - SUFFIX_LENGTH;

/// Prepares a new object: sets defaults, generates a name if needed, and sets the fields that belong to the server.
///
/// # Errors
/// When the object is missing or of an unknown kind, or has a resourceVersion.
pub fn prepare(object: &mut Object, now: Time) -> Result<Kind, ApiError> {
    let kind = object
        .kind_of()
        .ok_or_else(|| ApiError::Invalid("object: missing, or of a kind that is not known here".into()))?;
    if !object.meta().resource_version.is_empty() {
        let given = &object.meta().resource_version;
        return Err(ApiError::Invalid(format!(
            "metadata.resourceVersion: {given:?}, but a new object has none; leave it empty"
        )));
    }
    set_defaults(object);
    let uid = uuid::Uuid::new_v4();
    if let Some(meta) = object.meta_mut() {
        if meta.name.is_empty() && !meta.generate_name.is_empty() {
            meta.name = generated_name(&meta.generate_name, uid.as_bytes());
        }
        meta.uid = uid.to_string();
        meta.creation_timestamp = Some(now);
        meta.deletion_timestamp = None;
        meta.deletion_grace_period_seconds = None;
        meta.generation = 1;
        if !meta.managed_fields_json.is_empty() {
            meta.managed_fields_json = super::owners::cleaned(&meta.managed_fields_json);
        }
    }
    match &mut object.kind {
        Some(object::Kind::Pod(pod)) => {
            let qos = resources::qos_class(pod.spec()).map(|class| class.as_str().to_owned());
            let qos_class = qos.unwrap_or_default();
            let mut status = PodStatus { phase: "Pending".into(), qos_class, ..PodStatus::default() };
            if pod.node_name().is_some() {
                status.set_condition("PodScheduled", "True", "", "", now);
            } else if !pod.spec().scheduling_gates.is_empty() {
                status.set_condition("PodScheduled", "False", GATED.0, GATED.1, now);
            }
            pod.status = Some(status);
            node_loss::admit(pod, now);
        }
        Some(object::Kind::Node(node)) => node_loss::date_taints(node, &[], now),
        Some(object::Kind::Namespace(namespace)) => {
            namespace.status.insert(Default::default()).phase = "Active".into();
            defaults::label_namespace(namespace);
        }
        Some(object::Kind::PodDisruptionBudget(budget)) => budget.status = Some(PodDisruptionBudgetStatus::default()),
        Some(object::Kind::PersistentVolumeClaim(claim)) => claim.place(None),
        Some(object::Kind::Document(document)) => documents::begin(document),
        _ => {}
    }
    Ok(kind)
}

/// Sets the defaults of an object. The defaults of a custom resource come from its definition, and are not set here.
pub fn set_defaults(object: &mut Object) {
    defaults::apply(object);
    documents::prepare(object);
}

fn generated_name(stem: &str, random: &[u8; 16]) -> String {
    let stem: String = stem.chars().take(STEM_LIMIT).collect();
    let letter = |byte: &u8| NAME_LETTERS.get(usize::from(*byte) % NAME_LETTERS.len()).copied().map_or('x', char::from);
    // `random` is a UUID of version 4. Its fixed version bits come after the bytes that are used here.
    stem + &random.iter().take(SUFFIX_LENGTH).map(letter).collect::<String>()
}

/// Validates a new object. The error lists all problems that `validate::create` finds. Only if there are none does
/// `documents::check` run.
///
/// # Errors
/// When there are problems.
pub fn validate(object: &Object) -> Result<(), ApiError> {
    let mut found = validate::create(object);
    if found.is_empty() {
        found = documents::check(None, object);
    }
    found.extend(minipod_proto::claim_class::problems(object));
    problems(&found)
}

/// Validates a change of an object, in the same two stages as `validate`.
///
/// # Errors
/// When there are problems.
pub fn validate_update(old: &Object, new: &Object) -> Result<(), ApiError> {
    let mut found = validate::update(old, new);
    if found.is_empty() {
        found = documents::check(Some(old), new);
    }
    problems(&found)
}

/// Validates a change of a pod's debug containers. The error has all problems.
///
/// # Errors
/// When there are problems.
pub fn validate_ephemeral(old: &Object, new: &Object) -> Result<(), ApiError> {
    problems(&validate::update_ephemeral(old, new))
}

/// Joins problems into one error.
///
/// # Errors
/// When there are problems.
pub(crate) fn problems<P: ToString>(problems: &[P]) -> Result<(), ApiError> {
    if problems.is_empty() {
        return Ok(());
    }
    Err(ApiError::Invalid(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")))
}

/// Sets spec.priority and spec.preemptionPolicy by the pod's priority class. After an error the pod is unchanged.
///
/// # Errors
/// When the class does not exist, the pod has another priority than its class, or wants to preempt against its class.
pub fn resolve_priority(object: &mut Object, cache: &Cache) -> Result<(), ApiError> {
    let (entries, _) = cache.list(Kind::PriorityClass, &Filter::everything(Kind::PriorityClass)?);
    let classes: Vec<&PriorityClass> = entries
        .iter()
        .filter_map(|entry| match &entry.object.kind {
            Some(object::Kind::PriorityClass(class)) => Some(class),
            _ => None,
        })
        .collect();
    match &mut object.kind {
        Some(object::Kind::Pod(pod)) => {
            let has_controller = pod.meta().controller().is_some();
            set_priority(pod.spec_mut(), &classes, has_controller)
        }
        _ => Ok(()),
    }
}

/// A pod may always give up preemption. A pod that asks for it against its class is refused, unless it has a
/// controller: a workload must be able to replace its pods, so these get the policy of the class.
fn set_priority(spec: &mut PodSpec, classes: &[&PriorityClass], has_controller: bool) -> Result<(), ApiError> {
    let name = |class: &PriorityClass| class.metadata.as_ref().map(|meta| meta.name.clone()).unwrap_or_default();
    let class = if spec.priority_class_name.is_empty() {
        classes.iter().filter(|class| class.global_default).min_by_key(|class| class.value)
    } else {
        classes.iter().find(|class| name(class) == spec.priority_class_name)
    };
    let (value, policy) = match class {
        Some(class) => (class.value, class.preemption_policy.as_str()),
        None if spec.priority_class_name.is_empty() => (0, ""),
        None => {
            let built_in = BUILT_IN_CLASSES.iter().find(|(name, _)| *name == spec.priority_class_name);
            let missing = || {
                let given = &spec.priority_class_name;
                ApiError::Invalid(format!("spec.priorityClassName: {given:?}: there is no PriorityClass of that name"))
            };
            (built_in.ok_or_else(missing)?.1, "")
        }
    };
    if let Some(given) = spec.priority.filter(|given| *given != value) {
        return Err(ApiError::Invalid(format!(
            "spec.priority: {given}, but the pod's priority class says {value}; leave it empty"
        )));
    }
    if let Some(class) = class {
        if policy == NEVER && spec.preemption_policy == "PreemptLowerPriority" {
            let why = format!(
                "spec.preemptionPolicy: PreemptLowerPriority, but the priority class {} says {NEVER}",
                name(class)
            );
            if !has_controller {
                return Err(ApiError::Forbidden(format!("{why}; leave it empty")));
            }
            notes::add(|notes| notes.warnings.push(format!("{why}; the pod gets {NEVER}")));
            spec.preemption_policy.clear();
        }
        spec.priority_class_name = name(class);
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
        let (low, high) = (class("low", -5, true), class("high", 9, false));
        let all = [&low, &high];
        for (given, stated, classes, want) in [
            ("", None, &all[..], Ok(-5)),
            ("", None, &[][..], Ok(0)),
            ("high", None, &all[..], Ok(9)),
            ("high", Some(9), &all[..], Ok(9)),
            ("high", Some(8), &all[..], Err("spec.priority: 8")),
            ("nope", None, &all[..], Err("spec.priorityClassName: \"nope\"")),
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

    #[test]
    fn a_namespace_has_its_name_as_a_label_also_when_that_was_made() {
        let mut object = Object::empty(Kind::Namespace);
        object.meta_mut().expect("a namespace").generate_name = "team-".into();
        prepare(&mut object, Time::default()).expect("it may be created");
        let meta = object.meta();
        assert!(meta.name.starts_with("team-"), "{meta:?}");
        assert_eq!(meta.labels.get("kubernetes.io/metadata.name"), Some(&meta.name));
    }

    #[test]
    fn generated_names_keep_to_a_label() {
        let name = generated_name(&"a".repeat(100), &[7; 16]);
        assert_eq!(name.len(), 63);
        assert!(minipod_apiserver_storage::keys::check_name("name", &name).is_ok());
    }
}
