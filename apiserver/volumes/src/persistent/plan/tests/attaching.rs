//! Tests VolumeAttachments. The cases with finalizers and with two API servers are in `apiserver/tests/volumes.rs`.

use minipod_proto::{node_loss, v1::Taint};

use super::*;

impl Cluster {
    pub(super) fn add_node(&mut self, name: &str) {
        self.add_text(&format!("{{apiVersion: v1, kind: Node, metadata: {{name: {name}}}}}"));
    }

    /// Adds a volume of the driver `d`, and a claim of the same name for it.
    pub(super) fn add_disk(&mut self, name: &str, handle: &str) {
        let source = format!("hostPath: null, csi: {{driver: d, volumeHandle: {handle}}}");
        self.add(Kind::PersistentVolume, name, &source);
        self.add(Kind::PersistentVolumeClaim, name, &format!("volumeName: {name}"));
    }

    pub(super) fn add_user(&mut self, name: &str, claim: &str, node: &str) {
        self.add_text(&format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{nodeName: {node}, containers: [{{name: c, \
             image: x}}], volumes: [{{name: data, persistentVolumeClaim: {{claimName: {claim}}}}}]}}}}"
        ));
    }

    pub(super) fn remove_user(&mut self, name: &str) {
        self.objects.remove(&(Kind::Pod, format!("default/{name}"))).expect("a pod");
    }

    /// Acts as the CSI external-attacher.
    pub(super) fn confirm_attachments(&mut self) {
        let attachments = self.objects.iter_mut().filter(|((kind, _), _)| *kind == Kind::VolumeAttachment);
        for document in attachments.filter_map(|(_, object)| object.as_document_mut()) {
            let mut json = document.to_json();
            json["status"] = serde_json::json!({"attached": true});
            document.set_content(json);
        }
    }

    fn node(&self, name: &str) -> minipod_proto::v1::Node {
        self.objects[&(Kind::Node, name.to_owned())].as_node().expect("a node").clone()
    }

    /// Executes the plans, and returns the nodes that have an attachment.
    fn attached_nodes(&mut self) -> String {
        self.run();
        let attachments = self.list(Kind::VolumeAttachment, "");
        let nodes = attachments.iter().map(|attachment| attachment.to_json()["spec"]["nodeName"].to_string());
        nodes.collect::<Vec<_>>().join(" ").replace('"', "")
    }
}

#[test]
fn two_volumes_with_one_handle_share_their_attachment() {
    let mut cluster = Cluster::default();
    for name in ["a", "b"] {
        cluster.add_node(name);
        cluster.add_disk(name, "same");
    }

    cluster.add_user("first", "b", "b");
    assert_eq!(cluster.attached_nodes(), "b");
    cluster.add_user("second", "a", "a");
    assert_eq!(cluster.attached_nodes(), "b");
    assert!(cluster.messages()[0].contains("Multi-Attach"), "{:?}", cluster.messages());

    cluster.remove_user("first");
    assert_eq!(cluster.attached_nodes(), "a");
    assert!(cluster.messages().is_empty(), "{:?}", cluster.messages());
}

#[test]
fn an_attachment_follows_its_node_and_its_driver() {
    const IN_STATUS: &str = "kubernetes.io/csi/d^disk";
    let mut cluster = Cluster::default();
    cluster.add_disk("disk", "disk");
    cluster.add_user("user", "disk", "a");
    assert_eq!(cluster.attached_nodes(), "");
    cluster.add_node("a");
    assert_eq!(cluster.attached_nodes(), "a");
    cluster.confirm_attachments();
    cluster.run();
    let mut node = cluster.node("a");
    assert_eq!(node.status().volumes_attached[0].name, IN_STATUS);

    node.status_mut().volumes_in_use.push(IN_STATUS.into());
    cluster.put(node.clone().into());
    cluster.remove_user("user");
    assert_eq!(cluster.attached_nodes(), "a");
    node.status_mut().volumes_in_use.clear();
    cluster.put(node.into());
    assert_eq!(cluster.attached_nodes(), "");
    assert_eq!(cluster.node("a").status().volumes_attached, []);

    cluster.add_user("user", "disk", "a");
    assert_eq!(cluster.attached_nodes(), "a");
    cluster.add_text(
        "{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: d}, spec: {attachRequired: false}}",
    );
    assert_eq!(cluster.attached_nodes(), "");
    cluster.objects.remove(&(Kind::CSIDriver, "d".into()));
    assert_eq!(cluster.attached_nodes(), "a");
    let mut node = cluster.node("a");
    node.spec.get_or_insert_default().taints.push(Taint { key: node_loss::OUT_OF_SERVICE.into(), ..Taint::default() });
    cluster.put(node.into());
    assert_eq!(cluster.attached_nodes(), "");
}
