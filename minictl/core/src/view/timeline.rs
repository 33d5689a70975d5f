//! The stages of a pod's startup, for `minictl timeline`.
//!
//! The first stages come from the pod and the API server. The stages on the node come from the node's record. If the
//! node has no record, the pod's status provides the end times of most of these stages.

use minipod_component_base::trace;
use minipod_dashboard_html::{StageProgress as State, StartStage};
use minipod_proto::Resource;
use minipod_proto::v1::pod_stage::Kind;
use minipod_proto::v1::{Container, ContainerStatus, MicroTime, Pod, PodStage, Time, Timeline};
use serde_json::{Value, json};

use super::table::Table;
use super::text;
use crate::container_states::{status_of, waiting_state};

/// A stage of a pod's startup.
#[derive(Debug, Clone, Default)]
pub struct Row {
    name: &'static str,
    container: String,
    state: State,
    began: Option<Time>,
    ended: Option<Time>,
    detail: String,
}

impl Row {
    fn done(name: &'static str, began: Option<Time>, ended: Option<Time>) -> Row {
        Row { name, state: State::Done, began, ended, ..Row::default() }
    }
}

/// The stages of a pod in their order, including the stages that have not begun yet. For a pod that has terminated,
/// those are left out.
pub fn rows(pod: &Pod, recorded: &Timeline) -> Vec<Row> {
    let accepted = pod.meta().creation_timestamp;
    let mut committed = Row::done("committed", accepted, recorded.committed);
    if recorded.committed.is_none() {
        committed.detail = "the API server does not know the time".into();
    }

    let mut rows = vec![Row::done("accepted", None, accepted), committed, bound(pod, recorded.committed.or(accepted))];
    for (kind, container) in node_stages(pod) {
        let row = match recorded.stages.iter().find(|stage| stage.kind() == kind && stage.container == container) {
            Some(stage) => recorded_row(stage),
            // This version of a sidecar (a "helper" in the API) was injected after the pod's creation, so it is not
            // part of the startup.
            None if pod.spec().helper(container).is_some_and(|sidecar| sidecar.run_name != container) => continue,
            None if !recorded.stages.is_empty() => Row::default(),
            None => row_of_status(pod, kind, container),
        };
        let mut row = Row { name: name(kind), container: container.to_owned(), ..row };
        if row.state == State::Running && row.detail.is_empty() {
            row.detail = waiting_reason(pod, kind, container);
        }
        rows.push(row);
    }

    if pod.is_terminal() {
        rows.retain(|row| row.state != State::Ahead);
    }
    rows
}

fn bound(pod: &Pod, committed: Option<Time>) -> Row {
    let scheduled = pod.condition("PodScheduled");
    let Some(node) = pod.node_name() else {
        let detail = scheduled.map(|condition| condition.message.clone()).unwrap_or_default();
        return Row { name: "bound", state: State::Running, began: committed, detail, ..Row::default() };
    };

    // The condition `PodScheduled` has the time at which the binding was decided. For a pod that was created with a
    // `nodeName`, that time is before the commit of the pod, so the commit time is used instead.
    let at = scheduled.and_then(|condition| condition.last_transition_time);
    let at = at.map(|at| committed.filter(|committed| micros(*committed) > micros(at)).unwrap_or(at));
    Row { detail: format!("to {node}"), ..Row::done("bound", committed, at) }
}

/// The kind and the container's name of each stage on the node. The name is empty for a stage of the whole pod.
fn node_stages(pod: &Pod) -> Vec<(Kind, &str)> {
    let spec = pod.spec();
    let init = || spec.init_containers.iter().map(|container| container.name.as_str());
    let apps = || spec.containers.iter().map(|container| container.name.as_str());
    let mut stages = vec![(Kind::Received, ""), (Kind::Volumes, "")];
    stages.extend(init().chain(apps()).map(|name| (Kind::Image, name)));
    stages.push((Kind::Sandbox, ""));
    stages.extend(init().map(|name| (Kind::Init, name)));
    stages.extend(apps().map(|name| (Kind::Started, name)));
    stages.push((Kind::Ready, ""));
    stages
}

fn name(kind: Kind) -> &'static str {
    match kind {
        Kind::Received => "received",
        Kind::Volumes => "volumes",
        Kind::Image => "image",
        Kind::Sandbox => "sandbox",
        Kind::Init => "init",
        Kind::Started => "started",
        Kind::Ready => "ready",
        Kind::Unknown => "unknown",
    }
}

