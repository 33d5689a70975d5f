//! `minictl why` for a Sidecar: the state of its rollout, the pods that lack the injected container, and the user's
//! next step.

use std::collections::BTreeMap;

use minipod_proto::sidecars::{Phase, PodProblem, Sidecar, Status};

use super::reasons::{self, Effect};
use super::{argument, is_observed, labels, undo_target};
use crate::view::text::in_namespace;

/// Maximum number of pods that are shown for one reason.
const PODS: usize = 3;

/// The lines of the explanation.
pub fn lines(sidecar: &Sidecar) -> Vec<String> {
    let status = &sidecar.status;
    let name = sidecar.source().to_ascii_lowercase();
    if !is_observed(sidecar) {
        return vec![format!("{name}: the controller has not seen the last change yet")];
    }

    let mut lines = vec![
        format!("{name}: {:?}, {} of {} sidecars are ready", status.phase, status.ready_pods, status.pods),
        format!("  {}", status.message),
    ];
    lines.extend(status.watch_until.map(|end| format!("  this step is observed at least until {end}")));
    lines.extend(unreached(sidecar).map(|text| format!("  {text}")));
    lines.extend(log_hint(status, &sidecar.metadata.namespace));
    lines.extend(problems(status));
    lines.extend(next_steps(sidecar));
    lines
}

/// Says where to find a failed revision's log. The node keeps it as the container's previous log.
fn log_hint(status: &Status, namespace: &str) -> Option<String> {
    let stable = status.find(status.stable_revision).filter(|_| status.phase == Phase::RolledBack)?;
    status.find(status.revision)?.image.as_ref()?;
    let pod = in_namespace("POD", if namespace.is_empty() { "NAMESPACE" } else { namespace });
    Some(format!("  its output, if it has run: minictl logs {pod} -c {} --previous", stable.template.container.name))
}

/// If a Sidecar selects no pods, says where matching pods would have to be.
fn unreached(sidecar: &Sidecar) -> Option<String> {
    let Sidecar { metadata, spec, status, .. } = sidecar;
    let scope = match (metadata.namespace.as_str(), labels(spec.namespace_selector.as_ref())) {
        ("", None) => "outside of kube-system".to_owned(),
        ("", Some(labels)) => format!("in a namespace with the labels {labels}"),
        (namespace, _) => format!("in the namespace {namespace}"),
    };
    let with = labels(spec.selector.as_ref()).map(|labels| format!(" with the labels {labels}"));
    (status.selected_pods == 0).then(|| format!("no pod{} runs {scope}", with.unwrap_or_default()))
}

/// The problem pods listed in the status, grouped by reason.
fn problems(status: &Status) -> Vec<String> {
    let mut groups: BTreeMap<&str, Vec<&PodProblem>> = BTreeMap::new();
    for problem in &status.problems {
        groups.entry(&problem.reason).or_default().push(problem);
    }

    let mut lines = Vec::new();
    let mut unlisted = status.waiting_pods + status.skipped_pods;
    for (reason, pods) in groups {
        let (effect, advice) = match reasons::find(reason) {
            Some((Effect::LeftOut, advice)) => ("left out", advice.to_owned()),
            Some((effect, advice)) => {
                unlisted = unlisted.saturating_sub(pods.len());
                (if effect == Effect::Waits { "waiting" } else { "skipped" }, advice.to_owned())
            }
            None => {
                let (namespace, name) = pods[0].pod.split_once('/').unwrap_or_default();
                ("not ready", format!("minictl why {}", in_namespace(name, namespace)))
            }
        };

        lines.push(format!("  {effect} ({reason}):"));
        lines.extend(pods.iter().take(PODS).map(|problem| match problem.message.as_str() {
            "" => format!("    pod {}", problem.pod),
            message => format!("    pod {}: {message}", problem.pod),
        }));
        lines.extend((pods.len() > PODS).then(|| format!("    and {} more", pods.len() - PODS)));
        lines.push(format!("    next: {advice}"));
    }

    lines.extend((unlisted > 0).then(|| format!("  and {unlisted} more waiting or skipped")));
    lines
}

fn next_steps(sidecar: &Sidecar) -> Vec<String> {
    let name = argument(sidecar);
    match sidecar.status.phase {
        Phase::Complete => Vec::new(),
        Phase::Progressing | Phase::RollingBack => vec![format!("next: minictl rollout status {name}")],
        Phase::Paused => vec![format!("next: minictl rollout resume {name}")],
        Phase::RolledBack | Phase::Failed => vec![
            "next: correct the spec and apply it".to_owned(),
            format!("  or try the same spec again: minictl rollout restart {name}"),
            match undo_target(&sidecar.status).map(|revision| revision.number) {
                None => format!("  or remove the sidecar: minictl delete {name}"),
                Some(stable) => format!("  or write revision {stable} into the spec: minictl rollout undo {name}"),
            },
        ],
    }
}
