//! Tests that controllers which delete user data leave alone objects that only resemble their own. `claim` is a
//! PVC, and a Secret's *rollout copies* are the snapshots that Deployments keep for rollback.

use minipod_api_types::rollout_sources::{COPY_OF, COPY_OF_VERSION};

use crate::fake::{Cluster, TEMPLATE};

const CLAIM: &str = "PersistentVolumeClaim";

fn cluster_with(documents: &[String]) -> Cluster {
    Cluster::with(&documents.join("\n---\n"))
}

fn object(kind: &str, metadata: &str) -> String {
    format!("kind: {kind}\nmetadata: {{{metadata}}}")
}

fn reference_to_config_map(name: &str) -> String {
    format!("apiVersion: v1, kind: ConfigMap, name: {name}, uid: ConfigMap-{name}")
}

/// The StatefulSet `db`, whose three pods have the PVCs `data-db-0` to `data-db-2`.
fn stateful_set(policy: &str) -> String {
    format!(
        "kind: StatefulSet\nmetadata: {{name: db}}\nspec: {{replicas: 3, podManagementPolicy: Parallel, \
         persistentVolumeClaimRetentionPolicy: {{{policy}}}, {TEMPLATE}, \
         volumeClaimTemplates: [{{metadata: {{name: data}}, spec: {{accessModes: [ReadWriteOnce]}}}}]}}"
    )
}

#[test]
fn the_collector_spares_claims_with_another_owner() {
    let deleted = reference_to_config_map("app");
    let similar = reference_to_config_map("app-2");
    let mut cluster = cluster_with(&[
        object("ConfigMap", "name: app"),
        object("ConfigMap", "name: app-2"),
        object(CLAIM, "name: app"),
        object(CLAIM, &format!("name: owned, ownerReferences: [{{{deleted}}}]")),
        object(CLAIM, &format!("name: shared, ownerReferences: [{{{deleted}}}, {{{similar}}}]")),
        object(CLAIM, &format!("name: similar, ownerReferences: [{{{similar}}}]")),
    ]);

    cluster.delete("ConfigMap app");

    assert_eq!(cluster.names(CLAIM), "app shared similar");
}

#[test]
fn a_stateful_set_spares_similar_claims() {
    let operator = reference_to_config_map("operator");
    let mut cluster = cluster_with(&[
        object("ConfigMap", "name: operator"),
        object(CLAIM, "name: data-db-01, labels: {app: a}"),
        object(CLAIM, "name: data-db-1-0, labels: {app: a}"),
        object(CLAIM, &format!("name: data-db-2, ownerReferences: [{{{operator}, controller: true}}]")),
        stateful_set("whenScaled: Delete, whenDeleted: Delete"),
    ]);

    cluster.patch("StatefulSet db", "spec: {replicas: 1}");
    assert_eq!(cluster.names(CLAIM), "data-db-0 data-db-01 data-db-1-0 data-db-2");

    cluster.delete("StatefulSet db");
    assert_eq!(cluster.names(CLAIM), "data-db-01 data-db-1-0 data-db-2");
}

#[test]
fn a_change_to_retain_also_saves_claims_without_pods() {
    for (policy, surviving) in [("Retain", "data-db-0 data-db-1 data-db-2"), ("Delete", "")] {
        let mut cluster = cluster_with(&[stateful_set("whenDeleted: Delete")]);
        cluster.patch("StatefulSet db", "spec: {replicas: 1}");

        let change = format!("spec: {{persistentVolumeClaimRetentionPolicy: {{whenDeleted: {policy}}}}}");
        cluster.patch("StatefulSet db", &change);
        cluster.delete("StatefulSet db");

        assert_eq!(cluster.names(CLAIM), surviving, "{policy}");
    }
}

#[test]
fn a_deleted_secret_takes_only_its_rollout_copies_along() {
    let annotations = format!("annotations: {{{COPY_OF}: db, {COPY_OF_VERSION}: Secret-db/1}}");
    let mut cluster = cluster_with(&[
        object("Secret", "name: db"),
        object("Secret", &format!("name: db-0123456789, {annotations}")),
        object("Secret", "name: db-production"),
        object("Secret", &format!("name: db-saved, {annotations}")),
    ]);
    assert_eq!(cluster.all("Secret").len(), 4);

    cluster.delete("Secret db");

    assert_eq!(cluster.names("Secret"), "db-production db-saved");
}

#[test]
fn job_cleanup_skips_unmanaged_jobs_and_honours_a_raised_ttl() {
    let selected = TEMPLATE.replace("app: a", "app: manual");
    let mut cluster = cluster_with(&[
        format!("kind: Job\nmetadata: {{name: a-29999999}}\nspec: {{ttlSecondsAfterFinished: 30, {selected}}}"),
        format!(
            "kind: CronJob\nmetadata: {{name: a}}\nspec: {{schedule: '* * * * *', successfulJobsHistoryLimit: 0, \
             jobTemplate: {{spec: {{{TEMPLATE}}}}}}}"
        ),
    ]);
    cluster.set_phase("", "Succeeded");
    cluster.patch("Job a-29999999", "spec: {ttlSecondsAfterFinished: 90}");

    assert_eq!(cluster.pass(60).all("Job").len(), 2);
    assert_eq!(cluster.set_phase("", "Succeeded").names("Job"), "a-29999999");
    assert_eq!(cluster.pass(30).names("Job"), "");
}
