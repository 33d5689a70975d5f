//! The `minictl describe` output for a Sidecar or ClusterSidecar: the container that it injects into pods, how one
//! version replaces another (the "handover"), and its rollout.

use minipod_proto::sidecars::{Rollout, Sidecar, Status, Template};
use minipod_proto::v1::{Event, Time};

use super::{Page, object_condition, one_container, volume};
use crate::rollouts::view::sidecar::{counts, history, labels};
use crate::view::table::Table;

/// Describes a Sidecar or a ClusterSidecar with its events. For its files, only the sizes are shown.
pub fn sidecar(sidecar: &Sidecar, events: &[Event], now: Time) -> String {
    let mut page = Page::begin(&sidecar.metadata, now);
    let spec = &sidecar.spec;
    page.field("Selector", labels(spec.selector.as_ref()).as_deref().unwrap_or("<all>"));
    if sidecar.metadata.namespace.is_empty() {
        let namespaces = labels(spec.namespace_selector.as_ref());
        page.field("Namespaces", namespaces.as_deref().unwrap_or("<all except kube-system>"));
    }

    page.field("Attach", &format!("{:?}", spec.attach));
    page.field("Hand-over", &format!("{:?}", spec.handover));
    page.within("Rollout", |page| {
        let Rollout { steps, pause_seconds, deadline_seconds, auto_rollback, max_unavailable, first } = &spec.rollout;
        page.field("Steps", &steps.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "));
        page.field("First pods", labels(first.as_ref()).as_deref().unwrap_or("<the oldest>"));
        let limit = max_unavailable.as_ref().map_or("25%".to_owned(), ToString::to_string);
        page.field("At a time", &format!("{limit} of a workload's pods, if they can become unready"));
        page.field("Pause", &format!("at least {pause_seconds} s after each step"));
        page.field("Deadline", &format!("{deadline_seconds} s for a step"));
        page.field("Auto rollback", &auto_rollback.to_string());
        page.field("Paused", &spec.paused.to_string());
    });
    page.within("Injected sidecar", |page| helper(page, &spec.template, now));
    release(&mut page, &sidecar.status, now);
    page.end(events, now)
}

fn helper(page: &mut Page, template: &Template, now: Time) {
    page.field("Name", &template.container.name);
    one_container(page, &template.container, None, now);
    page.field("Start", &format!("{:?}, position {}", template.order.start, template.order.position));
    let required = template.required.map(|required| required.to_string());
    page.field("Required", required.as_deref().unwrap_or("only in pods that are created with it"));
    page.field("Pod's token", &template.service_account_token.to_string());
    for secret in &template.image_pull_secrets {
        page.field("Pull secret", format!("{}/{}", secret.namespace, secret.name).trim_start_matches('/'));
    }
    for own in &template.volumes {
        page.field("Volume", &format!("{} ({})", own.name, volume(own)));
    }
    for (path, content) in &template.files {
        page.field("File", &format!("{path} ({} bytes)", content.len()));
    }
}

fn release(page: &mut Page, status: &Status, now: Time) {
    page.field("Status", &format!("{:?}", status.phase));
    page.field_if_set("Message", &status.message);
    page.field("Revision", &status.revision.to_string());
    if let Some(image) = status.find(status.revision).and_then(|revision| revision.image.as_ref()) {
        page.field("Image ID", if image.digest.is_empty() { &image.id } else { &image.digest });
    }

    page.field("Selected pods", &status.selected_pods.to_string());
    page.field("Progress", &counts(status));
    if let Some(end) = status.watch_until {
        page.field("Observed until", &end.to_string());
    }

    if !status.problems.is_empty() {
        let mut table = Table::new(&["Pod", "Reason", "Message"]);
        for problem in &status.problems {
            table.row([&problem.pod, &problem.reason, &problem.message].map(String::clone));
        }
        page.within("Problems", |page| page.table(&table));
    }

    page.conditions(&status.conditions, object_condition, now);
    page.within("Revisions", |page| {
        page.table(&history(status, now));
        for revision in status.revisions.iter().filter(|revision| !revision.failure.is_empty()) {
            page.line(&format!("revision {} has failed: {}", revision.number, revision.failure));
        }
    });
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Time;

    use crate::rollouts::view::sidecar::tests::sidecar as example;

    #[test]
    fn describe_shows_the_spec_the_rollout_and_the_history() {
        let expected = r"Name:              logs
Namespace:         shop
Labels:            <none>
Annotations:       <none>
Selector:          app=web
Attach:            NewPods
Hand-over:         Restart
Rollout:
  Steps:           1, 100%
  First pods:      <the oldest>
  At a time:       25% of a workload's pods, if they can become unready
  Pause:           at least 10 s after each step
  Deadline:        120 s for a step
  Auto rollback:   true
  Paused:          false
Injected sidecar:
  Name:            collector
  Image:           tail:5
  Start:           BeforeApp, position 0
  Required:        only in pods that are created with it
  Pod's token:     false
  File:            /etc/\u{1b}[2J (4 bytes)
Status:            Progressing
Message:           the state
Revision:          5
Selected pods:     9
Progress:          3 of 9 pods updated, 8 ready
Revisions:
  REVISION   STATUS        IMAGE    AGE   CHANGE-CAUSE
  1          Released      tail:1   50s   first
  2          Failed        tail:2   50s   <none>
  3          Unfinished    tail:3   50s   <none>
  4          Stable        tail:4   50s   <none>
  5          Progressing   tail:5   50s   <none>
  revision 2 has failed: no image
Events:            <none>
";
        assert_eq!(crate::commands::describe::view::sidecar(&example(|_| {}), &[], Time::from_unix(60, 0)), expected);
    }
}