fn recorded_row(stage: &PodStage) -> Row {
    let state = match stage.ended {
        None => State::Running,
        Some(_) if stage.is_aborted => State::Aborted,
        Some(_) => State::Done,
    };

    let failures = match stage.failures {
        0 => String::new(),
        1 => "1 failed attempt".to_owned(),
        count => format!("{count} failed attempts"),
    };
    Row { state, began: stage.began, ended: stage.ended, detail: joined(&failures, &stage.detail), ..Row::default() }
}

fn joined(first: &str, second: &str) -> String {
    if first.is_empty() || second.is_empty() { format!("{first}{second}") } else { format!("{first}: {second}") }
}

/// A stage as far as the pod's status shows it. The status has only the newest run of each container.
fn row_of_status(pod: &Pod, kind: Kind, container: &str) -> Row {
    let done = |began, ended| Row::done("", began, ended);
    let done_if = |is_done: bool| if is_done { done(None, None) } else { Row::default() };
    let running = |began| Row { state: State::Running, began, ..Row::default() };
    let became_true = |kind| {
        let condition = pod.condition(kind).filter(|condition| condition.status == "True");
        condition.map(|condition| done(None, condition.last_transition_time))
    };

    let status = status_of(pod, container).cloned().unwrap_or_default();
    let state = status.state.unwrap_or_default();
    let last = status.last_state.unwrap_or_default();
    let ended = state.terminated.as_ref().or(last.terminated.as_ref());
    let started = state.running.and_then(|running| running.started_at).or(ended.and_then(|ended| ended.started_at));
    let all_statuses = || pod.status().init_container_statuses.iter().chain(&pod.status().container_statuses);
    let has_run = |status: &ContainerStatus| !status.container_id.is_empty();

    match kind {
        Kind::Received => pod.status().start_time.map(|at| done(None, Some(at))).unwrap_or_default(),
        Kind::Volumes => done_if(all_statuses().any(has_run)),
        Kind::Image if status.image_id.is_empty() && state.waiting.is_some() => running(None),
        Kind::Image => done_if(!status.image_id.is_empty()),
        Kind::Sandbox => {
            became_true("PodReadyToStartContainers").unwrap_or_else(|| done_if(all_statuses().any(has_run)))
        }
        Kind::Init => match &state.terminated {
            Some(ended) if ended.exit_code == 0 => done(ended.started_at, ended.finished_at),
            // A sidecar keeps running, so its stage ends when it has started.
            _ if status.started == Some(true) && pod.spec().container(container).is_some_and(Container::is_sidecar) => {
                done(None, started)
            }
            _ => started.map(|at| running(Some(at))).unwrap_or_default(),
        },
        Kind::Started => started.map(|at| done(None, Some(at))).unwrap_or_default(),
        Kind::Ready => match became_true("Ready") {
            Some(row) => row,
            None if pod.status().phase == "Running" => running(None),
            None => Row::default(),
        },
        Kind::Unknown => Row::default(),
    }
}

/// Why a stage has not ended yet, according to the pod's status.
fn waiting_reason(pod: &Pod, kind: Kind, container: &str) -> String {
    if kind == Kind::Ready {
        return pod.condition("Ready").map(|condition| condition.message.clone()).unwrap_or_default();
    }
    let waiting = status_of(pod, container).and_then(waiting_state);
    waiting.map(|waiting| joined(&waiting.reason, &waiting.message)).unwrap_or_default()
}

/// Says why the stages on the node are incomplete, if they are.
pub fn note(pod: &Pod, recorded: &Timeline) -> Option<String> {
    let reason = match recorded.node_problem.as_str() {
        _ if pod.node_name().is_none() || !recorded.stages.is_empty() => return None,
        "" => "the node has no record of the pod's first start",
        problem => problem,
    };
    Some(format!("{reason}; the stages on the node are from the pod's status, which shows only the newest runs"))
}

fn micros(time: Time) -> i64 {
    time.seconds.saturating_mul(1_000_000).saturating_add(i64::from(time.nanos) / 1000)
}

