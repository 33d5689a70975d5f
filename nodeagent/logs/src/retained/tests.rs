//! Tests of the log tails that a node retains for deleted pods (`RetainedPod`). A *run* (`RetainedRun`) is one
//! execution of a container. A pod's *origin* is its namespace's uid and its owning workload. Its *checkpoint* is a
//! record saved beside its logs, in case it is deleted while the node is down.

use std::io::Read;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use minipod_proto::retained_logs::MAX_RECORD_BYTES;
use minipod_proto::v1::{RetainedContainer, RetainedRun};
use prost::Message;
use tokio_stream::StreamExt;

use super::*;
use crate::{LogOptions, read_log};

const START_MS: i64 = 1_800_000_000_000;
const HOUR_MS: i64 = 3_600_000;
const LIMITS: RetentionLimits = RetentionLimits { seconds: 86_400, bytes: 1 << 20, pods: 10, run_bytes: 1_000 };

/// The directories of a node, its agent's retained logs, and a clock that the test advances.
struct TestNode {
    dir: tempfile::TempDir,
    retained: RetainedLogs,
    timers: Timers,
}

fn lines(numbers: std::ops::Range<u32>) -> String {
    numbers.map(|number| format!("2027-01-15T08:00:00.000000000Z stdout F line {number:04}\n")).collect()
}

fn run(run_name: &str, attempt: u32, exit_code: Option<i32>) -> Option<RetainedRun> {
    let has_failed = exit_code.is_some_and(|code| code != 0);
    Some(RetainedRun { run_name: run_name.into(), attempt, exit_code, has_failed, ..RetainedRun::default() })
}

fn container(name: &str, last: Option<RetainedRun>, previous: Option<RetainedRun>) -> RetainedContainer {
    RetainedContainer { name: name.into(), last, previous }
}

/// A pod of the Job `job` with one container. Its name is its uid.
fn pod(uid: &str, exit_code: i32) -> RetainedPod {
    RetainedPod {
        name: uid.into(),
        uid: uid.into(),
        workloads: vec!["Job/job".into()],
        containers: vec![container("app", run("app", 0, Some(exit_code)), None)],
        default_container: "app".into(),
        ..RetainedPod::default()
    }
}

impl TestNode {
    fn new(limits: RetentionLimits) -> Self {
        let dir = tempfile::tempdir().expect("tempdir");
        Self { retained: RetainedLogs::new(dir.path().join("kept"), limits), dir, timers: Timers::steady(START_MS) }
    }

    /// Simulates an agent restart at `now_ms`.
    fn restart(&mut self, limits: RetentionLimits, now_ms: i64) {
        self.retained = RetainedLogs::new(self.dir.path().join("kept"), limits);
        self.timers = Timers { now_ms, steady_since_ms: now_ms };
    }

    fn wait_hours(&mut self, hours: i64) {
        self.timers = self.timers.after(hours * HOUR_MS, self.timers.now_ms + hours * HOUR_MS);
        self.retained.prune(self.timers);
    }

    fn logs_of(&self, uid: &str) -> PathBuf {
        self.dir.path().join("pods").join(uid)
    }

    fn write(&self, uid: &str, file: &str, text: &str) {
        let path = self.logs_of(uid).join(file);
        fs::create_dir_all(path.parent().expect("a directory")).expect("mkdir");
        fs::write(path, text).expect("write");
    }

    /// The API server sends the pod, and its container writes three lines.
    fn start(&self, uid: &str, namespace_uid: &str) {
        let origin = Origin { pod_uid: uid.into(), namespace_uid: namespace_uid.into(), workload: "CronJob/a".into() };
        self.retained.update_origins(PodOrigins { pods: vec![origin], ..PodOrigins::default() });
        self.write(uid, "app/0.log", &lines(0..3));
    }

    fn keep(&self, pod: RetainedPod) {
        self.retained.keep(&self.logs_of(&pod.uid), Some(pod), self.timers.now_ms);
    }

