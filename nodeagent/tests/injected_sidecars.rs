//! Tests updating an injected sidecar (`PodSidecar`, a container that a Sidecar object adds) in a running pod,
//! including when the agent crashes before and after each step of the handover between versions.
//!
//! The prefixes `i:` and `a:` mark init and app containers.

use minipod_podshim::cleanup;
use minipod_proto::container_id::{SCHEME, run_of};
use minipod_proto::injected_sidecars::{self, Role};
use minipod_proto::v1::{Container, ContainerPort, Pod, PodSidecar, PodStatus, ResourceRequirements};
use nix::sys::signal::Signal;

use crate::crash::{agent_with_failpoints, wait_until_it_dies_or};
use crate::support::*;

const UID: &str = "uid-helpers";

/// A sidecar version that records its start in the pod's volume, and listens on a port of its own.
fn version(pod: &Pod, revision: i32, overlaps: bool) -> PodSidecar {
    let port = 8000 + revision;
    let container = Container {
        name: "helper".into(),
        restart_policy: "Always".into(),
        args: vec![format!("trap exit TERM; cat /etc/revision >> /v/ran; httpd -f -p {port} & wait")],
        ports: vec![ContainerPort { container_port: port, ..ContainerPort::default() }],
        ..pod.spec().containers[0].clone()
    };
    PodSidecar {
        source: "Sidecar/helper".into(),
        revision: revision.into(),
        run_name: format!("helper-{revision}"),
        previous_run_name: format!("helper-{}", revision - 1),
        container: Some(container),
        files: [("/etc/revision".into(), format!("{revision} "))].into(),
        overlaps,
        ..PodSidecar::default()
    }
}

/// Waits until the agent has reached its failpoint, and starts one without it. The agent may report a step's effect
/// before the step returns, so no state of the pod shows that the failpoint is past.
pub async fn restart_after_failpoint(node: &mut Node) {
    wait_until_it_dies_or(node, |_| false).await;
    node.start(&[]);
}

/// Waits for a state, restarting the agent if it dies. Returns whether it died.
pub async fn survive_until(node: &mut Node, is_done: impl Fn(&Node) -> bool) -> bool {
    let has_died = wait_until_it_dies_or(node, &is_done).await;
    if has_died {
        node.start(&[]);
        assert!(!wait_until_it_dies_or(node, &is_done).await, "{}", node.agent_log());
    }
    has_died
}

#[test]
fn an_agent_that_dies_in_a_hand_over_starts_each_version_once() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        node.program = agent_with_failpoints();
        node.start(&[]);
        let mut pod = scripts(UID, "Always", 20, &[("a:app", "sleep 1000")]);
        let first = version(&pod, 0, false);
        injected_sidecars::edit(&mut pod, |list| list.push(first));
        node.api.put(pod.clone()).await;
        node.wait_running(UID).await;
        let app = node.pid(UID, "app");
        let run_dir = node.run_dir().join("pods").join(UID);
        let data_dir = node.data_dir().join("pods").join(UID);
        let starts = || std::fs::read_to_string(data_dir.join("volumes/v/ran")).unwrap_or_default();
        let mut wanted_starts = "0 ".to_owned();
        survive_until(&mut node, |_| starts() == wanted_starts).await;

        let with_restart =
            ["prepare-image", "kill-container", "start-container", "remove-helper"].map(|it| (it, false));
        let with_overlap = ["start-container", "await-listener", "kill-container"].map(|step| (step, true));
        let cases = with_restart.into_iter().chain(with_overlap).flat_map(|case| [("before", case), ("after", case)]);
        for (revision, (moment, (step, overlaps))) in (1..).zip(cases) {
            let failpoint = format!("{moment}:{step}=return");
            node.end(Signal::SIGKILL);
            node.start(&[("FAILPOINTS", &failpoint)]);
            let next = version(&pod, revision, overlaps);
            injected_sidecars::edit(&mut pod, |list| {
                list[0].set_role(Role::Predecessor);
                list.push(next.clone());
            });
            node.api.put(pod.clone()).await;
            let is_handed_over = |status: PodStatus| {
                status.of_helper(&next).is_some_and(|it| it.ready) && status.helpers.iter().any(|it| it.gone)
            };
            let mut has_died = survive_until(&mut node, |node| node.api.status(UID).is_some_and(is_handed_over)).await;
            let status = node.api.status(UID).expect("a status");
            assert!(status.helpers.iter().all(|it| it.crash.is_empty()), "{failpoint}: {status:?}");
            assert_eq!(container(&status, "helper").restart_count, 0, "{failpoint}");

            injected_sidecars::edit(&mut pod, |list| drop(list.remove(0)));
            node.api.put(pod.clone()).await;
            let has_two = |_: &Node| minipod_nodeagent::pod::record::Record::load(&run_dir).containers.len() == 2;
            has_died |= survive_until(&mut node, has_two).await;
            if !has_died {
                restart_after_failpoint(&mut node).await;
            }

            wanted_starts += &format!("{revision} ");
            survive_until(&mut node, |_| starts().len() >= wanted_starts.len()).await;
            assert_eq!((starts(), node.pid(UID, "app")), (wanted_starts.clone(), app), "{failpoint}");
        }
        assert_eq!(entries(&data_dir.join("containers")).len(), 2);
        assert_eq!(
            entries(&node.data_dir().join(format!("logs/default_{UID}_{UID}"))).len(),
            3,
            "with one earlier log"
        );
        survive_until(&mut node, |_| cleanup::saved_state(&run_dir).is_some_and(|state| state.runs.len() == 2)).await;
        node.api.delete(UID, 0).await;
        node.wait_finished(UID).await;
        node.wait_gone(UID).await;
    });
}