/// Milliseconds from one time to another, rounded to 0.1 ms.
fn milliseconds(from: Option<Time>, to: Option<Time>) -> Option<f64> {
    Some((micros(to?).saturating_sub(micros(from?)) as f64 / 100.0).round() / 10.0)
}

/// The table of the stages, with a heading. The duration of a running stage is the time from its beginning until `now`.
pub(crate) fn table(pod: &Pod, rows: &[Row], now: Time) -> String {
    let accepted = pod.meta().creation_timestamp;
    let shown = |ms: Option<f64>| ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1} ms"));
    let at = |row: &Row| shown(milliseconds(accepted, row.ended));
    let took =
        |row: &Row| shown(milliseconds(row.began, if row.state == State::Running { Some(now) } else { row.ended }));
    let width = rows.iter().flat_map(|row| [at(row).len(), took(row).len()]).max().unwrap_or_default();
    let mut table = Table::new(&["STAGE", &format!("{:>width$}", "AT"), &format!("{:>width$}", "TOOK"), "DETAIL"]);

    for row in rows {
        let state = match row.state {
            State::Ahead => "not yet",
            State::Running => "goes on",
            State::Done => "",
            State::Aborted => "the pod ended",
        };

        let stage = format!("{} {}", row.name, row.container).trim_end().to_owned();
        table.row([
            stage,
            format!("{:>width$}", at(row)),
            format!("{:>width$}", took(row)),
            joined(state, &row.detail),
        ]);
    }

    let mut heading = format!("pod {}", text::line(&pod.key()));
    heading.extend(accepted.map(|at| format!(", accepted at {}", MicroTime::from(at))));
    heading.extend(trace::trace_id(&pod.meta().traceparent).map(|id| format!(", trace {id}")));
    format!("{heading}\n{}", table.render(true))
}

/// The stages for the dashboard. A running stage lasts until `now`.
pub fn stages(pod: &Pod, rows: Vec<Row>, now: Time) -> Vec<StartStage> {
    let accepted = pod.meta().creation_timestamp;
    let stages = rows.into_iter().map(|row| StartStage {
        name: row.name.to_owned(),
        container: row.container,
        progress: row.state,
        began_ms: milliseconds(accepted, row.began),
        ended_ms: milliseconds(accepted, if row.state == State::Running { Some(now) } else { row.ended }),
        detail: row.detail,
    });
    stages.collect()
}

