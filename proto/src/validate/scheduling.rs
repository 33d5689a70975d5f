//! Checks the fields that control scheduling: node selector, tolerations, affinity, spread constraints, scheduling
//! gates, priority class and preemption policy. Also checks the taints of nodes.
//!
//! Each check adds its problems to a [`Validator`], which knows the path of the current field.

use super::{
    meta::{label_selector, labels},
    validator::Validator,
};
use crate::{
    names::{dns_label, dns_subdomain, label_value, qualified_name},
    scheduling::{FIELD_NODE_NAME, NO_EXECUTE, NO_SCHEDULE, PREFER_NO_SCHEDULE},
    selector::Operator,
    v1::{
        Affinity, LabelSelector, NodeSelectorTerm, PodAffinityTerm, PodSpec, Taint, Toleration,
        TopologySpreadConstraint, WeightedPodAffinityTerm,
    },
};

const EFFECTS: [&str; 3] = [NO_SCHEDULE, PREFER_NO_SCHEDULE, NO_EXECUTE];

pub(super) fn pod(validator: &mut Validator, spec: &PodSpec) {
    labels(validator, "nodeSelector", &spec.node_selector);
    validator.each("tolerations", &spec.tolerations, toleration);
    validator.each("topologySpreadConstraints", &spec.topology_spread_constraints, spread);
    let pairs: Vec<String> = spec
        .topology_spread_constraints
        .iter()
        .map(|one| format!("{} {}", one.topology_key, one.when_unsatisfiable))
        .collect();
    validator.unique("topologySpreadConstraints", "", pairs.iter().map(String::as_str));
    validator.each("schedulingGates", &spec.scheduling_gates, |validator, gate| {
        validator.check_format("name", &gate.name, qualified_name)
    });
    validator.unique("schedulingGates", "name", spec.scheduling_gates.iter().map(|gate| gate.name.as_str()));
    validator.if_set("affinity", spec.affinity.as_deref(), affinity);
    validator.check_format_if_set("priorityClassName", &spec.priority_class_name, dns_subdomain);
    validator.word("preemptionPolicy", &spec.preemption_policy, &["PreemptLowerPriority", "Never"]);
}

fn toleration(validator: &mut Validator, toleration: &Toleration) {
    validator.check_format_if_set("key", &toleration.key, qualified_name);
    validator.word("operator", &toleration.operator, &["Equal", "Exists"]);
    if toleration.key.is_empty() && toleration.operator != "Exists" {
        validator.invalid("operator", &toleration.operator, "want Exists where there is no key");
    }
    match toleration.operator.as_str() {
        "Exists" if !toleration.value.is_empty() => {
            validator.invalid("value", &toleration.value, "want none with Exists")
        }
        _ => validator.check_format("value", &toleration.value, label_value),
    }

    validator.word("effect", &toleration.effect, &EFFECTS);
    if let Some(seconds) = toleration.toleration_seconds
        && toleration.effect != NO_EXECUTE
    {
        validator.invalid("tolerationSeconds", seconds, "want it with effect NoExecute only");
    }
}

pub(super) fn taint(validator: &mut Validator, taint: &Taint) {
    validator.check_format("key", &taint.key, qualified_name);
    validator.check_format("value", &taint.value, label_value);
    validator.must_be("effect", &taint.effect, &EFFECTS);
}

fn affinity(validator: &mut Validator, affinity: &Affinity) {
    validator.if_set("nodeAffinity", affinity.node_affinity.as_ref(), |validator, nodes| {
        let required = nodes.required_during_scheduling_ignored_during_execution.as_ref();
        validator.if_set("requiredDuringSchedulingIgnoredDuringExecution", required, |validator, selector| {
            if selector.node_selector_terms.is_empty() {
                validator.missing("nodeSelectorTerms", "want at least one term, without any no node matches");
            }
            validator.each("nodeSelectorTerms", &selector.node_selector_terms, node_term);
        });

        let preferred = &nodes.preferred_during_scheduling_ignored_during_execution;
        validator.each("preferredDuringSchedulingIgnoredDuringExecution", preferred, |validator, one| {
            validator.between("weight", one.weight.into(), 1, 100);
            match &one.preference {
                Some(term) => validator.within("preference", |validator| node_term(validator, term)),
                None => validator.missing("preference", "want a term"),
            }
        });
    });

    let pods = affinity.pod_affinity.as_ref().map(|pods| {
        let required = &pods.required_during_scheduling_ignored_during_execution;
        ("podAffinity", required, &pods.preferred_during_scheduling_ignored_during_execution)
    });
    let against = affinity.pod_anti_affinity.as_ref().map(|pods| {
        let required = &pods.required_during_scheduling_ignored_during_execution;
        ("podAntiAffinity", required, &pods.preferred_during_scheduling_ignored_during_execution)
    });

    for (field, required, preferred) in pods.into_iter().chain(against) {
        validator.within(field, |validator| {
            validator.each("requiredDuringSchedulingIgnoredDuringExecution", required, pod_term);
            validator.each("preferredDuringSchedulingIgnoredDuringExecution", preferred, weighted_pod_term);
        });
    }
}

