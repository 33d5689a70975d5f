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

/// An app with the host path `$PWD/bank`, a PVC that stands for it, and an account with a role of its own.
const SHOP: &str = r#"set -e; mkdir bank backups; echo secret >bank/note
minictl backup destination default --directory a:$PWD/backups
minictl create namespace shop
minictl apply -n shop -f - <<END
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: paths, annotations: {minipod.dev/initial-node: a,
  minipod.dev/host-paths: '{"root":"$PWD","entries":["bank"]}'}},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: root, labels: {app: root}}, spec: {terminationGracePeriodSeconds: 0,
  volumes: [{name: v, hostPath: {path: $PWD/bank}}], containers: [{name: c, image: minipod.local/busybox,
  imagePullPolicy: Never, command: [sleep, '1000'], volumeMounts: [{name: v, mountPath: /bank}]}]}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: all},
  rules: [{apiGroups: ['*'], resources: ['*'], verbs: ['*']}]}
END
minictl wait -n shop pod/root --for=condition=Ready --timeout=2m
minictl backup create -n shop
minictl create serviceaccount ann -n shop
minictl create rolebinding ann -n shop --role=all --serviceaccount=shop:ann"#;

const HOOKED: &str = "{apiVersion: minipod.dev/v1, kind: BackupPlan, metadata: {name: hooked}, spec: {destination: \
                      default, hooks: [{selector: {matchLabels: {app: root}}, command: [touch, /bank/hooked]}]}}";

fn compose_up(service: &str) -> String {
    let file = format!("{{name: shop, services: {{web: {{image: minipod.local/busybox, {service}}}}}}}");
    format!("compose -f - up -d <<'END'\n{file}\nEND")
}

#[tokio::test(flavor = "multi_thread")]
async fn no_compose_file_backup_or_restore_gives_an_editor_a_host_path() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.output_of(SHOP);

    // The account is an operator's until it gets a kubeconfig.
    let create_kubeconfig = "minictl --kubeconfig admin.conf create kubeconfig ann -n shop";
    let refusal = shell.output_of(&format!("! {create_kubeconfig} 2>&1"));
    assert!(refusal.contains("root on a node, through the Pod shop/root"), "{refusal}");

    let label = |level: &str| shell.output_of(&format!("minictl label namespace shop --overwrite {LABEL}={level}"));
    label("privileged");
    shell.output_of(&format!("{create_kubeconfig} >ann.conf"));
    let ann = "MINIPOD_ENGINE=none MINIPOD_SERVER= minictl --kubeconfig ann.conf";
    assert_eq!(shell.output_of(&format!("{ann} exec root -- cat /bank/note")).trim(), "secret");

    label("baseline");
    shell.output_of("echo newer >bank/note");
    for (command, reason) in [
        ("exec root -- cat /bank/note".to_owned(), "only an administrator may enter pod shop/root"),
        ("backup create".to_owned(), "forbids hostPath volumes"),
        ("backup restore latest --claim paths --overwrite".to_owned(), "forbids hostPath volumes"),
        (compose_up("privileged: true"), "would get root on a node"),
        (compose_up("pid: host"), "would get root on a node"),
        (compose_up("volumes: ['/etc:/host']"), "hostPath"),
    ] {
        let output = shell.output_of(&format!("exec 2>&1; ! {ann} {command}"));
        assert!(output.contains(reason), "{command}: {output}");
    }

    shell.save("plan.yaml", HOOKED);
    shell.output_of(&format!("{ann} apply -f plan.yaml"));
    wait::blocking("the refusal of the hook", || {
        let plan = shell.output_of("minictl get backupplan hooked -n shop -o json");
        if plan.contains("only an administrator may enter") { Ok(()) } else { Err(plan) }
    });
    assert_eq!(shell.output_of("ls bank; cat bank/note").trim(), "note\nnewer");
    cluster.local.stop().expect("taken down");
}