/// The stages as JSON. Values that are not known are null.
pub(crate) fn json(pod: &Pod, rows: &[Row]) -> String {
    let time = |time: Option<Time>| time.map(|time| MicroTime::from(time).to_string());
    let stage = |row: &Row| {
        json!({
            "stage": row.name,
            "container": row.container,
            "state": match row.state {
                State::Ahead => "Ahead",
                State::Running => "Running",
                State::Done => "Done",
                State::Aborted => "Aborted",
            },
            "began": time(row.began),
            "ended": time(row.ended),
            "atMs": milliseconds(pod.meta().creation_timestamp, row.ended),
            "tookMs": milliseconds(row.began, row.ended),
            "detail": row.detail,
        })
    };

    let trace_id = trace::trace_id(&pod.meta().traceparent);
    let stages = rows.iter().map(stage).collect::<Value>();
    format!("{:#}\n", json!({"pod": pod.key(), "uid": pod.uid(), "traceID": trace_id, "stages": stages}))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64) -> Option<Time> {
        Some(Time::from_unix_ms(1_000_000 + ms))
    }

    /// A pod that was accepted at the time 0, with the init container `prepare` and the app container `main`.
    fn pod(node: &str, status: &str) -> Pod {
        let text = format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: d}}, spec: {{nodeName: '{node}', \
             initContainers: [{{name: prepare, image: a}}], containers: [{{name: main, image: a}}]}}}}"
        );
        let mut pod =
            Pod::try_from(minipod_proto::manifest::parse(&text).expect("a manifest").remove(0)).expect("a pod");
        pod.status = Some(serde_json::from_str(status).expect("a status"));
        pod.meta_mut().creation_timestamp = at(0);
        if !node.is_empty() {
            pod.status_mut().set_condition("PodScheduled", "True", "", "", at(5).expect("a time"));
        }

        pod
    }

    /// The lines of the table after one second, with single spaces and without the heading and the header.
    fn shown(pod: &Pod, recorded: &Timeline) -> Vec<String> {
        let table = table(pod, &rows(pod, recorded), at(1000).expect("a time"));
        table.lines().skip(2).map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    }

    #[test]
    fn a_pod_without_a_node_waits_for_its_binding() {
        let pod =
            pod("", r#"{"conditions": [{"type": "PodScheduled", "status": "False", "message": "no\u001broom"}]}"#);
        let recorded = Timeline { committed: at(2), ..Timeline::default() };
        let want = ["accepted 0.0 ms -", "committed 2.0 ms 2.0 ms", "bound - 998.0 ms goes on: no\\u{1b}room"];
        assert_eq!(shown(&pod, &recorded)[..3], want);
        assert!(shown(&pod, &recorded)[3..].iter().all(|line| line.ends_with("- - not yet")));
        assert_eq!(note(&pod, &recorded), None);
    }

    #[test]
    fn a_later_sidecar_version_has_no_stages() {
        let mut pod = crate::view::injected_sidecars::fixture::pod_with_overlapping_sidecars();
        let stages = |pod: &Pod| rows(pod, &Timeline::default()).iter().filter(|row| row.container == "proxy").count();
        assert_eq!(stages(&pod), 0);
        pod.spec_mut().helpers.pop();
        pod.spec_mut().helpers[0].set_role(minipod_proto::injected_sidecars::Role::Current);
        assert_eq!(stages(&pod), 2);
    }

    #[test]
    fn recorded_stages_show_their_times_and_failures() {
        let stage = |kind: Kind, container: &str, began, ended| PodStage {
            kind: kind.into(),
            container: container.into(),
            began: at(began),
            ended,
            ..PodStage::default()
        };
        let stages = vec![
            stage(Kind::Received, "", 8, at(9)),
            PodStage { failures: 2, detail: "no such image".into(), ..stage(Kind::Image, "main", 9, None) },
            stage(Kind::Init, "prepare", 20, None),
        ];

        let waiting =
            r#"{"initContainerStatuses": [{"name": "prepare", "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]}"#;
        let pod = pod("a", waiting);
        let recorded = Timeline { committed: at(2), stages, ..Timeline::default() };
        let want = [
            "bound 5.0 ms 3.0 ms to a",
            "received 9.0 ms 1.0 ms",
            "volumes - - not yet",
            "image prepare - - not yet",
            "image main - 991.0 ms goes on: 2 failed attempts: no such image",
            "sandbox - - not yet",
            "init prepare - 980.0 ms goes on: CrashLoopBackOff",
            "started main - - not yet",
            "ready - - not yet",
        ];
        assert_eq!(shown(&pod, &recorded)[2..], want);
        assert_eq!(note(&pod, &recorded), None);
    }

    #[test]
    fn without_the_record_of_the_node_the_status_gives_the_times() {
        let status = r#"{
            "phase": "Running", "startTime": "1970-01-01T00:16:40.008Z",
            "conditions": [
                {"type": "PodReadyToStartContainers", "status": "True",
                 "lastTransitionTime": "1970-01-01T00:16:40.020Z"},
                {"type": "Ready", "status": "True", "lastTransitionTime": "1970-01-01T00:16:40.090Z"}],
            "initContainerStatuses": [{"name": "prepare", "imageID": "i", "containerID": "c", "state": {"terminated":
                {"exitCode": 0, "startedAt": "1970-01-01T00:16:40.022Z", "finishedAt": "1970-01-01T00:16:40.050Z"}}}],
            "containerStatuses": [{"name": "main", "imageID": "i", "containerID": "c", "state": {"running":
                {"startedAt": "1970-01-01T00:16:40.055Z"}}}]}"#;
        let pod = pod("a", status);
        let recorded = Timeline { node_problem: "no response".into(), ..Timeline::default() };
        let want = [
            "committed - - the API server does not know the time",
            "bound 5.0 ms 5.0 ms to a",
            "received 8.0 ms -",
            "volumes - -",
            "image prepare - -",
            "image main - -",
            "sandbox 20.0 ms -",
            "init prepare 50.0 ms 28.0 ms",
            "started main 55.0 ms -",
            "ready 90.0 ms -",
        ];
        assert_eq!(shown(&pod, &recorded)[1..], want);
        assert!(note(&pod, &recorded).is_some_and(|note| note.starts_with("no response; ")));
    }
}
