//! The `access` benchmark: exec latency, both directly on the node and through the API server, and container log
//! throughput.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use minipod_client::ExecOutput;
use minipod_podshim::protocol::{
    Exec, ExecOutput as ShimOutput, Output, Request, RequestKind, Response, ResponseKind, put_frame, take_frame,
};
use minipod_proto::Resource;
use minipod_proto::v1::{ExecStart, Time};

use crate::cluster::{Cluster, pod};
use crate::wait;

/// Number of unmeasured warm-up executions.
const WARM_UP: usize = 20;
/// Number of executions that are measured at the node: enough that five are slower than the 99th percentile. The
/// measurement through the API server has `ROUNDS / 5` executions.
const ROUNDS: usize = 500;
/// Number of lines in the text that the container writes. Each line has 100 bytes, including its newline.
const LINES: u64 = 300_000;
/// Number of times that the container writes the text.
const TIMES: u64 = 32;

const POD: &str = "apiVersion: v1
kind: Pod
metadata: {name: hands}
spec:
  terminationGracePeriodSeconds: 0
  restartPolicy: Never
  containers:
  - {name: app, image: minipod.local/busybox, imagePullPolicy: IfNotPresent, command: [sleep, infinity]}
";

/// The pod whose log is measured. Its init container prepares a text of numbered lines in memory, so that writing the
/// text costs the app container almost nothing.
const WRITER: &str = "apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  terminationGracePeriodSeconds: 0
  restartPolicy: Never
  volumes: [{name: v, emptyDir: {medium: Memory}}]
  initContainers:
  - name: text
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    command: [sh, -c, 'seq 1 LINES | awk \"{ printf \\\"%07d %091d\\\\n\\\", \\$1, 0 }\" >/v/text']
    volumeMounts: [{name: v, mountPath: /v}]
  containers:
  - name: app
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    command: [sh, -c, 'n=0; while [ $n -lt TIMES ]; do cat /v/text; n=$((n+1)); done']
    volumeMounts: [{name: v, mountPath: /v}]
";

