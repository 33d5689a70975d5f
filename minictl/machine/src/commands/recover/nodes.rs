//! Part of `minictl backup recover`: removes the old nodes from the restored datastore, and later restores what is lost
//! with them: labels, taints, and standalone pods, which no controller recreates.

use std::time::Duration;

use minictl_backup::restore::objects::{self, FailureCounter};
use minictl_backup::restore::workloads;
use minictl_core::connection::Connection;
use minictl_core::console::print_progress;
use minictl_core::error::CliError;
use minictl_core::resources::ResourceCatalog;
use minictl_core::volumes::operations;
use minictl_core::waiting;
use minipod_client::{ClientError, DeleteOptions, Query};
use minipod_proto::publishing::{POLICY_LABEL, POLICY_REQUESTED, PUBLIC_LABEL};
use minipod_proto::v1::{Node, Object, PersistentVolumeClaim, Pod};
use minipod_proto::{Kind, Resource};

use super::journal::{RecoveryJournal, RecoveryStage};

/// How long the API server may take to mark the PVCs of the deleted nodes as Lost.
const LOST_TIMEOUT: Duration = Duration::from_secs(30);
/// Prefixes of the labels and taints that describe a machine or its state. The cluster sets them itself.
const SYSTEM_KEY_PREFIXES: [&str; 4] = ["kubernetes.io/", "beta.kubernetes.io/", "node.kubernetes.io/", "minipod.dev/"];
/// The labels with such a prefix that restrict what a node publishes. They are safe on another machine too.
const RESTRICTIONS: [(&str, &str); 2] = [(POLICY_LABEL, POLICY_REQUESTED), (PUBLIC_LABEL, "true")];
/// The label on nodes that run an API server.
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// Removes all nodes, so that any machine can join under an old name.
pub async fn remove_old(connection: &Connection, journal: &mut RecoveryJournal) -> Result<(), CliError> {
    let client = &connection.client;
    let mut pods = client.list::<Pod>(&Query::all()).await?.items;
    pods.retain(|pod| pod.node_name().is_some() && !pod.is_terminal());
    if journal.stage < RecoveryStage::NodesNoted {
        journal.absent_nodes = client.list::<Node>(&Query::all()).await?.items;
        journal.were_ready = pods.iter().filter(|pod| pod.condition_true("Ready")).map(workloads::owner_key).collect();
        let bare = pods.iter().filter(|pod| pod.meta().controller().is_none() && !pod.is_terminating());
        journal.lost_pods = bare.map(|pod| minictl_core::objects::json(&pod.clone().into()).to_string()).collect();
        journal.save_stage(RecoveryStage::NodesNoted)?;
    }

    // An operation that was in progress would restart, and could overwrite the data on a surviving machine.
    for kind in [Kind::VolumeMove, Kind::VolumeRestore] {
        for operation in client.list_objects(kind, &Query::all()).await?.items {
            operations::delete(connection, kind, operation.meta()).await?;
        }
    }

    for node in &journal.absent_nodes {
        operations::delete(connection, Kind::Node, node.meta()).await?;
        print_progress!("the old node {} is removed", node.name());
    }

    // A machine that rejoins under an old name must not inherit that node's stale pods and PVC state.
    for pod in &pods {
        let at_once = DeleteOptions { grace_seconds: Some(0), uid: pod.uid().to_owned(), ..DeleteOptions::default() };
        match client.delete_object(Kind::Pod, pod.namespace(), pod.name(), &at_once).await {
            Ok(_) | Err(ClientError::NotFound { .. } | ClientError::Refused { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }

    let deadline = waiting::deadline(LOST_TIMEOUT);
    for claim in client.list::<PersistentVolumeClaim>(&Query::all()).await?.items {
        let key = (claim.namespace(), claim.name());
        let lost = waiting::within(connection, Kind::PersistentVolumeClaim, key, deadline, |object| {
            object.and_then(Object::as_claim).is_none_or(|now| now.is_lost() || now.node().is_none()).then_some(())
        });
        lost.await?;
    }

    journal.save_stage(RecoveryStage::NodesRemoved)
}

/// Restores the old labels and taints, once, on each node that has rejoined under its old name.
pub async fn restore_labels_and_taints(connection: &Connection, journal: &mut RecoveryJournal) -> Result<(), CliError> {
    for node in connection.client.list::<Node>(&Query::all()).await?.items {
        let Some(position) = journal.absent_nodes.iter().position(|old| old.name() == node.name()) else { continue };
        let old = journal.absent_nodes.remove(position);
        // The node agent and the API server also update a new Node, so conflicts are expected.
        let update = async || {
            let present: Node = connection.client.get("", old.name()).await?;
            Ok(connection.client.update(with_settings_of(present, &old)).await?)
        };
        waiting::retry_on_conflict(update).await?;
        journal.save_stage(journal.stage)?;
    }

    Ok(())
}

fn with_settings_of(mut node: Node, old: &Node) -> Node {
    let is_of_user = |key: &str| !SYSTEM_KEY_PREFIXES.iter().any(|start| key.starts_with(start));
    for (key, value) in &old.meta().labels {
        if (is_of_user(key) && key != CONTROL_PLANE) || RESTRICTIONS.contains(&(key, value)) {
            node.meta_mut().labels.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }

    let taints = &mut node.spec_mut().taints;
    for taint in old.spec().taints.iter().filter(|taint| is_of_user(&taint.key)) {
        if taints.iter().all(|own| own.key != taint.key || own.effect != taint.effect) {
            taints.push(taint.clone());
        }
    }

    node
}

/// Recreates the standalone pods. Those that fail remain in the recovery journal.
pub async fn create_lost_pods(
    connection: &Connection,
    journal: &mut RecoveryJournal,
    failures: &mut FailureCounter,
) -> Result<(), CliError> {
    for json in std::mem::take(&mut journal.lost_pods) {
        let created =
            async { objects::create(connection, &mut ResourceCatalog::default(), &objects::parse(&json)?).await };
        if failures.count(created.await).is_none() {
            journal.lost_pods.push(json);
        }
    }
    journal.save_stage(journal.stage)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(labels: &str, taints: &str) -> Node {
        let text = format!("{{metadata: {{labels: {{{labels}}}}}, spec: {{taints: [{taints}]}}}}");
        serde_json::from_value(minipod_proto::manifest::parse_value(&text).expect("YAML")).expect("a node")
    }

    #[test]
    fn a_machine_inherits_a_restriction_of_its_ports_but_no_relaxation() {
        let restricted = node("minipod.dev/publish: requested, minipod.dev/public: 'true'", "");
        assert_eq!(with_settings_of(node("", ""), &restricted), restricted);

        let relaxed = node("minipod.dev/publish: all, minipod.dev/public: 'false'", "");
        assert_eq!(with_settings_of(node("", ""), &relaxed), node("", ""));
    }

    #[test]
    fn a_machine_inherits_only_the_settings_of_users() {
        let labels = format!("disk: ssd, zone: old, kubernetes.io/arch: arm64, {CONTROL_PLANE}: ''");
        let old = node(&labels, "{key: own}, {key: db}, {key: node.kubernetes.io/unreachable}");
        let want = node("disk: ssd, zone: new", "{key: own}, {key: db}");
        assert_eq!(with_settings_of(node("zone: new", "{key: own}"), &old), want);
    }
}
