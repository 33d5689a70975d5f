//! Measures the pods that have a cgroup, and their running containers.

use std::sync::Arc;

use minipod_podshim::protocol::Limits;
use minipod_proto::container_id;
use minipod_proto::v1::Pod;

use super::cgroup::{Reader, Usage};
use crate::clock::wall_ms;
use crate::manifest::resources::Resources;
use crate::manifest::sidecars::public_name;
use crate::manifest::{Uid, any_container};
use crate::pod::state::{LatestRun, PodState, PodStates};

/// The measurement of one cgroup.
#[derive(Debug, Clone, Default)]
pub struct CgroupStats {
    /// The path relative to the pods' parent cgroup.
    pub path: String,
    /// The time of the measurement.
    pub wall_ms: u64,
    /// When the pod or container started.
    pub started_wall_ms: u64,
    /// The limits that the node has granted.
    pub limits: Limits,
    /// CPU and memory usage.
    pub usage: Usage,
}

/// A running container.
#[derive(Debug, Clone)]
pub struct ContainerStats {
    /// The user-visible name.
    pub name: String,
    /// The name on the node. For an injected sidecar (a container that a Sidecar object adds), it includes the version.
    pub run_name: String,
    /// The id in the pod's status, without its scheme.
    pub id: String,
    /// Whether a newer version of this injected sidecar is running too. Endpoints that need unique names omit this one.
    pub is_outgoing: bool,
    /// The image in the manifest.
    pub image: String,
    /// The container's cgroup.
    pub cgroup: CgroupStats,
}

/// A pod that has a cgroup.
#[derive(Debug, Clone)]
pub struct PodStats {
    /// The pod's uid.
    pub uid: Uid,
    /// The pod.
    pub pod: Arc<Pod>,
    /// The pod's cgroup, which contains those of its containers.
    pub cgroup: CgroupStats,
    /// The running containers.
    pub containers: Vec<ContainerStats>,
}

/// Measures all pods. A pod or a container that exits meanwhile is left out.
pub fn measure(states: &PodStates, reader: &mut Reader) -> Vec<PodStats> {
    let supervised = states.all().into_iter().filter(|(_, state)| state.shim.is_some());
    supervised.filter_map(|(uid, state)| measure_pod(uid, state, reader)).collect()
}

fn measure_pod(uid: Uid, state: PodState, reader: &mut Reader) -> Option<PodStats> {
    let started_ms = state.pod.status().start_time.and_then(|time| u64::try_from(time.unix_ms()).ok());
    let cgroup = CgroupStats {
        usage: reader.usage(&uid.0)?,
        path: uid.0.clone(),
        wall_ms: wall_ms(),
        started_wall_ms: started_ms.unwrap_or_else(wall_ms),
        limits: Resources::of_pod(state.pod.spec()).limits(),
    };
    let mut measure_run = |run_name: &str, run: &LatestRun| {
        let container = any_container(&state.pod, run_name)?;
        let name = public_name(state.pod.spec(), run_name);
        let path = format!("{uid}/{run_name}.{}", run.attempt);
        let cgroup = CgroupStats {
            usage: reader.usage(&path)?,
            path,
            wall_ms: wall_ms(),
            started_wall_ms: run.started_wall_ms,
            limits: Resources::of_cgroup(state.pod.spec(), &container).limits(),
        };
        Some(ContainerStats {
            name: name.to_owned(),
            run_name: run_name.to_owned(),
            id: container_id::of_run(&uid.0, run_name, run.attempt),
            is_outgoing: state.run_name(name, |run| run.running) != run_name,
            image: container.image.clone(),
            cgroup,
        })
    };

    let running = state.runs.iter().filter(|(_, run)| run.running);
    let containers = running.filter_map(|(run_name, run)| measure_run(run_name, run)).collect();
    Some(PodStats { uid, pod: state.pod, cgroup, containers })
}
