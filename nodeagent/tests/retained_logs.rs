//! Tests the logs of deleted pods (`RetainedPod` in the API): the node agent retains them, even across a reboot, until
//! it runs low on disk space.
//!
//! The prefixes `i:` and `a:` mark init and app containers.

use crate::support::*;
use minipod_podshim::cleanup;
use minipod_proto::v1::retained_logs_query::Question;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{
    FindRetainedPodsRequest, LogsRequest, PodOrigins, RetainedLogsQuery, RetainedPod, RetainedPodLogsRequest,
    open_stream, pod_origins::Origin, server_message,
};
use nix::sys::signal::Signal;

const CRASH: &str = "uid-kept-crash";
const CALM: &str = "uid-kept-calm";
const AWAY: &str = "uid-kept-away";

/// Sends a query about retained logs. Returns all messages (frames) of the response, including the final one.
async fn query(node: &Node, namespace_uid: &str, question: Question) -> Vec<Frame> {
    let asked = RetainedLogsQuery { namespace_uid: namespace_uid.into(), question: Some(question) };
    let mut tunnel = node.api.open("", open_stream::Request::RetainedLogs(asked)).await;
    let mut frames = Vec::new();
    while !matches!(frames.last(), Some(Frame::End(_))) {
        frames.push(tunnel.next().await.expect("a frame"));
    }
    frames
}

async fn find(node: &Node, namespace_uid: &str, pod: &str) -> Option<RetainedPod> {
    let request = FindRetainedPodsRequest { pod: pod.into(), ..FindRetainedPodsRequest::default() };
    match query(node, namespace_uid, Question::Find(request)).await.swap_remove(0) {
        Frame::RetainedPods(mut list) => list.pods.pop(),
        other => panic!("{other:?}"),
    }
}

/// The text of a retained log, followed by the error message, if any.
async fn read(node: &Node, namespace_uid: &str, uid: &str, logs: LogsRequest) -> String {
    let logs = Some(LogsRequest { pod: uid.into(), ..logs });
    let question = Question::Logs(RetainedPodLogsRequest { logs, uid: uid.into(), node: String::new() });
    let text_of = |frame| match frame {
        Frame::Data(data) => String::from_utf8_lossy(&data).into_owned(),
        Frame::End(end) => end.message,
        other => panic!("{other:?}"),
    };
    query(node, namespace_uid, question).await.into_iter().map(text_of).collect()
}

async fn wait_retained(node: &Node, count: usize) {
    let retained = || entries(&node.data_dir().join("kept-logs"));
    node.api
        .wait_for("the kept logs", || (retained().len() == count).then_some(()), || format!("{:?}", retained()))
        .await;
}

