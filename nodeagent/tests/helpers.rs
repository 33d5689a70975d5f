//! Replaces the helper of a running pod, while the agent dies before and after each step of the hand-over.

use minipod_podshim::cleanup;
use minipod_proto::helpers::{self, Role};
use minipod_proto::v1::{Container, ContainerPort, Pod, PodHelper, PodStatus};
use nix::sys::signal::Signal;

use crate::crash::{agent_with_failpoints, wait_until_it_dies_or};
use crate::support::*;

const UID: &str = "uid-helpers";

/// A version that notes its start in the pod's volume, and listens on a port of its own.
fn version(pod: &Pod, revision: i32, overlaps: bool) -> PodHelper {
    let port = 8000 + revision;
    let container = Container {
        name: "helper".into(),
        restart_policy: "Always".into(),
        args: vec![format!("trap exit TERM; cat /etc/revision >> /v/ran; httpd -f -p {port} & wait")],
        ports: vec![ContainerPort { container_port: port, ..ContainerPort::default() }],
        ..pod.spec().containers[0].clone()
    };
    PodHelper {
        source: "Sidecar/helper".into(),
        revision: revision.into(),
        run_name: format!("helper-{revision}"),
        previous_run_name: format!("helper-{}", revision - 1),
        container: Some(container),
        files: [("/etc/revision".into(), format!("{revision} "))].into(),
        overlaps,
        ..PodHelper::default()
    }
}

/// Waits for a state, and starts the agent again if it dies. Returns whether it has died.
async fn survive_until(node: &mut Node, is_done: impl Fn(&Node) -> bool) -> bool {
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
        helpers::edit(&mut pod, |list| list.push(first));
        node.api.put(pod.clone()).await;
        node.wait_running(UID).await;
        let app = node.pid(UID, "app");
        let (run_dir, data_dir) = (node.run_dir().join("pods").join(UID), node.data_dir().join("pods").join(UID));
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
            helpers::edit(&mut pod, |list| {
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

            helpers::edit(&mut pod, |list| drop(list.remove(0)));
            node.api.put(pod.clone()).await;
            let has_two = |_: &Node| minipod_nodeagent::pod::record::Record::load(&run_dir).containers.len() == 2;
            has_died |= survive_until(&mut node, has_two).await;
            assert!(has_died, "{failpoint} was never reached");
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