#[test]
fn apps_and_injected_sidecars_have_the_pod_limits_and_the_ids_of_their_logs() {
    const POD_CPU_QUOTA_US: u64 = 90_000;
    const POD_MEMORY_BYTES: u64 = 100 << 20;
    const POD_LIMITS: (u64, u64) = (POD_CPU_QUOTA_US, POD_MEMORY_BYTES);
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-pod-limits";
        let show = "cd /sys/fs/cgroup; cat memory.max 2>/dev/null || cat memory/memory.limit_in_bytes";
        let mut pod = scripts(uid, "Always", 1, &[("i:init", show), ("a:app", "sleep 1000"), ("a:own", "sleep 1000")]);
        pod.spec_mut().resources = requirements("900m", "100Mi").map(Box::new);
        pod.spec_mut().containers[1].resources = requirements("500m", "32Mi");
        let [first, next] = [0, 1].map(|revision| version(&pod, revision, true));
        injected_sidecars::edit(&mut pod, |list| list.push(first));
        node.api.put(pod.clone()).await;
        node.wait_running(uid).await;
        assert_eq!(node.log(uid, "init", 0).trim(), POD_MEMORY_BYTES.to_string());
        let limits = |name| limits_of(node.pid(uid, name));
        assert_eq!(["app", "helper-0", "own"].map(limits), [POD_LIMITS, POD_LIMITS, (50_000, 32 << 20)]);
        let app = node.pid(uid, "app");

        let requests = [("cpu".to_owned(), "100m".to_owned())].into();
        let wanted = Some(ResourceRequirements { requests, ..ResourceRequirements::default() });
        pod = resized(&pod, wanted.clone());
        injected_sidecars::edit(&mut pod, |list| {
            list[0].set_role(Role::Predecessor);
            list.push(next);
        });
        node.api.put(pod.clone()).await;
        let is_done =
            |status: &PodStatus| applied_resources(status, "app") == wanted && status.helpers.iter().any(|it| it.gone);
        pod.status = Some(node.wait(uid, "the resize and the hand-over", is_done).await);
        assert_eq!((["app", "helper-1"].map(limits), node.pid(uid, "app")), ([POD_LIMITS; 2], app));

        for (name, run_name) in [("init", "init"), ("app", "app"), ("helper", "helper-1")] {
            let status = container(pod.status(), name);
            assert_eq!(run_of(&pod, status), Some((run_name, 0)));
            let id = status.container_id.strip_prefix(SCHEME).expect("an id");
            let link = node.data_dir().join(format!("var/log/containers/{uid}_default_{run_name}-{id}.log"));
            assert!(id.len() == 64 && link.is_symlink(), "{link:?}");
        }
    });
}
