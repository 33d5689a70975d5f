//! `minictl why` for a Sidecar: the state of its release, the pods that lack the helper, and the user's next step.

use std::collections::BTreeMap;

use minipod_proto::sidecars::{Attach, Phase, PodProblem, Sidecar, Status};

use super::{argument, in_namespace, is_observed, labels};

/// Maximum number of pods that are shown for one reason.
const PODS: usize = 3;

const WAITING: &str = "waiting";
const SKIPPED: &str = "skipped";

/// The controller's reasons, each with its effect on a pod and with advice. All other reasons come from the nodes.
const REASONS: [(&str, &str, &str); 8] = [
    ("NoRoom", WAITING, "make room on the node or in the quota, or lower the helper's requests"),
    ("Delayed", WAITING, "remove the cause; the controller tries again by itself"),
    ("NodeNotReady", WAITING, "bring the node back: minictl get nodes"),
    ("NodeTooOld", WAITING, "upgrade the node's agent: minictl version"),
    ("MissingVolume", SKIPPED, "add the volume to these pods, or leave them out of spec.selector"),
    ("NameConflict", SKIPPED, "give the helper's container or volume another name"),
    ("Invalid", SKIPPED, "change the helper, or leave these pods out of spec.selector"),
    ("Refused", SKIPPED, "change the helper, or the rule that refuses it"),
];

/// The lines of the explanation.
#[must_use]
pub fn lines(sidecar: &Sidecar) -> Vec<String> {
    let (status, name) = (&sidecar.status, sidecar.source().to_ascii_lowercase());
    if !is_observed(sidecar) {
        return vec![format!("{name}: the controller has not seen the last change yet")];
    }
    let mut lines = vec![
        format!("{name}: {:?}, {} of {} helpers are ready", status.phase, status.ready_pods, status.pods),
        format!("  {}", status.message),
    ];
    lines.extend(unreached(sidecar).map(|text| format!("  {text}")));
    lines.extend(log_hint(status));
    lines.extend(problems(status));
    lines.extend(next_steps(sidecar));
    lines
}

/// Says where the output of a failed revision is. The node keeps it as that of the previous run.
fn log_hint(status: &Status) -> Option<String> {
    let stable = status.find(status.stable_revision).filter(|_| status.phase == Phase::RolledBack)?;
    status.find(status.revision)?.image.as_ref()?;
    Some(format!("  its output, if it has run: minictl logs POD -c {} --previous", stable.template.container.name))
}

/// Explains why pods have no helper although nothing has failed.
fn unreached(sidecar: &Sidecar) -> Option<String> {
    let Sidecar { metadata, spec, status, .. } = sidecar;
    if status.selected_pods == 0 {
        let place = match (metadata.namespace.as_str(), labels(spec.namespace_selector.as_ref())) {
            ("", None) => "outside of kube-system".to_owned(),
            ("", Some(labels)) => format!("in a namespace with the labels {labels}"),
            (namespace, _) => format!("in the namespace {namespace}"),
        };
        let with = labels(spec.selector.as_ref()).map(|labels| format!(" with the labels {labels}"));
        return Some(format!("no pod{} runs {place}", with.unwrap_or_default()));
    }
    let without = status.selected_pods.saturating_sub(status.pods + status.skipped_pods);
    (without > 0 && spec.attach == Attach::NewPods).then(|| {
        format!(
            "{without} of {} selected pods are older than the Sidecar: replace them, or set attach: Running",
            status.selected_pods
        )
    })
}

/// The pods of the status, grouped by their reasons.
fn problems(status: &Status) -> Vec<String> {
    let mut groups: BTreeMap<&str, Vec<&PodProblem>> = BTreeMap::new();
    for problem in &status.problems {
        groups.entry(&problem.reason).or_default().push(problem);
    }
    let (mut lines, mut unlisted) = (Vec::new(), status.waiting_pods + status.skipped_pods);
    for (reason, pods) in groups {
        let (effect, advice) = match REASONS.iter().find(|(known, ..)| *known == reason) {
            Some(&(_, effect, advice)) => {
                unlisted = unlisted.saturating_sub(pods.len());
                (effect, advice.to_owned())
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
            match sidecar.status.stable_revision {
                0 => format!("  or remove the helper: minictl delete {name}"),
                stable => format!("  or write revision {stable} into the spec: minictl rollout undo {name}"),
            },
        ],
    }
}
