//! Tests of `minictl logs` for deleted ("gone") pods, whose logs the nodes retain, against a fake API server. A
//! "silent" node is an unreachable one.

use minipod_client::fake::Fake;
use minipod_proto::v1::{RetainedContainer, RetainedPod, RetainedPodList, RetainedRun, Time};

use crate::support::*;

/// A pod of the CronJob `night` with the containers `init` and `app`. The previous run of `app` exited with
/// `exit_code`.
fn gone(fake: &Fake, (name, uid): (&str, &str), hours_ago: i64, exit_code: i32) -> RetainedPod {
    let finished_at = Some(Time::from(minipod_clock::now()).plus_seconds(-hours_ago * 3_600));
    let run = |code| {
        Some(RetainedRun { exit_code: Some(code), has_failed: code != 0, finished_at, ..RetainedRun::default() })
    };
    for container in ["init", "app"] {
        fake.log(&format!("default/{uid}/{container}"), &format!("{container} of {uid}\n"));
    }

    RetainedPod {
        namespace: "default".into(),
        name: name.into(),
        uid: uid.into(),
        node: "node-a\u{1b}[2J".into(),
        workloads: vec!["CronJob/night".into()],
        has_failed: exit_code != 0,
        containers: vec![
            RetainedContainer { name: "init".into(), last: run(0), previous: None },
            RetainedContainer { name: "app".into(), last: run(0), previous: run(exit_code) },
        ],
        default_container: "app".into(),
        ..RetainedPod::default()
    }
}

async fn logs(fake: &Fake, words: &str) -> CommandOutput {
    minictl(fake, &["logs"].into_iter().chain(words.split(' ')).collect::<Vec<_>>()).await
}

#[tokio::test]
async fn deleted_pods_are_found_by_name_or_workload() {
    let fake = fake().await;
    let pods = vec![gone(&fake, ("a", "new"), 4, 0), gone(&fake, ("a", "old"), 9, 3), gone(&fake, ("b", "mid"), 5, 0)];
    let silent_nodes = [("node-b".to_owned(), "it did not respond in time".to_owned())].into();
    fake.gone_pods(RetainedPodList { pods, silent_nodes, ..RetainedPodList::default() });
    fake.put(running("b"));
    fake.log("default/b/main", "alive\n");
    logs(&fake, "mistyped").await;
    assert_eq!(fake.calls("find_gone_pods"), 0, "only --gone asks the nodes");

    for (words, stdout, stderr) in [
        ("a --gone", "app of new\n", "pod a is gone. It ended 4h ago"),
        ("a --gone --all-containers", "init of new\napp of new\n", "the deleted pods of node node-b are missing"),
        ("a --gone --all-containers -p", "app of new\n", "container \"init\" of pod a has no previous run"),
        ("a --uid ol -p", "app of old\n", "exit code 3 before the last restart"),
        ("a -p", "app of new\n", "pod a is gone"),
        ("b", "alive\n", ""),
        ("b --gone -c init", "init of mid\n", "pod b is gone"),
        ("cj/night --gone", "app of old\n", "add -c app -p"),
        ("cj/night --gone --since 6h", "app of new\n", "2 deleted pods match"),
        ("cj/night --gone --all-pods", "[pod/a/app] app of old\n[pod/b/app] app of mid\n[pod/a/app] app of new\n", ""),
    ] {
        let ran = logs(&fake, words).await;
        assert_eq!(ok(&ran), stdout, "{words}");
        assert!(ran.stderr.contains(stderr) && !ran.stderr.contains('\u{1b}'), "{words}: {}", ran.stderr);
    }

    ok(&logs(&fake, "a --gone --tail=5 --timestamps --since=1m").await);
    let request = fake.log_requests().pop().expect("a request");
    assert_eq!((request.tail_lines, request.timestamps, request.since_seconds), (Some(5), true, Some(60)));

    for words in ["--gone", "cronjob/night --list"] {
        let ran = logs(&fake, words).await;
        let uids: Vec<&str> = ok(&ran).lines().filter_map(|row| row.split_whitespace().nth(1)).collect();
        assert_eq!(uids, ["UID", "new", "mid", "old"], "{words}");
    }

    for (words, code, stderr) in [
        // A script that waits for the next pod of this name must not get the lines of the last one.
        ("a", 1, "minictl logs a --gone -n default"),
        ("mistyped -p", 1, "minictl logs mistyped --gone -n default"),
        ("job/c", 1, "minictl logs job/c --gone -n default"),
        ("deploy/night --gone", 1, "it is unknown whether a node keeps logs of deleted pods for deploy/night"),
        ("deploy/night --list", 0, "1 of the nodes did not respond"),
        ("a --uid mid", 1, "the deleted pods have the uids new, old"),
        ("cj/night --gone --since 1h", 1, "leave out --since"),
        ("a --pod-running-timeout=1s", 1, "default/a"),
        // The pod exists, so the log of an earlier pod would mislead.
        ("b -c app", 1, "no log of default/b/app"),
        ("svc/night --gone", 2, "want a pod or a workload"),
        ("-l app=night --gone", 2, "--selector"),
    ] {
        let ran = logs(&fake, words).await;
        assert!(
            ran.code == Some(code) && ran.stdout.is_empty() && ran.stderr.contains(stderr),
            "{words}: {}",
            ran.stderr
        );
    }
}
