//! Tests the check whether a scaled-to-zero workload could start again. The tests act as the API server, with no-op
//! admission. A `helper` is an injected sidecar, and a *loaded* image comes from `minictl image load`.

use minipod_proto::{
    Kind,
    sleep::{CannotWake, Depth},
    templates::SLEEPING_KINDS,
    v1::{Container, Pod, PodSidecar},
};

use super::{CheckedWorkload, essential_part};
use crate::{
    fake::Cluster,
    sleep::tests::{CLAIMS, SERVICE, create, is_available, report_idle, running, state, status, wake, workload},
};

/// The node `full` has no free capacity.
fn node(name: &str, spec: &str) -> String {
    let status = "conditions: [{type: Ready, status: 'True'}], images: [{names: ['docker.io/library/there:latest']}]";
    format!("kind: Node\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\nstatus: {{{status}}}")
}

fn claim(name: &str, node: &str, of_metadata: &str) -> String {
    let annotations = format!("annotations: {{volume.kubernetes.io/selected-node: {node}}}");
    format!(
        "kind: PersistentVolumeClaim\nmetadata: {{{of_metadata} name: {name}, {annotations}}}\nstatus: {{phase: Bound}}"
    )
}

/// An idle workload that is about to be scaled to zero. `of_pod` and `of_container` hold additional YAML fields.
fn unused(workload: &str, (of_pod, of_container): (&str, &str), others: &[&str]) -> Cluster {
    let workload = workload.replace("containers: [{", &format!("{of_pod} containers: [{{{of_container} "));
    let mut cluster = running(&[others, &[&*workload, SERVICE]].concat());
    report_idle(&mut cluster, Depth::Stop);
    cluster
}

/// Returns the stored finding after a check.
fn check(cluster: &mut Cluster) -> String {
    let context = cluster.context();
    let stored = SLEEPING_KINDS.into_iter().find_map(|kind| context.view.get(kind, "default/a"));
    let subject = stored.and_then(CheckedWorkload::of).expect("it needs a check");
    let finding = subject.find(&subject.next_pods(&context), context.view, &|node, _, _| node != "full");
    let plan = subject.plan(finding, context.now);
    let found = CannotWake::of(&status(cluster.perform(plan)));
    found.map(|it| format!("{:?}: {}", it.cause, it.message)).unwrap_or_default()
}

/// The finding must be the same before and after scaling to zero.
fn assert_finds(fields: (&str, &str), others: &[&str], want: &str) {
    for seconds in [0, 3] {
        let mut cluster = unused(&workload("Deployment", "Stop", ""), fields, others);
        let found = check(cluster.pass(seconds));
        assert!(found.contains(want) && found.is_empty() == want.is_empty(), "{fields:?} {others:?}: {found}");
    }
}

#[test]
fn only_configuration_that_a_pod_needs_is_reported_missing() {
    let others = [&*node("a", ""), "kind: ConfigMap\nmetadata: {name: m}\ndata: {k: v}"];
    let mount = "volumeMounts: [{name: v, mountPath: /v}],";
    let secret = "volumes: [{name: v, secret: {secretName: s}}],";
    let projected = "volumes: [{name: v, projected: {sources: [{configMap: {name: m, items: [{key: x, path: x}]}}]}}],";
    for (fields, want) in [
        (("", "envFrom: [{configMapRef: {name: x}}],"), "Config: the ConfigMap x does not exist"),
        (("", "envFrom: [{secretRef: {name: x, optional: true}}],"), ""),
        (("", "env: [{name: A, valueFrom: {configMapKeyRef: {name: m, key: k}}}],"), ""),
        (("", "env: [{name: A, valueFrom: {configMapKeyRef: {name: m, key: x}}}],"), "ConfigMap m has no key x"),
        ((projected, mount), "ConfigMap m has no key x"),
        ((secret, mount), "the Secret s does not exist"),
        ((secret, ""), ""),
        (("imagePullSecrets: [{name: x}],", ""), ""),
    ] {
        assert_finds(fields, &others, want);
    }
}

#[test]
fn a_pod_needs_one_node_with_its_claims_and_images() {
    let [good, cordoned, full] = [node("a", ""), node("b", "unschedulable: true"), node("full", "")];
    let dead = node("b", "").replace("True", "Unknown");
    let tainted = node("b", "taints: [{key: k, effect: NoSchedule}]");
    let many_images = good.replace("images: [", &format!("images: [{}", "{names: [i]}, ".repeat(49)));
    let one = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}],";
    let two = one.replace(']', ", {name: w, persistentVolumeClaim: {claimName: wal}}]");
    let deleted = claim("data", "a", "finalizers: [a/b], deletionTimestamp: '2026-01-01T00:00:00Z',");
    let init = |image: &str| format!("initContainers: [{{name: i, image: {image}}}],");
    let cases: [(&str, &[&str], &str); 18] = [
        ("", &[], "Node: the cluster has no node"),
        ("", &[&good, &dead, &full], ""),
        ("", &[&dead, &full], "Node: no node can take its pod: full has no room"),
        ("", &[&cordoned], "b is cordoned"),
        ("nodeName: b,", &[&cordoned], ""),
        ("nodeName: b,", &[&good], "its template names the node b, which does not exist"),
        ("", &[&tainted], "b has the taint k"),
        ("tolerations: [{operator: Exists}],", &[&tainted], ""),
        ("nodeSelector: {disk: ssd},", &[&good], "a does not match"),
        (one, &[&good], "Claim: the claim data does not exist"),
        (one, &[&good, &deleted], "Claim: the claim data is being deleted"),
        (one, &[&good, &claim("data", "a", "")], ""),
        (one, &[&good, &dead, &claim("data", "b", "")], "Node: the claim data is on the node b: b is not ready"),
        (&two, &[&good, &claim("data", "a", ""), &claim("wal", "b", "")], "but the claim wal is on the node b"),
        (&init("there, imagePullPolicy: Never"), &[&good], ""),
        (&init("gone, imagePullPolicy: Never"), &[&good], ": a lacks the image gone"),
        (&init("minipod.local/gone"), &[&good], "lacks the image minipod.local/gone"),
        (&init("minipod.local/gone"), &[&many_images], ""),
    ];
    for (of_pod, others, want) in cases {
        assert_finds((of_pod, ""), others, want);
    }
}