fn node_term(validator: &mut Validator, term: &NodeSelectorTerm) {
    validator.each("matchExpressions", &term.match_expressions, |validator, one| {
        validator.check_format("key", &one.key, qualified_name);
        match Operator::parse(&one.operator) {
            None => validator.invalid("operator", &one.operator, "want In, NotIn, Exists, DoesNotExist, Gt or Lt"),
            Some(operator) => {
                if let Err(wanted) = operator.check_values(&one.values) {
                    validator.invalid("values", one.values.join(","), format!("{} {wanted}", one.operator));
                }
            }
        }
        validator.each("values", &one.values, |validator, value| validator.check_format("", value, label_value));
    });
    validator.each("matchFields", &term.match_fields, |validator, one| {
        validator.must_be("key", &one.key, &[FIELD_NODE_NAME]);
        validator.must_be("operator", &one.operator, &["In", "NotIn"]);
        match one.values.as_slice() {
            [name] => validator.check_format("values[0]", name, dns_subdomain),
            values => validator.invalid("values", values.join(","), "want exactly one name of a node"),
        }
    });
}

fn weighted_pod_term(validator: &mut Validator, weighted: &WeightedPodAffinityTerm) {
    validator.between("weight", weighted.weight.into(), 1, 100);
    match &weighted.pod_affinity_term {
        Some(term) => validator.within("podAffinityTerm", |validator| pod_term(validator, term)),
        None => validator.missing("podAffinityTerm", "want a term"),
    }
}

fn pod_term(validator: &mut Validator, term: &PodAffinityTerm) {
    topology_key(validator, &term.topology_key);
    label_selector(validator, "labelSelector", term.label_selector.as_ref());
    label_selector(validator, "namespaceSelector", term.namespace_selector.as_ref());
    validator.each("namespaces", &term.namespaces, |validator, name| validator.check_format("", name, dns_label));
    let selector = term.label_selector.as_ref();
    label_keys(validator, "matchLabelKeys", &term.match_label_keys, selector);
    label_keys(validator, "mismatchLabelKeys", &term.mismatch_label_keys, selector);
    for key in term.mismatch_label_keys.iter().filter(|key| term.match_label_keys.contains(key)) {
        validator.invalid("mismatchLabelKeys", key, "is in matchLabelKeys too");
    }
}

fn topology_key(validator: &mut Validator, key: &str) {
    if key.is_empty() {
        validator.missing("topologyKey", "want a node label such as kubernetes.io/hostname");
    } else {
        validator.check_format("topologyKey", key, qualified_name);
    }
}

fn label_keys(validator: &mut Validator, field: &str, keys: &[String], selector: Option<&LabelSelector>) {
    if !keys.is_empty() && selector.is_none() {
        validator.report(field, "want a labelSelector beside it");
    }

    validator.each(field, keys, |validator, key| {
        validator.check_format("", key, qualified_name);
        let used = selector.is_some_and(|selector| {
            selector.match_labels.contains_key(key) || selector.match_expressions.iter().any(|one| one.key == *key)
        });
        if used {
            validator.invalid("", key, "is in the labelSelector too");
        }
    });
}

fn spread(validator: &mut Validator, constraint: &TopologySpreadConstraint) {
    validator.between("maxSkew", constraint.max_skew.into(), 1, i32::MAX.into());
    topology_key(validator, &constraint.topology_key);
    validator.must_be("whenUnsatisfiable", &constraint.when_unsatisfiable, &["DoNotSchedule", "ScheduleAnyway"]);
    if let Some(domains) = constraint.min_domains {
        validator.between("minDomains", domains.into(), 1, i32::MAX.into());
        if constraint.when_unsatisfiable != "DoNotSchedule" {
            validator.invalid("minDomains", domains, "want it with whenUnsatisfiable: DoNotSchedule only");
        }
    }

    validator.word("nodeAffinityPolicy", &constraint.node_affinity_policy, &["Honor", "Ignore"]);
    validator.word("nodeTaintsPolicy", &constraint.node_taints_policy, &["Honor", "Ignore"]);
    label_selector(validator, "labelSelector", constraint.label_selector.as_ref());
    label_keys(validator, "matchLabelKeys", &constraint.match_label_keys, constraint.label_selector.as_ref());
}