/// Runs the benchmark on a cluster with one node. Returns the name and the value of each result.
///
/// # Errors
/// When a step fails or the log lacks lines.
///
/// # Panics
/// When a pod does not start in time.
pub async fn run(cluster: &Cluster) -> Result<Vec<(&'static str, f64)>, String> {
    let mut measurements = Vec::new();
    cluster.create(pod(POD)).await;
    cluster.until_phase("hands", "Running").await;
    let slot = cluster.local.names();
    let uid = cluster.pod("hands").await?.uid().to_owned();
    let socket = slot.node_run_dir(0).join("pods").join(&uid).join("shim.sock");
    let mut at_node = Vec::new();

    for round in 0..WARM_UP + ROUNDS {
        let began = Instant::now();
        exec_at_node(&socket).map_err(|error| format!("run true by {}: {error}", socket.display()))?;
        if round >= WARM_UP {
            at_node.push(ms(began.elapsed()));
        }
    }

    let mut end_to_end = Vec::new();
    for round in 0..WARM_UP + ROUNDS / 5 {
        let began = Instant::now();
        exec_end_to_end(cluster).await?;
        if round >= WARM_UP {
            end_to_end.push(ms(began.elapsed()));
        }
    }

    for (p50, p99, mut sample) in [
        ("exec_true_p50_ms", "exec_true_p99_ms", at_node),
        ("exec_true_e2e_p50_ms", "exec_true_e2e_p99_ms", end_to_end),
    ] {
        sample.sort_by(f64::total_cmp);
        measurements.push((p50, crate::e2e::pod_tracker::percentile(&sample, 50)));
        measurements.push((p99, crate::e2e::pod_tracker::percentile(&sample, 99)));
    }

    measurements.push(("log_mb_per_s", log(cluster).await?));
    Ok(measurements)
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

/// Runs `true` in the container as the node's agent would: through a new connection to the supervisor, the process that
/// manages the pod's containers.
fn exec_at_node(socket: &Path) -> Result<(), String> {
    let failed = |error: std::io::Error| error.to_string();
    let mut stream = UnixStream::connect(socket).map_err(failed)?;
    stream.set_read_timeout(Some(Duration::from_secs(30))).map_err(failed)?;
    let exec = Exec { name: "app".into(), argv: vec!["true".into()], ..Exec::default() };
    let mut bytes = Vec::new();
    put_frame(&Request { id: 1, kind: Some(RequestKind::Exec(exec)) }, &mut bytes)
        .map_err(|error| error.to_string())?;
    stream.write_all(&bytes).map_err(failed)?;
    bytes.clear();

    let mut buffer = [0; 4096];
    loop {
        while let Some(response) = take_frame::<Response>(&mut bytes).map_err(|error| error.to_string())? {
            match response.kind {
                Some(ResponseKind::ExecOutput(ShimOutput { output: Some(Output::Exited(0)) })) => return Ok(()),
                Some(ResponseKind::ExecOutput(ShimOutput { output: Some(Output::Started(_)) })) => {}
                other => return Err(format!("{other:?}")),
            }
        }

        let count = stream.read(&mut buffer).map_err(failed)?;
        if count == 0 {
            return Err("the supervisor closed the connection".to_owned());
        }
        bytes.extend_from_slice(buffer.get(..count).unwrap_or_default());
    }
}

async fn exec_end_to_end(cluster: &Cluster) -> Result<(), String> {
    let namespace = "default".to_owned();
    let name = "hands".to_owned();
    let container = "app".to_owned();
    let command = vec!["true".to_owned()];
    let start = ExecStart { namespace, pod: name, container, command, ..ExecStart::default() };
    let mut exec = cluster.client().exec(start).await.map_err(|error| error.to_string())?;
    match exec.next().await.map_err(|error| error.to_string())? {
        ExecOutput::Exit(0) => Ok(()),
        other => Err(format!("{other:?}")),
    }
}

/// Measures how many megabytes a second a container can log, from start to exit. Also checks that no line is missing in
/// the log files that rotation has kept.
async fn log(cluster: &Cluster) -> Result<f64, String> {
    cluster.create(pod(&WRITER.replace("LINES", &LINES.to_string()).replace("TIMES", &TIMES.to_string()))).await;
    wait::until("the writer's end", || async {
        let phase = cluster.pod("writer").await?.status().phase.clone();
        if phase == "Succeeded" { Ok(()) } else { Err(phase) }
    })
    .await;

    let pod = cluster.pod("writer").await?;
    let state = pod.status().container_statuses.first().and_then(|status| status.state.clone()).unwrap_or_default();
    let ended = state.terminated.ok_or("the writer has not ended")?;
    let seconds = |time: Option<Time>| time.map_or(0.0, |time| time.seconds as f64 + f64::from(time.nanos) / 1e9);
    let took = seconds(ended.finished_at) - seconds(ended.started_at);
    let slot = cluster.local.names();
    let uid = pod.uid().to_owned();
    check_log(&slot.node_data_dir(0).join("logs").join(format!("default_writer_{uid}")).join("app"))?;
    Ok((LINES * TIMES * 100) as f64 / 1e6 / took)
}

/// Checks that the line numbers in all kept log files are consecutive, and that the last line written is there.
fn check_log(dir: &Path) -> Result<(), String> {
    let mut before: Option<u64> = None;
    let mut files = 0;
    for number in (0..100).rev() {
        let path = dir.join(if number == 0 { "0.log".to_owned() } else { format!("0.log.{number}") });
        let Ok(text) = std::fs::read_to_string(&path) else { continue };
        files += 1;
        for line in text.lines() {
            let number = line.split(' ').nth(3).and_then(|number| number.parse().ok());
            let number: u64 = number.ok_or_else(|| format!("{}: {line:?}", path.display()))?;
            if before.is_some_and(|before| before % LINES + 1 != number) {
                return Err(format!("{}: {number} comes after {before:?}", path.display()));
            }
            before = Some(number);
        }
    }

    if before != Some(LINES) || files == 0 {
        return Err(format!("{}: {files} files, the last line is {before:?} and not {LINES}", dir.display()));
    }
    Ok(())
}
