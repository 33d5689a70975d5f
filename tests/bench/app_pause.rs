//! The `app-pause` benchmark: how long a move and an automatic update pause the reference app, compared with a plain
//! replacement of its pods. A pause is the longest time between two acknowledged uploads.

use std::time::{Duration, Instant};

use clap::Args;
use minipod_tests::app_registry::{push_image, start_with_registry};
use minipod_tests::cluster::{Cluster, text};
use minipod_tests::filebox::{App, Load, NAMESPACE, Source, Write, Writer};
use minipod_tests::registry::Registry;
use minipod_tests::wait;
use serde_json::json;

use super::print_measurement;

const FILE_MB: u32 = 50;
/// The aim: so much longer than the app's own restart may a pause be, for each GB of changed files.
const ALLOWED_S_PER_GB: f64 = 1.0;
/// How many uploads must succeed before and after each operation.
const SURROUNDING_UPLOADS: usize = 100;
/// Includes the first backup of all data.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(60 * 60);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Gives the back end an image from the registry, automatic updates, and a volume for the data at a path that
/// it may write. A loop beside it keeps changing one byte of each file in `/tmp/changing`.
const OVERRIDE: &str = r#"services:
  backend:
    image: REGISTRY/backend:1
    build: !reset null
    command:
    - sh
    - -c
    - |
      while sleep 0.5; do
        for file in /tmp/changing/*; do echo $$RANDOM 1<>$$file; done
      done 2>/dev/null &
      exec python3 backend.py
    volumes: ["ballast:/tmp"]
    x-minipod: {update: {schedule: "* * * * *"}}
volumes:
  ballast:
"#;

#[derive(Debug, Args)]
pub struct Flags {
    /// The sizes of the app's data, in MB. The disk needs room for three copies.
    #[arg(long, value_name = "MB", value_delimiter = ',', default_value = "1000,10000")]
    data_mb: Vec<u32>,
    /// How much of it is in files that change all the time.
    #[arg(long, value_name = "MB", default_value_t = 500)]
    changed_mb: u32,
}

pub async fn run(flags: &Flags) -> Result<(), String> {
    for &data_mb in &flags.data_mb {
        let (cluster, registry) = start_with_registry(Registry::at).await;
        let measured = measure(&cluster, &registry, data_mb, flags.changed_mb.min(data_mb));
        cluster.local.stop().map_err(|error| error.to_string())?;
        measured?;
    }
    Ok(())
}

fn measure(cluster: &Cluster, registry: &Registry, data_mb: u32, changed_mb: u32) -> Result<(), String> {
    let print = |key: &str, value: f64| print_measurement(&format!("data_{data_mb}_mb_{key}"), value);
    let app = start_app(cluster, registry)?;
    fill(&app, "changing", changed_mb);
    fill(&app, "unchanged", data_mb - changed_mb);
    let writer = Writer::start(app.address(), &Load::default());

    let services = "compose.minipod.dev/service in (backend,db,worker)";
    let restart_s = pause_s(&writer, || minictl(cluster, &["delete", "pods", "-l", services]));
    print("restart_pause_s", restart_s);
    print("allowed_pause_s", restart_s + f64::from(changed_mb) / 1000.0 * ALLOWED_S_PER_GB);

    print("move_pause_s", pause_s(&writer, || minictl(cluster, &["volume", "move", "--app", "--to", "b"])));
    print("update_pause_s", pause_s(&writer, || update(&app, registry)));

    let faults = app.check(&writer.stop());
    if faults.is_empty() { Ok(()) } else { Err(format!("the app's data is damaged: {faults:?}")) }
}

fn start_app(cluster: &Cluster, registry: &Registry) -> Result<App, String> {
    let app = App::prepare(cluster);
    publish(registry, "1");
    let file = app.dir().join("compose.override.yaml");
    std::fs::write(&file, OVERRIDE.replace("REGISTRY", &registry.host))
        .map_err(|error| format!("write {}: {error}", file.display()))?;

    app.run("mkdir backups; minictl backup destination nas --directory a:$PWD/backups; minictl cordon b");
    app.start(Source::Compose);
    app.run("minictl uncordon b");
    Ok(app)
}

fn publish(registry: &Registry, version: &str) {
    push_image(registry, "filebox-app", "backend:1", version, &json!({}));
}

/// Writes files of random data into a directory of the volume `ballast`.
fn fill(app: &App, directory: &str, size_mb: u32) {
    let directory = format!("/tmp/{directory}");
    for file in 0..size_mb / FILE_MB {
        let write = format!("dd if=/dev/urandom of={directory}/{file} bs=1000000 count={FILE_MB} conv=fsync");
        app.run(&format!("minictl -n {NAMESPACE} exec deployment/backend -- sh -c 'mkdir -p {directory}; {write}'"));
    }
}

/// Moves the back end's tag, and waits until the new version runs.
fn update(app: &App, registry: &Registry) {
    publish(registry, "2");

    let is_updated = format!("minictl -n {NAMESPACE} exec deployment/backend -- sh -c 'test $VERSION = 2'");
    wait::at_most(UPDATE_TIMEOUT, "the update", || {
        std::thread::sleep(POLL_INTERVAL);
        app.try_run(&is_updated)
    });
}

/// Runs an operation under the writer's load, and returns its pause.
fn pause_s(writer: &Writer, operation: impl FnOnce()) -> f64 {
    writer.until_acknowledged(SURROUNDING_UPLOADS);
    let start = Instant::now();
    operation();
    writer.until_acknowledged(SURROUNDING_UPLOADS);

    longest_gap(&writer.writes(), start).as_secs_f64()
}

/// The longest time without an acknowledgement since `start`.
fn longest_gap(writes: &[Write], start: Instant) -> Duration {
    let acknowledged = writes.iter().filter(|write| write.is_acknowledged());
    let mut times: Vec<Instant> = acknowledged.map(|write| write.started + write.latency).collect();
    times.retain(|time| *time > start);
    times.push(start);
    times.sort();

    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// Unlike the app's scripts, this has no timeout.
fn minictl(cluster: &Cluster, arguments: &[&str]) {
    let output = cluster.minictl(&[&["-n", NAMESPACE], arguments].concat());
    assert!(output.status.success(), "minictl {arguments:?}: {}", text(&output.stderr));
}
