//! Tests that the kernel enforces the pod limits set by the node agent's flags.

use crate::support::*;
use minipod_podshim::cgroup::Cgroups;
use minipod_proto::v1::{PodSecurityContext, PodStatus, Sysctl};

/// Reads a file from the pod's cgroup, or from the parent cgroup of all pods if `uid` is empty. `v1` is the controller
/// and file for cgroup v1, and `v2` is the file for cgroup v2.
fn value(node: &Node, uid: &str, v1: (&str, &str), v2: &str) -> String {
    let group = Cgroups::detect().expect("cgroups").root(&node.cgroup_root).child(uid);
    let (_, file) = group
        .directories()
        .into_iter()
        .find_map(|(controller, dir)| match controller.as_str() {
            "" => Some((controller, dir.join(v2))),
            name if name == v1.0 => Some((controller, dir.join(v1.1))),
            _ => None,
        })
        .expect("the controller");
    std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display())).trim().to_owned()
}

fn memory_limit_of_all_pods(node: &Node) -> String {
    value(node, "", ("memory", "memory.limit_in_bytes"), "memory.max")
}

#[test]
fn node_allocatable_and_per_pod_pid_limits_are_enforced() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        let flags = ["--allocatable=cpu=1500m,memory=96Mi", "--pod-pids-limit=40"];
        node.flags.extend(flags.map(str::to_owned));
        node.start(&[]);
        // One pod starts more processes than allowed. Another one has no memory limit and uses more than the node's
        // allocatable memory.
        let forks = "(for n in $(seq 60); do sleep 1000 & done) 2>/v/refused; exec sleep 1000";
        let memory_hog = "echo up; exec tail /dev/zero";
        node.api.put(scripts("uid-forks", "Never", 0, &[("a:app", forks)])).await;
        let bystander = "trap 'exit 0' TERM; until [ -e /v/eaten ]; do sleep 0.1; done; echo still; exec sleep 1000";
        node.api.put(scripts("uid-eats", "Never", 0, &[("a:app", memory_hog), ("a:beside", bystander)])).await;
        let after_oom = node.wait("uid-eats", "an end", ended("app")).await;
        let end = terminated(container(&after_oom, "app")).expect("ended");
        assert_eq!(end.reason, "OOMKilled", "{end:?}");
        std::fs::write(node.data_dir().join("pods/uid-eats/volumes/v/eaten"), b"").expect("tell it");
        // The kernel must kill only that container and not the whole pod. With cgroup v2, a setting
        // (`memory.oom.group`) would make it kill everything in the pod's cgroup.
        assert_eq!(after_oom.phase, "Running", "{after_oom:#?}");
        node.wait_log("uid-eats", "beside", "still").await;
        assert_eq!(memory_limit_of_all_pods(&node), (96 << 20).to_string());
        assert_eq!(value(&node, "uid-forks", ("pids", "pids.max"), "pids.max"), "40");
        let refused = node.data_dir().join("pods/uid-forks/volumes/v/refused");
        let fork_error = || std::fs::read_to_string(&refused).ok().filter(|text| text.contains("fork"));
        node.api.wait_for("a fork that is refused", fork_error, || node.agent_log()).await;

        // Restarting the agent with different flags removes the memory limit.
        node.end(nix::sys::signal::Signal::SIGTERM);
        node.flags.push("--enforce-node-allocatable=none".to_owned());
        node.start(&[]);
        let limit_removed = || {
            let limit = memory_limit_of_all_pods(&node);
            (limit == "max" || limit.parse::<u64>().is_ok_and(|bytes| bytes > 1 << 50)).then_some(())
        };
        node.api.wait_for("no ceiling", limit_removed, || node.agent_log()).await;

        // If a new limit is below the current usage, the agent must report that instead of applying it and killing
        // processes.
        let tasks = |node: &Node| Cgroups::detect().expect("cgroups").root(&node.cgroup_root).tasks();
        let before = tasks(&node);
        node.end(nix::sys::signal::Signal::SIGTERM);
        node.flags.pop();
        node.flags.push("--allocatable=memory=256Ki".to_owned());
        node.start(&[]);
        let overcommitted =
            || node.api.latest_node_status()?.conditions.into_iter().find(|found| found.r#type == "Overcommitted");
        let condition = node.api.wait_for("the condition Overcommitted", overcommitted, || node.agent_log()).await;
        assert_eq!(condition.message, "its pods use more than the 256Ki of memory that it has for them");
        assert!(memory_limit_of_all_pods(&node).parse::<u64>().is_ok_and(|bytes| bytes < 96 << 20));
        assert_eq!(tasks(&node), before);
        for uid in ["uid-forks", "uid-eats"] {
            node.api.delete(uid, 0).await;
            node.wait_finished(uid).await;
            node.wait_gone(uid).await;
        }
    });
}

#[test]
fn sysctls_that_a_node_does_not_allow_are_rejected() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        node.flags.push("--allowed-unsafe-sysctls=net.core.*".to_owned());
        node.start(&[]);
        let pod_with_sysctl = |uid: &str, name: &str, value: &str| {
            let mut pod = scripts(uid, "Never", 0, &[("a:app", "cat /proc/sys/net/core/somaxconn; sleep 1000")]);
            let sysctls = vec![Sysctl { name: name.into(), value: value.into() }];
            pod.spec_mut().security_context = Some(PodSecurityContext { sysctls, ..PodSecurityContext::default() });
            pod
        };
        node.api.put(pod_with_sysctl("uid-allowed", "net.core.somaxconn", "77")).await;
        node.api.put(pod_with_sysctl("uid-safe", "net.ipv4.tcp_syncookies", "1")).await;
        node.api.put(pod_with_sysctl("uid-unsafe", "net.ipv4.ip_forward", "1")).await;

        let failed = |status: &PodStatus| status.phase == "Failed";
        let status = node.wait("uid-unsafe", "refusal", failed).await;
        assert_eq!(status.reason, "SysctlForbidden");
        assert!(status.container_statuses.is_empty(), "nothing is being created: {status:#?}");
        assert!(status.message.contains("\"net.ipv4.ip_forward\" not allowlisted"), "{}", status.message);

        node.wait_running("uid-allowed").await;
        node.wait_log("uid-allowed", "app", "77").await;
        node.wait_running("uid-safe").await;
        for uid in ["uid-allowed", "uid-safe", "uid-unsafe"] {
            node.api.delete(uid, 0).await;
            node.wait_finished(uid).await;
            node.wait_gone(uid).await;
        }
    });
}
