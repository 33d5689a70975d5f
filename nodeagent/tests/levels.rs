//! Tests of an agent that does not support the cluster's level: it changes nothing, says why, and can be upgraded.

use minipod_proto::v1::machine_request::Action;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{MachineRequest, MachineStatusRequest, open_stream};
use minipod_release::levels::{Levels, UNSUPPORTED_LEVEL};
use minipod_scrub::protected::ProtectedFile;
use nix::sys::signal::Signal;

use crate::support::{Node, on_a_node, scripts};

const LATER_LEVEL: i32 = Levels::OF_THIS_RELEASE.highest + 1;

async fn put_sleeper(node: &Node, uid: &str) {
    node.api.put(scripts(uid, "Always", 0, &[("a:app", "exec sleep 600")])).await;
}

/// Waits for the session with this number, in which the agent must report the level and serve `minictl upgrade`.
async fn expect_session_on_hold(node: &Node, number: usize) {
    let readiness = || {
        let conditions = node.api.latest_node_status()?.conditions;
        conditions.into_iter().find(|ready| ready.reason == UNSUPPORTED_LEVEL && node.api.sessions() == number)
    };
    let ready = node.api.wait_for("the node is not ready", readiness, || node.agent_log()).await;
    assert_eq!((ready.r#type.as_str(), ready.status.as_str()), ("Ready", "False"));
    assert!(ready.message.contains(&format!("the cluster is at level {LATER_LEVEL}")), "{ready:?}");

    let mut tunnel = node.api.open("", open_stream::Request::Machine(MachineStatusRequest {})).await;
    let request = MachineRequest { daemon: None, action: Some(Action::Status(MachineStatusRequest {})) };
    tunnel.send(Frame::MachineRequest(request)).await;
    let response = tunnel.next().await;
    assert!(matches!(response, Some(Frame::MachineStatus(_))), "{response:?}");
}

#[test]
fn an_agent_below_the_level_keeps_its_pods_and_its_session() {
    on_a_node(|| async {
        let mut node = Node::with_agent().await;
        let file = ProtectedFile::new(node.data_dir().join("cluster.level"));
        put_sleeper(&node, "old").await;
        node.wait_running("old").await;
        let pid = node.pid("old", "app");
        let levels = node.api.latest_node_status().and_then(|status| status.levels);
        assert_eq!(levels.map(|levels| levels.highest), Some(Levels::OF_THIS_RELEASE.highest));

        node.api.set_level(LATER_LEVEL).await;
        put_sleeper(&node, "new").await;
        expect_session_on_hold(&node, 2).await;
        assert!(node.agent_log().contains("the agent changes nothing"));
        assert!(!file.path().exists() && !node.run_dir().join("pods/new").exists());

        // A later release has run on this node, and was replaced by this one.
        node.end(Signal::SIGTERM);
        file.write(LATER_LEVEL.to_string().as_bytes()).expect("written");
        node.start(&[]);
        expect_session_on_hold(&node, 3).await;
        assert_eq!(node.agent_log().matches("the agent is up").count(), 1, "it adopts nothing");
        assert_eq!(node.pid("old", "app"), pid);
        assert!(!node.run_dir().join("pods/new").exists());

        // A snapshot from before the level was raised is restored.
        node.end(Signal::SIGTERM);
        node.api.set_level(Levels::OF_THIS_RELEASE.highest).await;
        node.start(&[]);
        node.wait_running("new").await;
        assert_eq!(node.pid("old", "app"), pid);
    });
}
