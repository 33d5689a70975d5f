//! Translates `restart` into what the node does when a container exits.

use std::collections::BTreeMap;

use minipod_compose_file::{DependencyCondition, HealthTest, RestartRule};
use minipod_proto::container_exits::{ANNOTATION, ExitPolicy, RestartCondition};
use serde_json::json;

use crate::{
    draft::{PodDraft, PodMember, ProjectDraft},
    groups::ServiceGroup,
};

/// Gives the containers of a Deployment their policies. Call it when the pod has all its containers.
pub(crate) fn apply(draft: &mut ProjectDraft, group: &ServiceGroup, pod: &mut PodDraft) {
    if group.is_one_off {
        return;
    }

    let mut policies = BTreeMap::new();
    for member in &group.members {
        let mut policy = ExitPolicy::default();
        let is_sidecar = pod.spec.init_containers.iter().any(|container| container.name == member.id);
        if !is_sidecar {
            policy = policy_of(member);
            policy.server = policy.restart != RestartCondition::Always && is_server(draft, member);
        } else if let Some(restart) = member.service.restart.as_ref().filter(|restart| may_end(restart.value)) {
            let message = "the service starts again whenever it ends, because another one in its pod waits for it";
            draft.diagnostics.note(&restart.location, member.key("restart"), message);
        }

        policies.insert(member.id.as_str(), policy);
    }

    pod.annotations.insert(ANNOTATION.to_owned(), json!(policies).to_string());
}

fn may_end(rule: RestartRule) -> bool {
    matches!(rule, RestartRule::No | RestartRule::OnFailure { .. })
}

fn policy_of(member: &PodMember) -> ExitPolicy {
    let mut policy = ExitPolicy::default();
    match member.service.restart.as_ref().map(|restart| restart.value) {
        None | Some(RestartRule::No) => policy.restart = RestartCondition::Never,
        Some(RestartRule::OnFailure { max_retries }) => {
            policy.restart = RestartCondition::OnFailure;
            // For Docker, a limit of 0 means none.
            policy.max_restarts = max_retries.filter(|limit| *limit > 0);
        }
        // `compose stop` removes the pods, so a stopped service stays stopped with both.
        Some(RestartRule::Always | RestartRule::UnlessStopped) => policy.restart = RestartCondition::Always,
    }

    policy
}

/// Whether the file shows that clients need the service. The image does not count, because a migration often shares it
/// with the app.
fn is_server(draft: &ProjectDraft, member: &PodMember) -> bool {
    let service = member.service;
    let has_check = service.healthcheck.as_ref().is_some_and(|check| !matches!(check.value.test, HealthTest::Disabled));
    let mut dependencies = draft.project.services.values().filter_map(|other| other.depends_on.get(member.name));

    has_check
        || !service.ports.is_empty()
        || !service.expose.is_empty()
        || !member.extension.hosts.is_empty()
        || member.extension.sleep.is_some()
        || dependencies.any(|dependency| dependency.value.condition == DependencyCondition::Healthy)
}