#[test]
fn logs_outlive_their_pod_and_a_reboot_but_not_their_namespace_or_a_full_disk() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        let origin = |uid: &str, namespace_uid: &str| Origin {
            pod_uid: uid.into(),
            namespace_uid: namespace_uid.into(),
            workload: "CronJob/night".into(),
        };
        let pods = vec![origin(CRASH, "ns"), origin(CALM, "other"), origin(AWAY, "ns")];
        let all_namespaces = vec!["ns".to_owned(), "other".to_owned()];
        let origins = PodOrigins { pods, all_namespaces: all_namespaces.clone(), ..PodOrigins::default() };
        node.api.put_source("origins", server_message::Message::PodOrigins(origins)).await;
        let twice = "[ -e /v/ran ] && { echo again; echo the end; exit 0; }; touch /v/ran; echo panic; exit 3";
        let calm = "trap 'echo bye; exit 143' TERM; echo up; while :; do sleep 0.05; done";
        node.api.put(scripts(CRASH, "OnFailure", 30, &[("i:init", "echo ready"), ("a:app", twice)])).await;
        node.api.put(scripts(CALM, "Always", 30, &[("a:app", calm)])).await;
        node.api.put(scripts(AWAY, "Always", 30, &[("a:app", calm)])).await;
        node.start(&[]);
        node.wait(CRASH, "its end", |status| status.phase == "Succeeded").await;
        for uid in [CALM, AWAY] {
            node.wait_log(uid, "app", "up").await;
        }
        for uid in [CRASH, CALM] {
            node.api.delete(uid, 30).await;
            node.wait_finished(uid).await;
            node.wait_gone(uid).await;
        }
        let calm = find(&node, "other", CALM).await.expect("kept");
        assert_eq!((calm.has_failed, calm.ending().as_str()), (false, "exit code 143 (Stopped)"));
        assert_eq!(read(&node, "other", CALM, LogsRequest::default()).await, "up\nbye\n");
        let gone = PodOrigins { gone_namespaces: vec!["other".into()], ..PodOrigins::default() };
        node.api.put_source("origins", server_message::Message::PodOrigins(gone)).await;
        wait_retained(&node, 1).await;

        // As in a reboot, the pod loses its processes and its run directory. It is deleted meanwhile.
        node.end(Signal::SIGKILL);
        let run_dir = node.run_dir().join("pods").join(AWAY);
        cleanup::clean_up(&run_dir, &node.cgroup_root, AWAY).expect("its processes end");
        std::fs::remove_dir_all(run_dir).expect("removed");
        node.api.forget(AWAY).await;
        let origins = PodOrigins { all_namespaces, ..PodOrigins::default() };
        node.api.put_source("origins", server_message::Message::PodOrigins(origins)).await;
        node.start(&[]);
        node.wait_gone(AWAY).await;
        let away = find(&node, "ns", AWAY).await.expect("kept");
        assert_eq!(
            (away.ending().as_str(), &away.workloads[..]),
            ("exit code unknown", &["CronJob/night".to_owned()][..])
        );
        let crash = find(&node, "ns", CRASH).await.expect("kept");
        assert_eq!((crash.has_failed, crash.ending().as_str()), (true, "app: exit code 3 before the last restart"));
        for (uid, logs, expected) in [
            (AWAY, LogsRequest::default(), "up\n"),
            (CRASH, LogsRequest { tail_lines: Some(1), follow: true, ..LogsRequest::default() }, "the end\n"),
            (CRASH, LogsRequest { previous: true, ..LogsRequest::default() }, "panic\n"),
            (CRASH, LogsRequest { container: "init".into(), ..LogsRequest::default() }, "ready\n"),
        ] {
            assert_eq!(read(&node, "ns", uid, logs).await, expected);
        }
        assert_eq!(find(&node, "new-ns", CRASH).await, None);
        assert_eq!(
            read(&node, "new-ns", CRASH, LogsRequest::default()).await,
            "its node keeps no logs of it (any more)"
        );

        // `minictl check` reports only the retained log directories that the agent does not track.
        let lost = node.data_dir().join("kept-logs/uid-kept-lost");
        std::fs::create_dir(&lost).expect("made");
        let mut tunnel = node.api.open("", open_stream::Request::Inspect(Default::default())).await;
        let Some(Frame::Inspection(inspection)) = tunnel.next().await else { panic!("no inspection") };
        let dirs = inspection.pods.iter().map(|pod| pod.log_directory.as_str()).filter(|dir| !dir.is_empty());
        assert_eq!(dirs.collect::<Vec<_>>(), [lost.to_string_lossy()]);

        // With these thresholds, the disk always counts as too full for the unused images. The logs stay.
        node.end(Signal::SIGTERM);
        node.flags.retain(|flag| !flag.starts_with("--image-gc"));
        let full = ["--image-gc-high-threshold=1", "--image-gc-low-threshold=0", "--image-minimum-gc-age=0s"];
        node.flags.extend(full.into_iter().chain(["--housekeeping-interval-ms=100"]).map(str::to_owned));
        node.start(&[]);
        let removes_images = || node.agent_log().contains("unused images are removed").then_some(());
        node.api.wait_for("the removal of images", removes_images, || node.agent_log()).await;
        wait_retained(&node, 2).await;

        // Once an eviction threshold is crossed, the logs are removed before its grace period expires.
        node.end(Signal::SIGTERM);
        let short = ["--eviction-soft=nodefs.available<100%", "--eviction-soft-grace-period=nodefs.available=1h"];
        node.flags.extend(short.map(str::to_owned));
        node.start(&[]);
        wait_retained(&node, 0).await;
    });
}
