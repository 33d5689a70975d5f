//! Tests that a broken rollout of an injected sidecar (a Sidecar object) stops at its first step, rolls back, and
//! reports the cause.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use minipod_proto::sidecars::{Handover, Phase};
use minipod_proto::{Kind, Resource};
use minipod_tests::cluster::{Cluster, text};
use minipod_tests::registry::Registry;

use super::team::TestNamespace;

struct Fault {
    name: &'static str,
    /// The patch for the Sidecar's spec.
    change: &'static str,
    /// A substring of the reported cause.
    cause: &'static str,
    /// The handover strategies (how a new container replaces the old one) under which the old version may stop in the
    /// first pod.
    ends_old_with: &'static [Handover],
}

static FAULTS: [Fault; 5] = [
    // Without a probe, the sidecar is ready until it crashes. The pause lets the controller see the crash.
    Fault {
        name: "crash",
        change: "container: {args: [v2], command: [sh, -c, 'exit 73']}, rollout: {pauseSeconds: 3600}",
        cause: "73",
        ends_old_with: &[Handover::Restart, Handover::Overlap],
    },
    Fault {
        name: "probe",
        change: "container: {args: [v2], readinessProbe: {exec: {command: ['false']}}}, rollout: {deadlineSeconds: 2}",
        cause: "not ready after 2 s",
        ends_old_with: &[Handover::Restart],
    },
    Fault {
        name: "image",
        change: "container: {args: [v2], image: REGISTRY/absent}",
        cause: "/absent",
        ends_old_with: &[],
    },
    Fault {
        name: "security",
        change: "container: {args: [v2], securityContext: {capabilities: {add: [SYS_TIME]}}}",
        cause: "violates PodSecurity",
        ends_old_with: &[],
    },
    Fault {
        name: "policy",
        change: "container: {args: [v2], workingDir: /tmp}",
        cause: "want no workingDir",
        ends_old_with: &[],
    },
];

/// An admission policy that checks only new pods.
const POLICY: &str = "spec: {
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [''], apiVersions: [v1], resources: [pods]}]},
  validations: [{expression: 'object.spec.initContainers.all(c, !has(c.workingDir))', message: want no workingDir}]}";

async fn goes_back(cluster: &Cluster, registry: &Registry, fault: &Fault, handover: Handover) {
    let name = format!("{}-{handover:?}", fault.name).to_lowercase();
    let team = TestNamespace::new(cluster, &name).await;
    team.patch(Kind::Namespace, &name, "metadata: {labels: {pod-security.kubernetes.io/enforce: baseline}}").await;
    let sidecar = team.add_sidecar(&format!("handover: {handover:?}, rollout: {{steps: [1, 100%]}}")).await;
    join_all(["a", "b"].map(|pod| team.add_pod(pod, "", ""))).await;
    let before = team.until_ready().await;
    let start = team.store_revision().await;

    sidecar.change(&fault.change.replace("REGISTRY", &registry.host)).await;
    let status = sidecar.until_ended(Phase::RolledBack).await;
    assert_eq!((status.revision, status.stable_revision, status.updated_pods), (2, 1, 0), "{name}");
    let spec = sidecar.until("ready helpers", |status| status.ready_pods == 2).await.spec;
    assert_eq!(spec.template.container.args, ["v2"], "{name}: the spec must stay as the user wrote it");

    team.until_pods("with one version", |pod| pod.spec().helpers.len() == 1).await;
    let mut replaced = team.assert_runs(&before, &["v1"; 2]).await.helpers();
    replaced.retain(|helper| !before.helpers().contains(helper));
    assert!(replaced.len() <= usize::from(fault.ends_old_with.contains(&handover)), "{name}: {replaced:?}");
    let mut changes = team.changes_since(start).await;
    changes.retain(|pod| pod.spec().helpers.iter().any(|helper| helper.revision == 2));
    let reached: BTreeSet<&str> = changes.iter().map(|pod| pod.name()).collect();
    assert!(reached.len() <= 1, "{name}: the release went beyond its first step: {reached:?}");

    let why = cluster.minictl(&["why", "-n", &name, "sidecar/tool"]);
    let progress = cluster.minictl(&["rollout", "status", "-n", &name, "sidecar/tool"]);
    assert!(!progress.status.success(), "{name}: {}", text(&progress.stdout));
    let failure = &status.find(2).expect("the revision").failure;
    for said in [&status.message, failure, &text(&why.stdout), &text(&progress.stderr)] {
        assert!(said.contains(fault.cause), "{name}: want {:?} in: {said}", fault.cause);
    }
}

async fn waits_for_a_repair_without_auto_rollback(cluster: &Cluster) {
    let team = TestNamespace::new(cluster, "manual").await;
    let sidecar = team.add_sidecar("rollout: {steps: [1, 100%], autoRollback: false}").await;
    join_all(["a", "b"].map(|pod| team.add_pod(pod, "", ""))).await;
    let before = team.until_ready().await;
    sidecar.change(FAULTS[0].change).await;
    assert_eq!(sidecar.until_ended(Phase::Failed).await.updated_pods, 1);
    assert_eq!(team.processes().await.count("v1"), 1);

    let undone = cluster.minictl(&["rollout", "undo", "-n", "manual", "sidecar/tool"]);
    assert!(undone.status.success(), "{}", text(&undone.stderr));
    assert_eq!(sidecar.until_ended(Phase::Complete).await.revision, 1);
    team.assert_runs(&before, &["v1"; 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_rollout_stops_rolls_back_and_reports_the_cause() {
    let (cluster, registry) = super::start_with_registry(Registry::at).await;
    let admin = TestNamespace::new(&cluster, "admin").await;
    admin.add(Kind::ValidatingAdmissionPolicy, "a", POLICY).await;
    admin.add(Kind::ValidatingAdmissionPolicyBinding, "a", "spec: {policyName: a, validationActions: [Deny]}").await;
    let all = |handover| join_all(FAULTS.each_ref().map(|fault| goes_back(&cluster, &registry, fault, handover)));
    tokio::join!(all(Handover::Restart), all(Handover::Overlap), waits_for_a_repair_without_auto_rollback(&cluster));
    super::check_and_stop(cluster).await;
}
