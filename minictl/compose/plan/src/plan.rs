//! The result of translating a Compose project: the objects, and the steps by which `minictl compose up` applies them.

use std::path::PathBuf;

use minipod_compose_file::{ComposeProblem, DependencyCondition, ImageBuild, Located, PortProtocol};
use minipod_proto::{Kind, v1::Object};

/// The label on every object and pod of a project. Its value is the project's namespace.
pub const PROJECT_LABEL: &str = "compose.minipod.dev/project";
/// The label on a service's objects and pods. Its value is the [`object_name`](crate::object_name) of the service.
/// PersistentVolumeClaims (PVCs), and the objects of `networks`, belong to the project and lack it.
pub const SERVICE_LABEL: &str = "compose.minipod.dev/service";
/// The Job annotation that holds a hash of the pod template, environment variables and files. Jobs are immutable, so an
/// existing Job with a different hash must be deleted before the new one is created.
pub const FINGERPRINT_ANNOTATION: &str = "compose.minipod.dev/fingerprint";
/// The annotation of a workload that `compose stop` has stopped.
pub const STOP_ANNOTATION: &str = "compose.minipod.dev/stopped";

/// The kinds that a translation generates, except namespaces and PVCs, in deletion order. The policies that protect the
/// pods come last.
pub const REMOVABLE_KINDS: [Kind; 8] = [
    Kind::Ingress,
    Kind::BackupPlan,
    Kind::Deployment,
    Kind::Job,
    Kind::Service,
    Kind::ConfigMap,
    Kind::Secret,
    Kind::NetworkPolicy,
];

/// Everything that `minictl compose up` does for a project.
#[derive(Debug, Clone, Default)]
pub struct ComposePlan {
    /// The namespace of all objects.
    pub namespace: String,
    /// The objects in creation order: the namespace, everything that pods need, the workloads in the order of
    /// `services`, and the BackupPlan.
    pub objects: Vec<PlannedObject>,
    /// The active services. Each comes after those that it waits for.
    pub services: Vec<PlannedService>,
    /// The values of [`SERVICE_LABEL`] for the services of inactive profiles. They are still defined, so their objects
    /// are not orphans.
    pub inactive_services: Vec<String>,
    /// Objects that the file marks as `external`. They must already exist in the namespace.
    pub external_objects: Vec<ExternalObject>,
    /// Ignored keys and harmless differences from Docker, in line order.
    pub notes: Vec<ComposeProblem>,
    /// Differences from Docker that concern data, or who can reach a service.
    pub warnings: Vec<ComposeProblem>,
}

/// An object to apply.
#[derive(Debug, Clone)]
pub struct PlannedObject {
    /// The object, with its namespace and labels, and without defaults.
    pub object: Object,
    /// The [names](PlannedService::name) of the services that need it. Empty if the whole project needs it.
    pub services: Vec<String>,
}

/// A PVC, a ConfigMap or a Secret that must exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalObject {
    /// Its kind.
    pub kind: Kind,
    /// Its name.
    pub name: String,
    /// The names of the services that need it.
    pub services: Vec<String>,
    /// The error to report if it is missing.
    pub if_missing: ComposeProblem,
}

/// The steps for one service.
#[derive(Debug, Clone)]
pub struct PlannedService {
    /// Its name in the file.
    pub name: String,
    /// `Deployment`, or `Job` for a service that runs once.
    pub workload_kind: Kind,
    /// The name of the workload, and the value of [`SERVICE_LABEL`] on its pods. With `network_mode: service:NAME`,
    /// services share a workload. All of them then wait for the same other services.
    pub workload: String,
    /// The name of its container in the pods.
    pub container: String,
    /// The name of its image, which is the key in [`PinnedImages`](crate::PinnedImages).
    pub image: String,
    /// How to build `image`.
    pub build: Option<Located<ImageBuild>>,
    /// The services to wait for before the workload is applied.
    pub waits_for: Vec<AwaitedService>,
    /// The uploads that its pods wait for, unless the PVC is already populated.
    pub uploads: Vec<PlannedUpload>,
    /// Its access points from outside the cluster.
    pub access_points: Vec<AccessPoint>,
}

/// A service that another one waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwaitedService {
    /// Its name in the file.
    pub service: String,
    /// `Started`: a container of its current template runs or has run. `Healthy`: its new pods are ready.
    /// `CompletedSuccessfully`: its Job is complete.
    pub condition: DependencyCondition,
    /// If false, its failure is only a warning.
    pub is_required: bool,
}

/// A local directory that provides a PVC's initial content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedUpload {
    /// The absolute path on the user's machine.
    pub directory: PathBuf,
    /// The name of the PVC, and of the volume in the pods.
    pub volume: String,
}

/// A host or port at which a service is reachable from outside the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessPoint {
    /// A host in the Ingress that is named after the service's container.
    Host {
        /// The hostname.
        host: String,
        /// The path, at least `/`.
        path: String,
    },
    /// A port published on the nodes.
    Published {
        /// The name of the Service. The status of a LoadBalancer has the addresses.
        service_object: String,
        /// The port. `None` if the cluster chooses it: it is then the `nodePort` of the Service port `target`.
        port: Option<u16>,
        /// The container's port.
        target: u16,
        /// The protocol.
        protocol: PortProtocol,
    },
    /// A port on a loopback address that the nodes cannot publish. Only `minictl port-forward` reaches it.
    Forwarded {
        /// The port on the user's machine.
        port: u16,
        /// The container's port.
        target: u16,
    },
}
