//! The data of the dashboard's app view. An app is a workload that no other workload owns.

use super::{AppName, LabeledValue, PodTile, ProblemRow, SiteList, StateText, ViewPart};

/// An app. Sections with an empty list are omitted, except for the pods.
#[derive(Debug, Clone, Default)]
pub struct AppView {
    /// The app.
    pub name: AppName,
    /// Whether it is a service of a Compose project.
    pub is_service: bool,
    /// The state in a few words, such as `2 of 3 ready`.
    pub state: StateText,
    /// The persistent failures (as in `minictl problems`) of the app, its pods and its PersistentVolumeClaims (PVCs).
    pub problems: Vec<ProblemRow>,
    /// The Ingresses and routes that lead to the app.
    pub sites: SiteList,
    /// The output of `minictl why`, which explains the app's state.
    pub why: ViewPart<String>,
    /// The addresses at which the app is reachable.
    pub addresses: ViewPart<Vec<AppAddress>>,
    /// Rollout details in display order, such as the revision, the images and the outcome.
    pub rollout: ViewPart<Vec<LabeledValue>>,
    /// The injected sidecars. The title is the sidecar's name, and the value has its origin and state.
    pub sidecars: ViewPart<Vec<LabeledValue>>,
    /// Describes the app's sleep (freezing or scaling to zero when idle), state first. Empty if sleep is not enabled.
    pub sleep: ViewPart<Vec<String>>,
    /// The app's PVCs.
    pub claims: ViewPart<Vec<AppClaim>>,
    /// What would remain of the app's data, images and objects after the loss of a machine.
    pub recovery: ViewPart<Vec<RecoveryItem>>,
    /// The app's pods.
    pub pods: ViewPart<Vec<PodTile>>,
    /// The deleted pods whose logs a node still has, the newest first.
    pub deleted_pods: ViewPart<Vec<DeletedPod>>,
}

/// An address at which an app is reachable.
#[derive(Debug, Clone, Default)]
pub struct AppAddress {
    /// A URL, or an address with a port. Only a URL with `http` or `https` becomes a link.
    pub url: String,
    /// The object that provides the address, such as `ingress/shop` or `service/db`.
    pub source: String,
    /// The certificate, such as `Let's Encrypt, ends in 61d`. Empty without TLS.
    pub certificate: StateText,
}

/// A PVC of an app.
#[derive(Debug, Clone, Default)]
pub struct AppClaim {
    /// The PVC's name.
    pub name: String,
    /// What its user knows the data as, such as `volume db`. Empty if that is the PVC's name.
    pub title: String,
    /// The state and the location, such as `on node-a`.
    pub state: StateText,
    /// The bytes in use, if they are known.
    pub used_bytes: Option<u64>,
    /// The PVC's size. 0 if it is unknown, or limits nothing.
    pub size_bytes: u64,
    /// The standby copy (the replica on a second node), the last backup and their problems, in display order.
    pub facts: Vec<LabeledValue>,
}

/// A part of an app in the output of `minictl backup status`.
#[derive(Debug, Clone, Default)]
pub struct RecoveryItem {
    /// The part, such as `claim data, on node a`.
    pub title: String,
    /// Whether it is recoverable.
    pub state: StateText,
    /// Its copies, their passwords, and what is missing.
    pub facts: Vec<LabeledValue>,
    /// The commands that print the passwords and close the gaps.
    pub commands: Vec<String>,
}

/// A deleted pod. Its name links to the pod's view, which has its log.
#[derive(Debug, Clone, Default)]
pub struct DeletedPod {
    /// The pod's name.
    pub name: String,
    /// The pod's uid.
    pub uid: String,
    /// The node that keeps the log.
    pub node: String,
    /// How the pod terminated, such as `OOMKilled`.
    pub state: StateText,
    /// The time since the pod's deletion.
    pub age: String,
}
