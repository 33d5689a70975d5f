//! The table of checks. Each note names one, which decides whether the note concerns a cluster. No I/O.

use minipod_api_types::{Deployment, DeploymentStrategyType};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, templates};
use minipod_volume_binding::writers;

/// When a note concerns a cluster.
#[derive(Clone, Copy)]
pub enum Check {
    Always,
    /// The cluster has an object of these kinds that the function selects.
    Objects(&'static [Kind], fn(&Object) -> bool),
}

pub const CHECKS: &[(&str, Check)] = &[
    ("always", Check::Always),
    ("one-writer-deployments", Check::Objects(&[Kind::Deployment], has_one_writer)),
    ("written-host-paths", Check::Objects(&templates::KINDS, writes_host_path)),
];

pub fn find(name: &str) -> Option<Check> {
    CHECKS.iter().find(|(known, _)| *known == name).map(|(_, check)| *check)
}

/// Whether a rolling update of a Deployment may now stop the old pod first.
fn has_one_writer(object: &Object) -> bool {
    let spec = Deployment::of(object).spec;
    spec.replicas == 1
        && spec.strategy.r#type != DeploymentStrategyType::Recreate
        && !writers::allows_overlap(object.meta())
        && templates::pod_of(object).is_some_and(|pod| writers::written_by(&pod).next().is_some())
}

fn writes_host_path(workload: &Object) -> bool {
    let pod = templates::pod_of(workload).filter(|_| templates::is_current(workload)).unwrap_or_default();
    writers::written_by(&pod).any(|(_, storage)| matches!(storage, writers::Storage::HostPath(_)))
}
