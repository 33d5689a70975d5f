//! Tests replacing a container of a running pod, including when the agent crashes before and after each step.

use minipod_proto::Resource;
use minipod_proto::container_reasons::WaitingReason;
use minipod_proto::in_place::REPLACING;
use minipod_proto::v1::server_message::Message as ToAgent;
use minipod_proto::v1::{
    ConfigMap, ConfigMapVolumeSource, ContainerVersion, InPlaceUpdate, ObjectMeta, Pod, PodStatus, Volume, VolumeMount,
};
use nix::sys::signal::Signal;

use crate::crash::agent_with_failpoints;
use crate::injected_sidecars::{restart_after_failpoint, survive_until};
use crate::support::*;

const UID: &str = "uid-in-place";
/// Records the configuration with which each run starts and stops.
const APP: &str = "trap 'cat /conf/value >> /v/ran; exit' TERM; cat /conf/value >> /v/ran; sleep 1000 & wait";

async fn put_config_map(node: &Node, number: i64) {
    let name = format!("conf-{number}");
    let metadata = Some(ObjectMeta { name: name.clone(), namespace: "default".into(), ..ObjectMeta::default() });
    let map = ConfigMap { metadata, data: [("value".into(), format!("{number} "))].into(), ..ConfigMap::default() };
    node.api.put_source(&name, ToAgent::ConfigMap(map)).await;
}

/// Gives the app this version, with the ConfigMap of the same number.
fn set_version(pod: &mut Pod, version: i64) {
    let previous = pod.spec().container_version("app");
    pod.meta_mut().generation += 1;
    let update = InPlaceUpdate {
        generation: pod.meta().generation,
        containers: vec![ContainerVersion { name: "app".into(), current: version, previous }],
        volumes: vec!["conf".into()],
        ..InPlaceUpdate::default()
    };

    let spec = pod.spec_mut();
    spec.volumes[1].config_map.get_or_insert_default().name = format!("conf-{version}");
    spec.additions.get_or_insert_default().in_place_update = Some(update);
}

/// The reason of [`REPLACING`], or "done". `None` until the agent has seen the pod.
fn progress(node: &Node, pod: &Pod) -> Option<String> {
    let status = node.api.status(UID).filter(|status| status.observed_generation == pod.meta().generation)?;
    match status.conditions.iter().find(|condition| condition.r#type == REPLACING) {
        Some(replacing) => Some(replacing.reason.clone()),
        None => container(&status, "app").ready.then(|| "done".to_owned()),
    }
}

fn has_settled_all_exits(status: &PodStatus) -> bool {
    let app = container(status, "app");
    let last_exit = app.last_state.as_ref().and_then(|state| state.terminated.as_ref()?.details);
    last_exit.is_some_and(|details| details.settled_runs == app.restart_count)
}

#[test]
fn an_agent_that_dies_in_an_update_replaces_the_changed_container_once() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        node.program = agent_with_failpoints();
        node.start(&[]);

        let containers = [("i:init", "echo -n 'init ' >> /v/ran"), ("a:app", APP), ("a:proxy", "sleep 1000")];
        let mut pod = scripts(UID, "Always", 20, &containers);
        let config_map = Some(ConfigMapVolumeSource { name: "conf-0".into(), ..ConfigMapVolumeSource::default() });
        let mount = VolumeMount { name: "conf".into(), mount_path: "/conf".into(), ..VolumeMount::default() };
        pod.spec_mut().volumes.push(Volume { name: "conf".into(), config_map, ..Volume::default() });
        pod.spec_mut().containers[0].volume_mounts.push(mount);
        put_config_map(&node, 0).await;
        node.api.put(pod.clone()).await;
        node.wait_running(UID).await;

        let proxy = node.pid(UID, "proxy");
        let log = node.data_dir().join("pods").join(UID).join("volumes/v/ran");
        let runs = || std::fs::read_to_string(&log).unwrap_or_default();
        let mut wanted_runs = "init 0 ".to_owned();
        survive_until(&mut node, |_| runs() == wanted_runs).await;

        // A version without its ConfigMap stops nothing, and neither does the return from it.
        let misconfigured = WaitingReason::CreateContainerConfigError.as_str();
        for (version, expected) in [(99, misconfigured), (0, "done")] {
            set_version(&mut pod, version);
            node.api.put(pod.clone()).await;
            survive_until(&mut node, |node| progress(node, &pod).as_deref() == Some(expected)).await;
            assert_eq!(runs(), wanted_runs);
        }

        let steps = ["prepare-image", "kill-container", "start-container"];
        let failpoints = steps.into_iter().flat_map(|step| ["before", "after"].map(|at| format!("{at}:{step}=return")));
        for (version, failpoint) in (1..).zip(failpoints) {
            node.end(Signal::SIGKILL);
            node.start(&[("FAILPOINTS", &failpoint)]);
            put_config_map(&node, version).await;
            set_version(&mut pod, version);
            node.api.put(pod.clone()).await;

            restart_after_failpoint(&mut node).await;
            survive_until(&mut node, |node| progress(node, &pod).as_deref() == Some("done")).await;
            wanted_runs += &format!("{} {version} ", version - 1);
            survive_until(&mut node, |_| runs().len() >= wanted_runs.len()).await;

            assert_eq!((runs(), node.pid(UID, "proxy")), (wanted_runs.clone(), proxy), "{failpoint}");
            let status = node.api.status(UID).expect("a status");
            assert!(has_settled_all_exits(&status), "{failpoint}: {status:?}");
        }

        node.api.delete(UID, 0).await;
        node.wait_finished(UID).await;
        node.wait_gone(UID).await;
    });
}