    fn run_and_delete(&mut self, uid: &str, namespace_uid: &str, exit_code: i32) {
        self.start(uid, namespace_uid);
        self.timers.now_ms += 1;
        self.keep(pod(uid, exit_code));
    }

    fn found(&self, namespace_uid: &str) -> Vec<RetainedPod> {
        self.retained.find(namespace_uid, &FindRetainedPodsRequest::default(), self.timers).pods
    }

    /// The uids that have a directory, sorted.
    fn on_disk(&self) -> String {
        let names =
            self.retained.directories().map(|dir| dir.file_name().expect("a name").to_string_lossy().into_owned());
        let mut uids: Vec<String> = names.collect();
        uids.sort();
        uids.join(" ")
    }

    async fn read(&self, uid: &str, container: &str, previous: bool) -> Result<String, String> {
        let request = LogsRequest { pod: uid.into(), container: container.into(), previous, ..LogsRequest::default() };
        let path = self.retained.log_file("ns", uid, &request)?;
        let chunks: Vec<_> = read_log(path, LogOptions::default(), std::future::pending()).collect().await;
        let bytes = chunks.into_iter().flat_map(|chunk| chunk.expect("readable").data).collect();
        Ok(String::from_utf8(bytes).expect("UTF-8"))
    }
}

#[tokio::test]
async fn the_tail_of_each_run_is_retained_across_a_rotation_unnoticed_by_collectors() {
    let node = TestNode::new(LIMITS);
    node.start("p", "ns");
    node.write("p", "init/0.log", "");
    node.write("p", "app/6.log", "2027-01-15T08:00:00.000000000Z stderr F panic");
    for (file, numbers) in [("7.log.2", 0..100), ("7.log.1", 100..110), ("7.log", 0..0)] {
        node.write("p", &format!("app/{file}"), &lines(numbers));
    }
    node.write("p", "log-v1/3.log", &lines(1..2));
    node.write("p", "log-v2/0.log", &lines(2..3));
    let mut collector = fs::File::open(node.logs_of("p").join("app/7.log.1")).expect("open");
    let containers = vec![
        container("init", run("init", 0, Some(0)), None),
        container("log", run("log-v2", 0, Some(0)), run("log-v1", 0, None)),
        container("app", run("app", 7, Some(0)), run("app", 6, Some(2))),
        container("never-started", run("never-started", 0, None), None),
    ];
    node.keep(RetainedPod { containers, ..pod("p", 0) });
    fs::remove_dir_all(node.logs_of("p")).expect("the teardown");

    // Each line is 50 bytes.
    assert_eq!(node.read("p", "", false).await, Ok((90..110).map(|n| format!("line {n:04}\n")).collect()));
    for (container, previous, expected) in [
        ("app", true, Ok("panic\n")),
        ("init", false, Ok("")),
        ("log", false, Ok("line 0002\n")),
        ("log", true, Ok("line 0001\n")),
        ("init", true, Err("container \"init\" has no previous run")),
        ("never-started", false, Err("no log of container \"never-started\" is kept, only of init, log, app")),
    ] {
        assert_eq!(node.read("p", container, previous).await.as_deref().map_err(String::as_str), expected);
    }
    let [retained] = &node.found("ns")[..] else { panic!("{:?}", node.found("ns")) };
    let is_cut = |name, previous| retained.container(name).and_then(|found| found.run(previous)).map(|run| run.is_cut);
    assert_eq!((retained.has_failed, is_cut("app", false), is_cut("app", true)), (true, Some(true), Some(false)));
    assert!(!retained.container("log").and_then(|log| log.run(true)).expect("the earlier version").has_failed);
    assert_eq!(retained.workloads, ["CronJob/a", "Job/job"]);

    let mut rest = String::new();
    collector.read_to_string(&mut rest).expect("read");
    assert_eq!((rest, collector.metadata().expect("stat").nlink()), (lines(100..110), 0));
    assert_eq!(node.retained.dir.metadata().expect("stat").permissions().mode() & 0o777, 0o700);
}

