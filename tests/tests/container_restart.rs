//! `minictl restart` on a pod with an init container, a native sidecar, an injected sidecar and an app.

use minipod_proto::Resource;
use minipod_proto::container_reasons::TerminationReason;
use minipod_proto::resize::container_status;
use minipod_tests::cluster::{Cluster, text};
use minipod_tests::{kernel, wait};

const IMAGE: &str = "image: minipod.local/busybox, imagePullPolicy: Never";
const IDLE: &str = "command: [sh, -c, 'trap exit TERM; sleep 1000 & wait']";

/// The app records its events in a volume. After SIGTERM, it exits as soon as the file `hold` is absent.
fn manifest() -> String {
    format!(
        "apiVersion: minipod.dev/v1
kind: Sidecar
metadata: {{name: logs}}
spec:
  selector: {{matchLabels: {{app: web}}}}
  attach: Running
  container: {{name: injected, {IMAGE}, {IDLE}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: web, labels: {{app: web}}}}
spec:
  terminationGracePeriodSeconds: 120
  volumes: [{{name: v, emptyDir: {{}}}}]
  initContainers:
  - {{name: setup, {IMAGE}, command: ['true']}}
  - {{name: native, restartPolicy: Always, {IMAGE}, {IDLE}, volumeMounts: [{{name: v, mountPath: /v}}]}}
  containers:
  - name: app
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sh, -c, 'trap \"echo term >>/v/log; while [ -e /v/hold ]; do sleep 0.2; done; exit 1\" TERM; \
        echo start >>/v/log; sleep 1000 & wait']
    lifecycle: {{preStop: {{exec: {{command: [sh, -c, 'echo hook >>/v/log']}}}}}}
    volumeMounts: [{{name: v, mountPath: /v}}]
"
    )
}

/// Waits until the container is ready after this many restarts, of which the last was requested.
async fn until_ready(cluster: &Cluster, name: &str, restarts: i32) {
    let status = wait::until(&format!("{restarts} restarts of {name}"), async || {
        let pod = cluster.pod("web").await?;
        let status = container_status(pod.status(), name).filter(|status| status.ready);
        status.filter(|status| status.restart_count == restarts).cloned().ok_or_else(|| format!("{:?}", pod.status()))
    })
    .await;

    let reason = status.last_state.and_then(|state| state.terminated).map(|end| end.typed_reason());
    assert_eq!(reason, (restarts > 0).then_some(TerminationReason::Restarted), "{name}");
}

async fn until_app_has_logged(cluster: &Cluster, expected: &str) {
    wait::until(expected, async || {
        let log = cluster.exec("web", "native", &["cat", "/v/log"]).await?;
        if log.split_whitespace().eq(expected.split(' ')) { Ok(()) } else { Err(log) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_container_restarts_and_the_others_keep_running() {
    let mut cluster = Cluster::start(&[("a", "1Gi")]).await;
    cluster.create_all(&manifest()).await;
    let pod = cluster.until_phase("web", "Running").await;
    until_ready(&cluster, "injected", 0).await;
    until_app_has_logged(&cluster, "start").await;

    for name in ["app", "native", "injected"] {
        let before = kernel::containers(pod.uid());
        let output = cluster.minictl(&["restart", "web", "-c", name]);
        assert_eq!(text(&output.stdout), format!("pod/web container {name} restarted\n"), "{output:?}");
        until_ready(&cluster, name, 1).await;

        let after = kernel::containers(pod.uid());
        let replaced = before.iter().filter(|(name, process)| after[*name].pid != process.pid);
        assert_eq!(replaced.count(), 1, "{name}");
    }
    until_app_has_logged(&cluster, "start hook term start").await;
    cluster.until_output_has(&["events"], "RestartRequested").await;

    for (target, name, expected) in [
        ("web", "setup", "is an init container"),
        ("web", "ap", "want one of app, injected, native"),
        ("deployment/web", "app", "minictl rollout restart deployment/web"),
    ] {
        let output = cluster.minictl(&["restart", target, "-c", name]);
        assert!(!output.status.success() && text(&output.stderr).contains(expected), "{output:?}");
    }

    // As PID 1, `sleep` never gets its stop signal, so there is no shutdown to wait for.
    let plain = format!("{{name: app, {IMAGE}, command: [sleep, '9000']}}");
    let spec = format!("{{terminationGracePeriodSeconds: 3600, containers: [{plain}]}}");
    cluster.create_all(&format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: plain}}\nspec: {spec}")).await;
    cluster.until_phase("plain", "Running").await;
    let output = cluster.minictl(&["restart", "plain", "--timeout=2m"]);
    assert!(output.status.success(), "{output:?}");

    // The agent dies while the app stops.
    cluster.exec("web", "native", &["touch", "/v/hold"]).await.expect("a file");
    assert!(cluster.minictl(&["restart", "web", "--wait=false"]).status.success());
    until_app_has_logged(&cluster, "start hook term start hook term").await;
    cluster.local.daemon("a").expect("the agent").kill();
    cluster.local.restart("a").expect("the agent starts");

    wait::until("the new agent", || cluster.exec("web", "native", &["rm", "-f", "/v/hold"])).await;
    until_ready(&cluster, "app", 2).await;
    cluster.local.stop().expect("taken down");
}
