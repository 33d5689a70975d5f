//! Tests nodes with little memory, few process ids or a small disk, under the default eviction thresholds.

use std::fs;

use minipod_podshim::cgroup::Cgroups;
use minipod_proto::v1::{NodeCondition, Pod};
use nix::mount::{MsFlags, mount};
use nix::sys::signal::Signal;

use super::container::{Container, enter_mount_namespace};
use super::{FAST_HOUSEKEEPING, NO_GRACE, wait_evicted};
use crate::support::*;

const NO_EVICTION: &str = "no pod is evicted, because that would not end the shortage";

fn use_default_thresholds(node: &mut Node) {
    node.flags.retain(|flag| flag != "--eviction-hard=");
    node.flags.extend([FAST_HOUSEKEEPING, NO_GRACE].map(str::to_owned));
}

/// A pod that starts up to `count` processes, and keeps those that it gets.
fn forking_pod(uid: &str, count: u32) -> Pod {
    let script = format!("(for n in $(seq {count}); do sleep 1000 & done); echo forked; exec sleep 1000");
    scripts(uid, "Always", 0, &[("a:app", &script)])
}

/// Waits until a condition is true and its message contains `part`.
async fn wait_condition(node: &Node, kind: &str, part: &str) -> NodeCondition {
    let find = || {
        let found = node.api.latest_node_status()?.conditions.into_iter().find(|found| found.r#type == kind)?;
        (found.status == "True" && found.message.contains(part)).then_some(found)
    };
    node.api.wait_for(part, find, || format!("{:?}", node.api.latest_node_status())).await
}

#[test]
fn a_container_sets_the_capacity_and_pods_leave_it_process_ids() {
    on_a_node(|| async {
        let _container = Container::enter();
        let mut node = Node::with_agent().await;

        let mut quiet = scripts("uid-small-quiet", "Never", 0, &[("a:app", "exec sleep 1000")]);
        quiet.spec_mut().priority = Some(-1);
        node.api.put(quiet).await;
        node.wait_running("uid-small-quiet").await;
        for uid in ["uid-small-first", "uid-small-second"] {
            node.api.put(forking_pod(uid, 300)).await;
            node.wait_log(uid, "app", "forked").await;
        }

        let capacity = node.api.latest_node_status().expect("a status").capacity;
        assert_eq!([&capacity["memory"], &capacity["cpu"]], ["256Mi", "500m"]);

        // 30 of the 200 process ids are reserved, and one pod gets half of the others.
        let all_pods = Cgroups::detect().expect("cgroups").root(&node.cgroup_root);
        assert_eq!(all_pods.child("uid-small-first").pids_limit(), Some(85));
        assert!((160..=170).contains(&all_pods.tasks()), "{}", all_pods.tasks());

        // The quiet pod has the lowest priority, but its eviction would not be enough.
        node.end(Signal::SIGTERM);
        use_default_thresholds(&mut node);
        node.start(&[]);
        let evicted = wait_evicted(&node, "uid-small-first").await;
        assert!(evicted.message.contains("low on resource: pids"), "{}", evicted.message);

        wait_condition(&node, "PIDPressure", "the shortage is over").await;
        for uid in ["uid-small-quiet", "uid-small-second"] {
            assert_eq!(node.api.status(uid).expect("known").phase, "Running", "{uid}");
        }
    });
}

#[test]
fn a_claim_that_uses_up_the_inodes_is_named_and_costs_no_pod() {
    on_a_node(|| async {
        enter_mount_namespace();
        let dir = tempfile::Builder::new().prefix("mp-").tempdir().expect("a directory");
        let data = dir.path().join("data");
        fs::create_dir(&data).expect("a directory");
        mount(Some("tmpfs"), &data, Some("tmpfs"), MsFlags::empty(), Some("size=256m,nr_inodes=6000")).expect("a disk");
        load_images(&data, false);

        let cgroup_root = format!("minipod-test-inodes-{}", std::process::id());
        let mut node = Node::on(dir.path().to_owned(), dir.path().join("run"), cgroup_root).await;
        use_default_thresholds(&mut node);
        node.start(&[]);
        let uid = "uid-small-bystander";
        node.api.put(scripts(uid, "Always", 0, &[("a:app", "exec sleep 1000")])).await;
        node.wait_running(uid).await;

        let claim = data.join("claims/shop_mail_uid-1");
        fs::create_dir(&claim).expect("a claim");
        let files = (0..).take_while(|number| fs::write(claim.join(number.to_string()), "").is_ok()).count();
        assert!(files > 3000, "{files}");

        let pressure = wait_condition(&node, "DiskPressure", "largest consumer: the PVC shop/mail").await;
        assert_eq!(pressure.reason, "NodeHasInsufficientInodes");
        assert!(pressure.message.contains(" of 6000 inodes free") && pressure.message.ends_with(NO_EVICTION));

        fs::remove_dir_all(claim).expect("removed");
        wait_condition(&node, "DiskPressure", "the shortage is over").await;
        assert_eq!(node.api.status(uid).expect("known").phase, "Running");
    });
}