#[test]
fn a_retained_tail_begins_with_a_whole_line_at_each_size() {
    let node = TestNode::new(LIMITS);
    node.write("p", "0.log.1", &lines(0..2));
    node.write("p", "0.log", &lines(2..4));
    for max_bytes in 0..=210 {
        let (end, is_cut) = crate::file::read_tail(&node.logs_of("p").join("0.log"), max_bytes.into()).expect("read");
        let first = 4_u32.saturating_sub(max_bytes / 50);
        assert_eq!((String::from_utf8(end), is_cut), (Ok(lines(first..4)), first > 0), "{max_bytes}");
    }
}

#[test]
fn only_the_same_namespace_and_the_right_name_lead_to_a_log() {
    let mut node = TestNode::new(LIMITS);
    node.run_and_delete("p", "ns", 1);
    node.run_and_delete("q", "other", 1);
    for (namespace_uid, uid, name, is_found) in [
        ("ns", "p", "p", true),
        ("new-ns", "p", "p", false),
        ("", "p", "p", false),
        ("ns", "p", "permitted", false),
        ("ns", "q", "q", false),
        ("ns", "q/../p", "p", false),
    ] {
        let request = LogsRequest { pod: name.into(), ..LogsRequest::default() };
        assert_eq!(
            node.retained.log_file(namespace_uid, uid, &request).is_ok(),
            is_found,
            "{namespace_uid} {uid} {name}"
        );
    }

    for (pod, workload, count) in
        [("p", "", 1), ("q", "", 0), ("", "CronJob/a", 1), ("", "Job/job", 1), ("", "Job/a", 0)]
    {
        let request = FindRetainedPodsRequest { pod: pod.into(), workload: workload.into(), ..Default::default() };
        assert_eq!(node.retained.find("ns", &request, node.timers).pods.len(), count, "{request:?}");
        assert!(node.retained.find("new-ns", &request, node.timers).pods.is_empty());
    }
}

#[test]
fn logs_are_deleted_with_their_namespace_even_if_the_node_was_offline() {
    let mut node = TestNode::new(LIMITS);
    let all = |uids: &[&str]| PodOrigins {
        all_namespaces: uids.iter().map(|&uid| uid.into()).collect(),
        ..PodOrigins::default()
    };
    node.retained.update_origins(all(&["default"]));
    for uid in ["a", "b", "c"] {
        node.run_and_delete(uid, uid, 1);
    }
    node.start("late", "b");
    node.retained.save_checkpoint(&node.logs_of("late"), pod("late", 1));
    assert!(node.retained.update_origins(PodOrigins { gone_namespaces: vec!["a".into()], ..PodOrigins::default() }));
    node.wait_hours(0);
    assert_eq!(node.on_disk(), "b c");

    node.restart(LIMITS, START_MS);
    node.wait_hours(0);
    assert_eq!(node.on_disk(), "b c", "no API server has answered yet");
    assert!(node.retained.update_origins(all(&["default", "c"])));
    node.wait_hours(0);
    node.keep(pod("late", 1));
    assert_eq!(node.on_disk(), "c");
}

#[test]
fn a_wrong_clock_neither_deletes_logs_at_once_nor_keeps_them_for_ever() {
    const YEAR_MS: i64 = 365 * 24 * HOUR_MS;
    for (restart_at_ms, hours) in
        [(None, 24), (Some(HOUR_MS), 23), (Some(23 * HOUR_MS), 6), (Some(YEAR_MS), 6), (Some(-YEAR_MS), 24)]
    {
        let mut node = TestNode::new(LIMITS);
        node.start("p", "ns");
        node.keep(pod("p", 1));
        if let Some(at_ms) = restart_at_ms {
            node.restart(LIMITS, START_MS + at_ms);
        }

        node.wait_hours(hours - 1);
        assert_eq!(node.found("ns").len(), 1, "{restart_at_ms:?}");
        node.wait_hours(1);
        assert_eq!((node.found("ns").len(), node.on_disk().as_str()), (0, ""), "{restart_at_ms:?}");
    }
}

