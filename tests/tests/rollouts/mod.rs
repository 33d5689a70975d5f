//! End-to-end tests of guarded rollouts ("releases" in the API): Deployment updates that observe each new pod and roll
//! back on failure. The apps of a test share one cluster and roll out concurrently.

mod acknowledgements;
mod app;
mod bad;
mod image_updates;
mod long;
mod registry;
mod target_ports;
mod undo_and_restore;
pub mod visitor;

use std::net::SocketAddr;
use std::process::Command;

use minipod_proto::guarded_rollouts::{GuardVerdict, RolloutPhase};
use minipod_proto::{Kind, Resource};
use minipod_tests::cluster::{Cluster, image, text};
use minipod_tests::wait;
use serde_json::json;

use self::app::{App, RESPONSE, names};
use self::bad::{BadRollout, KINDS};
use self::visitor::fetch;
use crate::manual::shell::Shell;

const PAGE: &str = include_str!("../../../docs/guides/rollouts.md");

fn address_of(cluster: &Cluster, app: &App) -> SocketAddr {
    (cluster.local.names().node_ip(0), app.node_port).into()
}

/// The standard output of a minictl that must succeed.
fn output_of(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.minictl(arguments);
    assert!(output.status.success(), "minictl {arguments:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_rollouts_roll_back_and_old_pods_keep_their_configuration() {
    let cluster = Cluster::start(&[("a", "2Gi")]).await;
    let shell = Shell::new(&cluster);
    let reader = std::thread::spawn(move || follow_the_page(&shell));
    output_of(&cluster, &["image", "load", &image("busybox").to_string_lossy(), "--name=minipod.local/app:1"]);
    let loaded = App::create(&cluster, "loaded", "minipod.local/app:1").await;

    let releases = BadRollout::prepare(&cluster, &KINDS[..3]).await;
    let mut apps = Vec::new();
    for release in &releases {
        release.begin().await;
    }
    for release in releases {
        apps.push(release.assert_rolls_back(&cluster).await);
    }
    tokio::join!(old_pods_keep_the_old_content(&cluster, &apps[0]), old_pods_keep_the_old_image(&cluster, &loaded));

    wait::until("the check to name the release that went back", || async {
        let warnings = minictl::check::run(cluster.client()).await.expect("a report").warnings().join("\n");
        let line = "deployment default/no-probe: the rollout has failed, and has rolled back";
        if warnings.contains(line) { Ok(()) } else { Err(warnings) }
    })
    .await;
    reader.join().expect("the commands of the page work");
    cluster.local.stop().expect("taken down");
}

/// Runs the guide's first code block. Each comment there quotes part of its command's output, and says if the command
/// fails.
fn follow_the_page(shell: &Shell) {
    let mut promises = 0;
    for line in PAGE.split("```").nth(1).expect("a block").trim_start_matches("sh\n").lines() {
        let (command, comment) = line.split_once(" # ").unwrap_or((line, ""));
        let (printed, promise) = match comment.strip_prefix("fails: ") {
            Some(promise) => (shell.run(command).expect_err(command), promise),
            None => (shell.output_of(command), comment),
        };
        assert!(printed.contains(promise), "{line}: {printed}");
        promises += usize::from(!promise.is_empty());
    }

    assert_eq!(promises, 5);
}

/// This app's ConfigMap has been changed to a bad value.
async fn old_pods_keep_the_old_content(cluster: &Cluster, app: &App) {
    let first = app.until_phase(RolloutPhase::RolledBack).await.stable;
    let status = cluster.minictl(&["rollout", "status", &app.argument()]);
    assert!(text(&status.stderr).contains("| cannot read the greeting"), "{status:?}");
    let why = output_of(cluster, &["why", &app.argument()]);
    assert!(why.contains("the earlier content of ConfigMap/wrong-config is in ConfigMap/wrong-config-"), "{why}");

    let pods = app.until_three_pods().await;
    // When process 1 exits, the kernel kills the container's other processes, which may still include `kill`.
    if let Err(failure) = cluster.exec(pods[0].name(), "web", &["kill", "1"]).await {
        assert!(failure.contains("exited with 137"), "{failure}");
    }
    wait::until("a restart of the container", async || {
        let pod = cluster.pod(pods[0].name()).await?;
        let web = &pod.status().container_statuses[0];
        if web.restart_count == 1 && web.ready { Ok(()) } else { Err(format!("{web:?}")) }
    })
    .await;
    cluster.delete(pods[1].name()).await;
    for pod in app.until_three_pods().await {
        assert_eq!(
            cluster.exec(pod.name(), "web", &["cat", "/tmp/index.html"]).await.expect("a file").trim(),
            RESPONSE
        );
    }

    // A new password reaches the pods, although the ConfigMap is still wrong.
    app.patch(Kind::Secret, &json!({"stringData": {"word": "second"}})).await;
    wait::until("a good revision with the new Secret", async || {
        let verdict = GuardVerdict::of(app.deployment().await.meta()).expect("a readable record").expect("a verdict");
        let has_passed = verdict.stable != first && verdict.phase == RolloutPhase::RolledBack;
        if has_passed { Ok(()) } else { Err(format!("{verdict:?}")) }
    })
    .await;
    app.until_three_pods().await;
    assert_eq!(fetch(address_of(cluster, app)), "hello second");

    app.patch(Kind::ConfigMap, &json!({"data": {"GREETING": "welcome"}})).await;
    output_of(cluster, &["rollout", "status", &app.argument()]);
    app.until_three_pods().await;
    assert_eq!(fetch(address_of(cluster, app)), "welcome second");

    output_of(cluster, &["delete", "secret", app.name]);
    let has_copies = || output_of(cluster, &["get", "secrets", "-o", "name"]).contains(app.name);
    wait::until_true("the end of the Secret's copies", || !has_copies()).await;
}

async fn old_pods_keep_the_old_image(cluster: &Cluster, app: &App) {
    let released = app.until_phase(RolloutPhase::Released).await;
    let before = app.until_three_pods().await;
    let dir = tempfile::tempdir().expect("a directory");
    let without_programs = dir.path().join("root.tar");
    let mut tar = Command::new("tar");
    tar.arg("-cf").arg(&without_programs).args(["-C", env!("CARGO_MANIFEST_DIR"), "Cargo.toml"]);
    assert!(tar.status().expect("tar starts").success());

    output_of(cluster, &["image", "load", &without_programs.to_string_lossy(), "--name=minipod.local/app:1"]);
    output_of(cluster, &["rollout", "restart", &app.argument()]);
    assert_eq!(app.until_phase(RolloutPhase::RolledBack).await.stable, released.set);
    assert_eq!(names(&app.until_three_pods().await), names(&before));

    // The replacement pod runs only if it gets the original image.
    cluster.delete(before[0].name()).await;
    app.until_three_pods().await;
}
