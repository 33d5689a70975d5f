//! Translates `links`. A link gives one service another name for its target, and connects the two on Docker's default
//! bridge, where services have no names otherwise.

use minipod_compose_file::ComposeService;
use serde_json::{Value, json};

use crate::{
    draft::{PodDraft, ProjectDraft},
    groups::ServiceGroup,
    names::object_name,
};

/// The prefix of the label that the pods of a service with links have. Unlike [`crate::SERVICE_LABEL`], the pods of
/// `minictl compose run` have it too.
const LINKS_PREFIX: &str = "links.compose.minipod.dev/";

/// The key and the value of the label that selects the pods which use the links of a workload.
pub(crate) fn label_of_user(workload: &str) -> (String, String) {
    (format!("{LINKS_PREFIX}{workload}"), "true".to_owned())
}

pub(crate) fn is_on_default_bridge(service: &ComposeService) -> bool {
    service.network_mode.as_ref().is_some_and(|mode| matches!(mode.value.as_str(), "bridge" | "default"))
}

/// Labels a pod that has links.
pub(super) fn label_pod(group: &ServiceGroup, pod: &mut PodDraft) {
    if group.members.iter().any(|member| !member.service.links.is_empty()) {
        pod.labels.extend([label_of_user(&group.leader().id)]);
    }
}

/// The NetworkPolicy ingress rule for the services that link to a group on the default bridge.
pub(super) fn ingress_rule(draft: &ProjectDraft, group: &ServiceGroup) -> Option<Value> {
    if !is_on_default_bridge(group.leader().service) {
        return None;
    }

    let targets = group.names();
    let mut peers = Vec::new();
    for (name, service) in &draft.project.services {
        if is_on_default_bridge(service) && service.links.iter().any(|link| targets.contains(&&*link.value.service)) {
            let (key, value) = label_of_user(&object_name(name));
            peers.push(json!({"podSelector": {"matchLabels": {key: value}}}));
        }
    }
    (!peers.is_empty()).then(|| json!({"from": peers}))
}
