//! Editors of a namespace and pods beyond `baseline` do not meet until an administrator labels it.

use minipod_tests::cluster::Cluster;
use minipod_tests::wait;

use crate::manual::shell::Shell;

const LABEL: &str = "pod-security.kubernetes.io/enforce";
const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: root}, spec: {nodeSelector: {missing: node}, volumes: [{name: \
                   v, hostPath: {path: /}}], containers: [{name: c, image: i}]}}";

#[tokio::test(flavor = "multi_thread")]
async fn the_role_edit_gives_no_root_on_a_node() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.save("pod.yaml", POD);
    let refused = |command: &str, reason: &str| {
        let output = shell.output_of(&format!("! minictl {command} 2>&1"));
        assert!(output.contains(reason), "{command}: {output}");
    };
    shell.output_of("minictl create namespace shop && minictl create namespace tools");

    // The editor comes first. Replacing the binding does not lift the standard.
    shell.output_of("minictl create rolebinding ann -n shop --clusterrole=admin --user=ann");
    refused("apply -f pod.yaml -n shop --as ann", "hostPath");
    refused("apply -f pod.yaml -n shop", "baseline");
    wait::blocking("the label", || {
        let labels = shell.output_of("minictl get namespace shop -o yaml");
        if labels.contains(&format!("{LABEL}: baseline")) { Ok(()) } else { Err(labels) }
    });
    shell.output_of("minictl delete rolebinding ann -n shop --as ann");
    refused("apply -f pod.yaml -n shop", "baseline");

    // The pod comes first.
    shell.output_of("minictl apply -f pod.yaml -n tools");
    refused("create rolebinding ann -n tools --clusterrole=edit --user=ann", "tools/root");
    refused("create clusterrolebinding ann --clusterrole=edit --user=ann", "tools/root");
    shell.output_of("minictl create rolebinding bob -n tools --clusterrole=view --user=bob");

    shell.output_of(&format!("minictl label namespace tools {LABEL}=privileged"));
    shell.output_of("minictl create clusterrolebinding ann --clusterrole=edit --user=ann");
    shell.output_of("minictl delete pod root -n tools --as ann && minictl apply -f pod.yaml -n tools --as ann");
    refused("apply -f pod.yaml -n default --as ann", "hostPath");
    cluster.local.stop().expect("taken down");
}
