//! Tests nodes that do not meet the agent's requirements, and the node's DNS server across agent restarts.

use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use minipod_proto::v1::server_message::Message as ToAgent;
use minipod_proto::v1::{NetworkRules, NodeCondition, PolicyChanges};
use nix::mount::{MsFlags, mount, umount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;

use crate::support::*;

/// The DNS server of the test's node, at the first address of [`POD_CIDR`].
const DNS_SERVER: &str = "10.231.7.1:7653";

async fn wait_reason(node: &Node, reason: &str) -> NodeCondition {
    let wanted = || node.api.readiness().filter(|ready| ready.reason == reason);
    node.api.wait_for(reason, wanted, || format!("{:?}", node.api.readiness())).await
}

/// A node whose API server has sent an empty list of Services. The node knows no other nameserver.
async fn node_with_names() -> Node {
    let mut node = Node::new().await;
    node.flags.push("--resolv-conf=/dev/null".to_owned());
    let policy_changes = Some(PolicyChanges { is_complete: true, has_sent_pods: true, ..PolicyChanges::default() });
    let rules = NetworkRules { policy_changes, is_complete: true, ..NetworkRules::default() };
    node.api.put_source("services", ToAgent::NetworkRules(rules)).await;
    node
}

#[test]
fn a_node_without_nft_is_not_ready_and_keeps_its_pods() {
    on_a_node(|| async {
        // Only this thread and its agent see the mount that hides nft.
        unshare(CloneFlags::CLONE_NEWNS).expect("a mount namespace");
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>).expect("own mounts");
        let mut node = Node::with_agent().await;
        let uid = "uid-stays";
        node.api.put(scripts(uid, "Always", 0, &[("a:app", "sleep 1000")])).await;
        node.wait_running(uid).await;
        wait_reason(&node, "AgentReady").await;
        let pid = node.pid(uid, "app");

        node.end(Signal::SIGTERM);
        mount(Some("/dev/null"), "/usr/sbin/nft", None::<&str>, MsFlags::MS_BIND, None::<&str>).expect("nft is hidden");
        node.start(&[]);
        let ready = wait_reason(&node, "PacketRulesFailed").await;
        assert_eq!(ready.status, "False");
        assert!(ready.message.contains("install nftables 1.0.6 or newer: run /usr/sbin/nft"), "{ready:?}");

        umount("/usr/sbin/nft").expect("nft is back");
        assert_eq!(wait_reason(&node, "AgentReady").await.status, "True");
        assert_eq!(node.pid(uid, "app"), pid);
    });
}

#[test]
fn a_node_without_its_dns_server_is_not_ready() {
    on_a_node(|| async {
        let taken = UdpSocket::bind("0.0.0.0:7653").expect("the server's port");
        let mut node = node_with_names().await;
        node.start(&[]);
        let ready = wait_reason(&node, "DNSFailed").await;
        assert_eq!(ready.status, "False");
        assert!(ready.message.contains("listen at 10.231.7.1:7653"), "{ready:?}");
        drop(taken);
        assert_eq!(wait_reason(&node, "AgentReady").await.status, "True");
    });
}

#[test]
fn a_new_dns_server_takes_over_without_losing_a_query() {
    on_a_node(|| async {
        let mut node = node_with_names().await;
        node.start(&[]);
        let lock = node.run_dir().join("dns.lock");
        let server = || std::fs::read_to_string(&lock).ok()?.split(' ').next()?.parse::<u32>().ok();
        let first = node.api.wait_for("a DNS server", server, || node.agent_log()).await;

        let is_over = Arc::new(AtomicBool::new(false));
        let client = UdpSocket::bind("0.0.0.0:0").expect("a socket");
        client.connect(DNS_SERVER).expect("connected");
        client.set_read_timeout(Some(Duration::from_secs(20))).expect("a time limit");
        let asking = std::thread::spawn({
            let is_over = Arc::clone(&is_over);
            move || {
                // A DNS query with one question: the A record of cluster.local.
                let query = b"\0\x07\0\0\0\x01\0\0\0\0\0\0\x07cluster\x05local\0\0\x01\0\x01";
                while !is_over.load(Ordering::Relaxed) {
                    client.send(query).expect("the query is sent");
                    client.recv(&mut [0; 512]).expect("the query is answered");
                    std::thread::sleep(Duration::from_micros(200));
                }
            }
        });

        // Different arguments require a new DNS server process, as a different binary does.
        node.end(Signal::SIGTERM);
        node.flags.pop();
        node.flags.push("--resolv-conf=/dev/./null".to_owned());
        node.start(&[]);
        node.api.wait_for("another DNS server", || server().filter(|pid| *pid != first), || node.agent_log()).await;
        let has_ended = || std::fs::read_link(format!("/proc/{first}/exe")).is_err().then_some(());
        node.api.wait_for("the end of the first DNS server", has_ended, || node.agent_log()).await;
        is_over.store(true, Ordering::Relaxed);
        asking.join().expect("no query is lost");
    });
}