#[test]
fn a_flood_of_pods_stays_within_the_limits_and_does_not_evict_an_earlier_crash() {
    // Each pod uses three disk blocks.
    for limits in [RetentionLimits { pods: 3, ..LIMITS }, RetentionLimits { bytes: 9 << 12, ..LIMITS }] {
        let mut node = TestNode::new(limits);
        node.run_and_delete("crash", "ns", 1);
        node.run_and_delete("calm", "other", 0);
        for number in 0..20 {
            node.run_and_delete(&format!("job-{number}"), "ns", 0);
            if number == 10 {
                node.restart(limits, node.timers.now_ms);
            } else if number == 11 {
                node.wait_hours(0);
            }
        }
        assert_eq!(node.on_disk(), "calm crash job-19");
    }
}

#[test]
fn lower_limits_apply_after_a_restart_and_a_full_disk_evicts_all_logs() {
    let mut node = TestNode::new(LIMITS);
    for (uid, exit_code) in [("a", 1), ("b", 0), ("c", 0), ("d", 0)] {
        node.run_and_delete(uid, "ns", exit_code);
    }
    node.restart(RetentionLimits { pods: 2, ..LIMITS }, START_MS);
    node.wait_hours(0);
    assert_eq!(node.on_disk(), "a d");
    assert!(node.retained.evict_all(node.timers) && !node.retained.evict_all(node.timers));
    node.retained.pause(true);
    node.run_and_delete("e", "ns", 1);
    assert_eq!(node.on_disk(), "");
    node.retained.pause(false);
    node.run_and_delete("f", "ns", 1);
    assert_eq!(node.on_disk(), "f");

    node.restart(RetentionLimits { seconds: 0, ..LIMITS }, START_MS);
    node.run_and_delete("g", "ns", 1);
    assert_eq!(node.on_disk(), "f");
    node.wait_hours(0);
    assert_eq!(node.on_disk(), "");
}

#[tokio::test]
async fn a_pod_deleted_during_a_reboot_is_retained_from_its_checkpoint() {
    let mut node = TestNode::new(LIMITS);
    node.start("p", "ns");
    assert!(node.retained.needs_checkpoint(&node.logs_of("p"), "p"));

    node.retained.save_checkpoint(&node.logs_of("p"), pod("p", 3));
    assert!(!node.retained.needs_checkpoint(&node.logs_of("p"), "p"));
    node.write("p", "app/1.log", &lines(7..8));
    node.write("unknown", "app/0.log", &lines(0..1));
    node.restart(LIMITS, START_MS);
    for uid in ["p", "unknown"] {
        node.retained.keep(&node.logs_of(uid), None, START_MS);
    }

    let [retained] = &node.found("ns")[..] else { panic!("{:?}", node.found("ns")) };
    assert_eq!((retained.ending().as_str(), node.on_disk().as_str()), ("exit code unknown", "p"));
    assert_eq!(retained.containers[0].previous.as_ref().map(RetainedRun::ending).as_deref(), Some("exit code 3"));
    assert_eq!(retained.workloads, ["CronJob/a", "Job/job"]);
    assert_eq!(node.read("p", "", false).await.as_deref(), Ok("line 0007\n"));
}

#[tokio::test]
async fn a_changed_bit_does_not_move_logs_to_another_namespace() {
    let mut node = TestNode::new(LIMITS);
    node.run_and_delete("p", "team-b", 1);
    let path = node.retained.dir.join("p/record");
    let mut record = fs::read(&path).expect("read");
    let position = record.windows(6).position(|bytes| bytes == b"team-b").expect("the namespace");
    record[position + 5] = b'c';
    fs::write(&path, record).expect("write");

    node.restart(LIMITS, START_MS);
    assert!(node.found("team-c").is_empty());
}