#[test]
fn a_loaded_image_that_only_some_nodes_have_prevents_only_the_stop() {
    let nodes = [&*node("a", ""), &*node("b", "").replace("there", "other")];
    let fields = ("initContainers: [{name: i, image: there, imagePullPolicy: Never}],", "");
    let after = |seconds| check(unused(&workload("Deployment", "Stop", ""), fields, &nodes).pass(seconds));
    assert_eq!(after(0), "Image: its pod may get this node: b lacks the image there, and cannot pull it");
    assert_eq!(after(3), "");
}

#[test]
fn an_image_of_the_cluster_is_on_each_node_that_can_fetch_it() {
    let old = node("a", "").replace("there", "other");
    let new = old.replace("images: [", "nodeInfo: {architecture: amd64}, images: [");
    let kept = "apiVersion: minipod.dev/v1\nkind: ClusterImage\nmetadata: {name: there-e244f187f6}\nspec: {image: there}\n\
                status: {versions: [{current: true}], conditions: [{type: Available, status: 'True'}]}";
    let lost = kept.replace("True", "False");
    let fields = ("initContainers: [{name: i, image: there, imagePullPolicy: Never}],", "");
    assert_finds(fields, &[&new, kept], "");
    assert_finds(fields, &[&old, kept], "lacks the image");
    assert_finds(fields, &[&new, &lost], "lacks the image");
}

#[test]
fn the_next_pod_gets_the_quota_of_the_present_ones() {
    for (pods, want) in [(2, ""), (0, "Admission: the API server refuses its pod: exceeded quota: q")] {
        let quota = format!("kind: ResourceQuota\nmetadata: {{name: q}}\nspec: {{hard: {{pods: '{pods}'}}}}");
        assert_finds(("", ""), &[&node("a", ""), &quota], want);
    }
}

#[test]
fn each_pod_of_a_stateful_set_has_its_own_claims() {
    let others = [&*node("a", ""), &*claim("data-a-0", "a", ""), &*claim("data-a-1", "b", "")];
    let mut cluster = unused(&workload("StatefulSet", "Stop", CLAIMS), ("", ""), &others);
    assert_eq!(check(cluster.pass(3)), "Node: the claim data-a-1 is on the node b, which does not exist");
    assert_eq!(check(cluster.delete("PersistentVolumeClaim data-a-1")), "", "the set makes a new one");
}

#[test]
fn a_pod_needs_only_its_required_sidecars() {
    let mut pod = Pod::default();
    for (name, required) in [("proxy", true), ("log", false)] {
        let container = Some(Container { name: name.into(), ..Container::default() });
        pod.spec_mut().helpers.push(PodSidecar { container, required, ..PodSidecar::default() });
    }
    minipod_proto::injected_sidecars::show(&mut pod);
    assert_eq!(essential_part(&pod).spec().all_containers().map(|it| &*it.name).collect::<Vec<_>>(), ["proxy"]);
}

#[test]
fn an_obstacle_keeps_a_workload_awake_or_unready_until_it_is_gone() {
    const MAP: &str = "kind: ConfigMap\nmetadata: {name: m}";
    const MISSING: &str = "Config: the ConfigMap m does not exist";
    for kind in SLEEPING_KINDS {
        let fields = ("", "envFrom: [{configMapRef: {name: m}}],");
        let mut cluster = unused(&workload(kind.name(), "Stop", ""), fields, &[&node("a", "")]);
        let shown = |cluster: &Cluster| {
            let ready = status(cluster)["readyReplicas"].as_i64().unwrap_or(0);
            assert!(kind != Kind::Deployment || is_available(cluster) == (ready > 0));
            let is_explained = crate::sleep::explains_lack_of_pods("default/s", cluster.context().view);
            assert_eq!(is_explained, state(cluster) == "Stopped" && ready > 0);
            (state(cluster), ready, cluster.all("Pod").len())
        };
        assert_eq!(check(&mut cluster), MISSING);
        assert_eq!(shown(cluster.pass(3_600)), ("Awake", 2, 2));
        assert_eq!(check(create(&mut cluster, MAP)), "");
        assert_eq!(shown(cluster.pass(3)), ("Stopped", 2, 0));

        assert_eq!(check(cluster.delete("ConfigMap m")), MISSING);
        let writes = cluster.writes();
        check(cluster.pass(3_600));
        assert_eq!((shown(&cluster), cluster.writes()), (("Stopped", 0, 0), writes));
        assert_eq!(check(create(&mut cluster, MAP)), "");
        assert_eq!(shown(&cluster), ("Stopped", 2, 0));

        // Waking is attempted anyway, and only a ready pod clears its failure.
        check(cluster.delete("ConfigMap m"));
        assert_eq!(check(wake(&mut cluster).pass(61)), MISSING);
        assert_eq!(check(create(&mut cluster, MAP)), "NoReadyPod: no pod was ready within 60 s");
        cluster.set_phase("", "Ready").set_phase("", "Ready");
        assert_eq!((shown(&cluster), CannotWake::of(&status(&cluster))), (("Woken", 2, 2), None));
    }
}
