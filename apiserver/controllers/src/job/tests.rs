//! Tests the timing of Jobs, and their counts when writes are lost.

use crate::fake::{Cluster, TEMPLATE};

fn job(fields: &str) -> String {
    format!("kind: Job\nmetadata: {{name: a}}\nspec: {{{fields}, {TEMPLATE}}}")
}

#[test]
fn the_backoff_after_a_failure_doubles() {
    let mut cluster = Cluster::with(&job("backoffLimit: 3"));
    for pause_s in [10, 20, 40] {
        assert!(cluster.set_phase("", "Failed").pass(pause_s - 1).pending().is_empty(), "{pause_s}");
        assert_eq!(cluster.pass(1).pending().len(), 1, "{pause_s}");
    }
    assert_eq!(cluster.set_phase("", "Failed").column("Job", "/status/conditions/1/reason"), "BackoffLimitExceeded");
}

#[test]
fn each_pod_counts_once_whichever_writes_get_lost() {
    for mode in ["NonIndexed", "Indexed", "Indexed, backoffLimitPerIndex: 2"] {
        for every in 2..8 {
            let mut cluster = Cluster::with(&job(&format!("completions: 6, parallelism: 2, completionMode: {mode}")));
            cluster.loses_every = every;
            let mut runs = 0;
            while let Some(pod) = cluster.pass(100).pending().first() {
                runs += 1;
                cluster.set_phase(pod, if runs == 3 { "Failed" } else { "Succeeded" }).delete(&format!("Pod {pod}"));
            }

            let status =
                ["succeeded", "failed", "conditions/1/type"].map(|it| cluster.column("Job", &format!("/status/{it}")));
            assert_eq!(
                (runs, status.join(" "), cluster.names("Pod")),
                (7, "6 1 Complete".into(), String::new()),
                "{mode} {every}"
            );
        }
    }
}

#[test]
fn a_deleted_pod_without_a_node_fails_and_is_replaced() {
    let mut cluster = Cluster::with(&job("podReplacementPolicy: Failed"));
    let first = cluster.names("Pod");
    cluster.delete(&format!("Pod {first}")).pass(5).pass(15);
    assert_eq!((cluster.column("Job", "/status/failed").as_str(), cluster.all("Pod").len()), ("1", 1));
    assert_ne!(cluster.names("Pod"), first);
}

#[test]
fn a_replacement_never_has_the_name_of_an_earlier_pod() {
    let ignore = "podFailurePolicy: {rules: [{action: Ignore, onPodConditions: [{type: Ready, status: 'False'}]}]}";
    for mode in ["NonIndexed", "Indexed"] {
        for policy in ["backoffLimit: 9", ignore] {
            let mut cluster = Cluster::with(&job(&format!("completions: 1, completionMode: {mode}, {policy}")));
            let mut names = Vec::new();
            for _ in 0..4 {
                let name = cluster.names("Pod");
                assert!(!name.is_empty() && !names.contains(&name), "{mode} {policy}: {name} after {names:?}");
                cluster.set_phase("", "Failed").delete(&format!("Pod {name}")).pass(100);
                names.push(name);
            }
        }
    }
}

#[test]
fn pods_are_replaced_after_the_clock_was_ahead() {
    let mut cluster = Cluster::with(&job("backoffLimit: 3"));
    assert_eq!(cluster.set_clock_back(86_400).set_phase("", "Failed").pending().len(), 1);
    assert!(cluster.set_phase("", "Failed").pass(19).pending().is_empty(), "later failures have their pause");
    assert_eq!(cluster.pass(1).pending().len(), 1);

    let mut cluster = Cluster::with(&job("podReplacementPolicy: Failed"));
    cluster.delete(&format!("Pod {}", cluster.names("Pod"))).set_clock_back(86_400).pass(5).pass(15);
    assert_eq!((cluster.column("Job", "/status/failed").as_str(), cluster.pending().len()), ("1", 1));
}

#[test]
fn the_deadline_begins_again_after_the_clock_was_ahead() {
    let mut cluster = Cluster::with(&job("activeDeadlineSeconds: 100"));
    assert_eq!(cluster.set_clock_back(86_400).pass(99).column("Job", "/status/conditions/0/reason"), "");
    assert_eq!(cluster.pass(1).column("Job", "/status/conditions/0/reason"), "DeadlineExceeded");
}

#[test]
fn booting_with_a_clock_in_the_past_does_not_change_the_deadline() {
    let mut cluster = Cluster::with(&job("activeDeadlineSeconds: 100"));
    for back_s in [1_800_000_000, -1_800_000_000] {
        cluster.set_clock_back(back_s).patch("Job a", &format!("metadata: {{labels: {{a: b{back_s}}}}}")).pass(10);
    }
    assert_eq!(cluster.pass(79).column("Job", "/status/conditions/0/reason"), "");
    assert_eq!(cluster.pass(1).column("Job", "/status/conditions/0/reason"), "DeadlineExceeded");
}

#[test]
fn a_finished_job_keeps_its_ttl_when_the_clock_jumps() {
    for days in [-999, -1, 1, 999] {
        let mut cluster = Cluster::with(&job("ttlSecondsAfterFinished: 100"));
        cluster.set_phase("", "Succeeded").set_clock_back(days * 86_400).patch("Job a", "metadata: {labels: {a: b}}");
        assert_eq!(cluster.pass(99).names("Job"), "a", "{days}");
        assert_eq!(cluster.pass(1).names("Job"), "", "{days}");
    }
}

#[test]
fn an_index_fails_at_its_limit_after_the_clock_was_ahead() {
    let mut cluster = Cluster::with(&job("completions: 1, completionMode: Indexed, backoffLimitPerIndex: 3"));
    cluster.set_clock_back(86_400);
    for _ in 0..6 {
        cluster.set_phase("", "Failed").pass(100);
    }
    assert_eq!((cluster.column("Job", "/status/failedIndexes").as_str(), cluster.all("Pod").len()), ("0", 4));
}

#[test]
fn a_suspended_job_loses_its_start_and_resumes_with_its_new_template() {
    let mut cluster = Cluster::with(&job("activeDeadlineSeconds: 100"));
    assert_ne!(cluster.pass(90).column("Job", "/status/startTime"), "");
    cluster.patch("Job a", "spec: {suspend: true}").pass(200);
    assert_eq!(cluster.column("Job", "/status/conditions/0/reason"), "JobSuspended");
    assert!(cluster.all("Job")[0]["status"]["startTime"].is_null());

    let containers = "containers: [{name: a, image: a, resources: {requests: {cpu: 200m}}}]";
    cluster.patch("Job a", &format!("spec: {{suspend: false, template: {{spec: {{{containers}}}}}}}")).pass(99);
    assert_eq!(cluster.column("Pod", "/spec/containers/0/resources/requests/cpu"), "200m");
    assert_eq!(cluster.column("Job", "/status/conditions/1/reason"), "");
    assert_eq!(cluster.pass(1).column("Job", "/status/conditions/1/reason"), "DeadlineExceeded");
}

#[test]
fn each_suspension_and_each_resumption_has_one_event() {
    let mut cluster = Cluster::with(&job("parallelism: 2"));
    for suspend in [true, false, true] {
        cluster.patch("Job a", &format!("spec: {{suspend: {suspend}}}")).pass(100);
    }
    cluster.reasons.retain(|reason| !reason.starts_with("Successful"));
    assert_eq!(cluster.reasons, ["Suspended", "Resumed", "Suspended"]);
}