#[tokio::test]
async fn an_interrupted_agent_leaves_whole_logs_or_none() {
    let mut node = TestNode::new(LIMITS);
    for uid in ["whole", "no-record", "empty-record", "copied-again"] {
        node.run_and_delete(uid, "ns", 1);
    }
    fs::write(node.retained.dir.join("empty-record/record"), "").expect("write");
    for uid in ["no-record", "copied-again"] {
        fs::remove_file(node.retained.dir.join(uid).join("record")).expect("remove");
    }
    node.restart(LIMITS, START_MS);
    // The agent had already removed some of this pod's logs.
    node.start("whole", "ns");
    node.write("whole", "app/0.log", "");
    node.keep(pod("whole", 1));
    node.run_and_delete("copied-again", "ns", 1);
    assert_eq!((node.found("ns").len(), node.on_disk().as_str()), (2, "copied-again whole"));
    assert_eq!(node.read("whole", "", false).await.expect("kept").lines().count(), 3);

    node.retained.save_checkpoint(&node.logs_of("whole"), pod("whole", 1));
    assert_eq!(node.found("ns").len(), 2, "a late note deletes nothing");
    node.retained.forget_logs("whole");
    assert_eq!((node.found("ns").len(), node.on_disk().as_str()), (1, "copied-again"), "the pod runs again");
    assert!(node.retained.leftovers(node.timers).is_empty());
    fs::create_dir(node.retained.dir.join("lost")).expect("mkdir");
    assert_eq!(node.retained.leftovers(node.timers), [node.retained.dir.join("lost")]);
    assert_eq!(node.retained.leftovers(Timers::steady(START_MS + 26 * HOUR_MS)).len(), 2);
}

#[test]
fn a_failed_copy_and_a_pod_with_nothing_to_retain_leave_no_file() {
    let node = TestNode::new(LIMITS);
    node.start("full", "ns");
    fs::create_dir_all(node.retained.dir.join("full")).expect("mkdir");
    std::os::unix::fs::symlink("/dev/full", node.retained.dir.join("full/app.last")).expect("link");
    node.keep(pod("full", 1));
    for (uid, exit_code) in [("silent", 0), ("silent-crash", 1)] {
        node.start(uid, "ns");
        node.write(uid, "app/0.log", "");
        node.keep(pod(uid, exit_code));
    }

    node.write("of-an-old-server", "app/0.log", &lines(0..1));
    node.keep(pod("of-an-old-server", 1));
    assert_eq!((node.on_disk().as_str(), node.found("ns").len()), ("silent-crash", 1));
}

#[test]
fn the_largest_pod_has_a_bounded_record_and_bounded_logs() {
    let node = TestNode::new(LIMITS);
    let name = "n".repeat(253);
    let uid = "u".repeat(36);
    let time = Some(Time::from_unix_ms(START_MS + 999));
    node.start(&uid, &uid);

    let containers = (0..100).map(|number| {
        let name = format!("{number:063}");
        node.write(&uid, &format!("{name}/1000.log"), &lines(0..30));
        let known = |attempt| {
            let run = run(&name, attempt, Some(-i32::from(number == 0)))?;
            Some(RetainedRun { started_at: time, finished_at: time, reason: "r".repeat(999), ..run })
        };
        container(&name, known(1000), known(999))
    });
    let containers = containers.collect();
    let workloads = vec![name.clone(); 2];
    let reason = "ö".repeat(999);
    let message = "ö".repeat(999);
    node.keep(RetainedPod { node: name.clone(), name, containers, workloads, reason, message, ..pod(&uid, 0) });

    let [retained] = &node.found(&uid)[..] else { panic!("not kept") };
    assert!(retained.encoded_len() <= MAX_RECORD_BYTES, "{}", retained.encoded_len());
    assert_eq!(
        (retained.containers.len(), retained.container("")),
        (40, retained.containers.first()),
        "the one that has failed"
    );

    let bytes: u64 = retained.containers.iter().flat_map(|container| &container.last).map(|run| run.bytes).sum();
    assert!((1..=MAX_FULL_RUNS_PER_POD * LIMITS.run_bytes).contains(&bytes), "{bytes}");
}
