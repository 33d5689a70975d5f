//! Builds pods with affinity, anti-affinity and topology spread rules. The unit tests of these rules use this file too.
//!
//! Each rule has a node label `key`. The nodes with the same value of this label form a *domain*, such as a zone.
#![allow(dead_code)]

use minipod_proto::v1::{LabelSelector, Pod, PodAffinityTerm, TopologySpreadConstraint};

/// Selects the pods whose label `app` has this value.
pub fn selector(app: &str) -> Option<LabelSelector> {
    let match_labels = [("app".to_owned(), app.to_owned())].into();
    Some(LabelSelector { match_labels, ..LabelSelector::default() })
}

/// The pods of `app` in the same domain of the node label `key`.
pub fn term(app: &str, key: &str) -> PodAffinityTerm {
    PodAffinityTerm { topology_key: key.into(), label_selector: selector(app), ..PodAffinityTerm::default() }
}

/// Adds a required anti-affinity to a pod.
pub fn with_anti_affinity(mut pod: Pod, app: &str, key: &str) -> Pod {
    let all = pod.spec_mut().affinity.get_or_insert_default().pod_anti_affinity.get_or_insert_default();
    all.required_during_scheduling_ignored_during_execution.push(term(app, key));
    pod
}

/// Adds a required affinity to a pod.
pub fn with_affinity(mut pod: Pod, app: &str, key: &str) -> Pod {
    let all = pod.spec_mut().affinity.get_or_insert_default().pod_affinity.get_or_insert_default();
    all.required_during_scheduling_ignored_during_execution.push(term(app, key));
    pod
}

/// Adds a required topology spread constraint: the numbers of `app`'s pods in any two domains may differ by at most
/// one.
pub fn spread(mut pod: Pod, app: &str, key: &str) -> Pod {
    pod.spec_mut().topology_spread_constraints.push(TopologySpreadConstraint {
        max_skew: 1,
        topology_key: key.into(),
        when_unsatisfiable: "DoNotSchedule".into(),
        label_selector: selector(app),
        ..TopologySpreadConstraint::default()
    });
    pod
}
