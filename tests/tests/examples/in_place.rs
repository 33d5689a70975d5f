//! Runs the commands in the comments of `tomcat-in-place.yaml`, and watches the pod's processes in the kernel.

use std::net::SocketAddr;

use minipod_client::Query;
use minipod_proto::Resource;
use minipod_proto::v1::Pod;
use minipod_tests::cluster::{Cluster, example};
use minipod_tests::kernel::{self, Process};
use minipod_tests::{wait, web};

use super::status;
use crate::manual::shell::Shell;

const NODE_PORT: u16 = 30_080;

/// The example's only pod, and the main processes of its containers.
struct Portal {
    pod: Pod,
    proxy: Process,
    tomcat: Process,
}

impl Portal {
    /// Waits until the pod is ready, and its Service responds with `page`.
    async fn serving(cluster: &Cluster, shell: &Shell, page: &str) -> Portal {
        let address = SocketAddr::from((web::node_ip(cluster, 0), NODE_PORT));
        wait::blocking(page, || {
            let response = shell.run(&format!("curl -fsS http://{address}/"))?;
            if response.trim() == page { Ok(()) } else { Err(response) }
        });

        let pods = cluster.client().list::<Pod>(&Query::namespace("default")).await.expect("a list").items;
        let [pod]: [Pod; 1] = pods.try_into().expect("one pod");
        let pod = cluster.until_phase(pod.name(), "Running").await;

        let mut processes = kernel::containers(pod.uid());
        let [proxy, tomcat] = ["proxy", "tomcat"].map(|name| processes.remove(name).expect(name));
        Portal { pod, proxy, tomcat }
    }

    fn assert_only_tomcat_was_replaced(&self, before: &Portal) {
        assert_eq!(self.pod.uid(), before.pod.uid());
        assert_eq!(self.pod.status().pod_ip, before.pod.status().pod_ip);
        assert_eq!(self.proxy, before.proxy);
        assert_eq!(status(&self.pod, "proxy").restart_count, 0);
        assert_ne!(self.tomcat, before.tomcat);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_war_and_its_rollback_leave_the_proxy_running() {
    let cluster = Cluster::start(&[("node", "2Gi")]).await;
    let shell = Shell::new(&cluster);

    let manifest = example("tomcat-in-place.yaml");
    let scripts = manifest.split("\n#\n").filter(|paragraph| paragraph.starts_with("#   ")).map(|paragraph| {
        let commands: Vec<&str> = paragraph.lines().map_while(|line| line.strip_prefix("#   ")).collect();
        format!("set -eo pipefail\n{}", commands.join("\n"))
    });
    let [install, update, break_war]: [String; 3] = Vec::from_iter(scripts).try_into().expect("three scripts");

    // Each command has its own timeout, because loading Tomcat's image is slow.
    for command in install.lines() {
        shell.output_of(command);
    }
    let first = Portal::serving(&cluster, &shell, "version 1").await;

    shell.output_of(&update);
    let second = Portal::serving(&cluster, &shell, "version 2").await;
    second.assert_only_tomcat_was_replaced(&first);
    assert_eq!(status(&second.pod, "tomcat").restart_count, 1);

    let failure = shell.run(&break_war).expect_err("the rollout fails");
    assert!(failure.contains("is not rolled out"), "{failure}");
    Portal::serving(&cluster, &shell, "version 2").await.assert_only_tomcat_was_replaced(&second);

    cluster.local.stop().expect("taken down");
}
