//! Matches the volumes of the container engine with the PVCs of a project. It does no I/O.

use minictl_core::volumes::engine::{EngineContainer, EngineVolume};
use minictl_core::volumes::transfer::DEFAULT_SIZE;
use minipod_compose::data_layout::{DataLayout, anonymous_claim};
use minipod_compose::object_name;
use minipod_compose_file::ComposeProject;
use minipod_proto::claims;
use minipod_proto::v1::PersistentVolumeClaim;

/// Stands for a volume's name that comes from a variable, whose value may be secret.
const HIDDEN_NAME: &str = "NAME_OF_THE_VOLUME";

/// A volume that Docker Compose has used where the project now has a PVC.
#[derive(Debug, Clone)]
pub struct VolumeSource {
    pub claim: String,
    pub volume: EngineVolume,
    /// The volume's name for messages.
    pub shown: String,
}

impl VolumeSource {
    pub fn import_command(&self, namespace: &str) -> String {
        format!("minictl volume import {} -n {namespace} --from docker:{}", self.claim, self.shown)
    }

    /// The command for an early pass. It creates the PVC as `up` would.
    pub fn early_pass_command(&self, namespace: &str, planned: &PersistentVolumeClaim) -> String {
        let size = claims::size(planned).filter(|size| *size != DEFAULT_SIZE);
        let class =
            planned.spec.as_ref().map(|spec| spec.storage_class_name.as_str()).filter(|class| !class.is_empty());
        let node = planned.node().or(planned.initial_node());

        let mut words = vec![self.import_command(namespace), "--live".to_owned()];
        for (flag, value) in [("--size", size), ("--class", class), ("--node", node)] {
            words.extend(value.map(|value| format!("{flag} {value}")));
        }
        words.join(" ")
    }
}

/// The volumes for the top-level `volumes`.
pub fn of_named(project: &ComposeProject, layout: &DataLayout, volumes: &[EngineVolume]) -> Vec<VolumeSource> {
    let mut sources: Vec<VolumeSource> = Vec::new();
    for (key, declared) in &project.volumes {
        let name = match &declared.name {
            Some(name) => name.value.clone(),
            None if declared.external => key.clone(),
            None => format!("{}_{key}", project.name),
        };
        let claim = if declared.external { object_name(&name) } else { layout.claim_of_volume(key) };
        let Some(volume) = volumes.iter().find(|volume| volume.name == name) else { continue };

        let is_hidden = declared.name.as_ref().is_some_and(|name| name.from_variable);
        let shown = if is_hidden { HIDDEN_NAME.to_owned() } else { name };
        if sources.iter().all(|other| other.claim != claim) {
            sources.push(VolumeSource { claim, volume: volume.clone(), shown });
        }
    }

    sources
}

/// The other volumes of the project's containers, such as those for an image's `VOLUME`. Only the container knows what
/// such a volume is for. The engine lists the newest container first, and that one counts. The containers of
/// `docker compose run` have volumes of their own, which do not count.
pub fn of_anonymous(
    project: &str,
    containers: &[EngineContainer],
    volumes: &[EngineVolume],
    named: &[VolumeSource],
) -> Vec<VolumeSource> {
    let mut sources: Vec<VolumeSource> = Vec::new();
    for container in
        containers.iter().filter(|container| container.project() == Some(project) && !container.is_one_off())
    {
        let Some(service) = container.service() else { continue };

        for mount in container.mounts() {
            let Some(volume) = volumes.iter().find(|volume| volume.name == mount.name) else { continue };
            let claim = anonymous_claim(service, &mount.destination);
            let is_named = named.iter().any(|other| other.volume.name == volume.name);
            if !is_named && named.iter().chain(&sources).all(|other| other.claim != claim) {
                sources.push(VolumeSource { claim, volume: volume.clone(), shown: volume.name.clone() });
            }
        }
    }

    sources
}
