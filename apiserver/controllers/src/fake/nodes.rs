//! What tests do to the nodes of the in-memory cluster: load images, get a pod's image, and cut a node off.

use minipod_cluster_images::{ClusterImage, ImageVersion, object_name};
use minipod_decisions::{cluster_images::add_load, node_queries::NodeQueryError};
use minipod_proto::{
    Kind, Resource, images,
    node_loss::NODE_NOT_READY,
    v1::{Container, Pod},
};
use serde_json::json;

use super::{Cluster, LocalImage, agents::is_ready, image_id};
use crate::ClusterView;

/// A ready node with an agent, as a YAML document.
pub fn node(name: &str, architecture: &str) -> String {
    format!(
        "kind: Node\nmetadata: {{name: {name}, labels: {{kubernetes.io/hostname: {name}, \
         kubernetes.io/arch: {architecture}}}}}\nstatus: {{conditions: [{{type: Ready, status: 'True'}}], \
         nodeInfo: {{architecture: {architecture}}}}}"
    )
}

impl Cluster {
    /// Records one archive, as `minictl image load` does.
    pub fn load_image(&mut self, tag: &str, build: &str, architectures: &[&str]) -> &mut Cluster {
        let holders: Vec<String> = self.objects.list(Kind::Node, "").iter().map(|node| node.key()).collect();
        let mut versions = Vec::new();
        for architecture in architectures {
            let id = image_id(build, architecture);
            self.nodes.builds.insert(id.clone(), build.to_owned());
            versions.push(ImageVersion {
                id,
                architecture: (*architecture).to_owned(),
                nodes: holders.clone(),
                ..ImageVersion::default()
            });
        }

        let name = object_name(tag);
        if self.objects.get(Kind::ClusterImage, &name).is_none() {
            self.create(ClusterImage::new(tag).to_object());
        }
        self.change(&format!("ClusterImage {name}"), |object| {
            let mut image = ClusterImage::read(object).expect("a cluster image");
            add_load(&mut image.status, &versions);
            *object = image.to_object();
        })
    }

    /// Stops an agent's statuses and responses. Its node stays ready.
    pub fn stall(&mut self, node: &str) -> &mut Cluster {
        self.nodes.agent(node).is_stalled = true;
        self
    }

    pub fn resume(&mut self, node: &str) -> &mut Cluster {
        let agent = self.nodes.agent(node);
        agent.is_stalled = false;
        agent.caught_up_s = self.now.seconds + 1;
        self
    }

    /// Marks a node and its pods as the API server does when heartbeats stop, or marks the node as ready again.
    pub fn set_reachable(&mut self, node: &str, is_reachable: bool) -> &mut Cluster {
        let now = self.now;
        let ready = json!({"type": "Ready", "status": if is_reachable { "True" } else { "Unknown" },
            "lastTransitionTime": now});
        self.patch(&format!("Node {node}"), &json!({"status": {"conditions": [ready]}}).to_string());

        if !is_reachable {
            for pod in self.pods().iter().filter(|pod| pod.node_name() == Some(node)) {
                self.edit(Kind::Pod, &pod.key(), |pod| {
                    let status = pod.as_pod_mut().expect("a pod").status_mut();
                    status.set_condition("Ready", "False", NODE_NOT_READY, "", now);
                });
            }
        }

        self.settle()
    }

    pub fn is_reachable(&self, node: &str) -> bool {
        is_ready(node, &self.objects)
    }

    /// Whether a node receives pods and reports their statuses.
    pub fn is_responsive(&mut self, node: &str) -> bool {
        self.is_reachable(node) && !self.nodes.agent(node).is_stalled
    }

    /// Lets a node get the image with which a container starts.
    pub fn image_for(&mut self, node: &str, pod: &Pod, container: &Container) -> Result<LocalImage, NodeQueryError> {
        self.nodes.image_for(node, pod, container, &self.objects)
    }

    /// Sends the final status of a pod that a finalizer keeps, if its node can.
    pub fn report_stopped(&mut self, pod: &Pod) {
        if !pod.is_terminal() && pod.node_name().is_none_or(|node| self.is_responsive(node)) {
            self.set_phase(pod.name(), "Failed");
        }
    }

    pub fn pods(&self) -> Vec<Pod> {
        self.objects.list(Kind::Pod, "").iter().filter_map(|object| object.as_pod().cloned()).collect()
    }

    /// The builds that the pods' containers report, sorted and separated by spaces.
    pub fn builds(&self) -> String {
        let mut builds: Vec<&str> = self
            .pods()
            .iter()
            .flat_map(|pod| &pod.status().container_statuses)
            .filter_map(|status| self.nodes.builds.get(&images::key(&status.image_id)))
            .map(String::as_str)
            .collect();
        builds.sort_unstable();
        builds.join(" ")
    }
}
