//! The facts of an app's view.

use super::{AppName, LabeledValue, PodTile, ProblemRow, StateText, ViewPart};

/// An app. A part with an empty list is left out, except for the pods.
#[derive(Debug, Clone, Default)]
pub struct AppView {
    /// The app.
    pub name: AppName,
    /// The state in a few words, such as `2 of 3 ready`.
    pub state: StateText,
    /// The problems of the app, of its pods and of its claims.
    pub problems: Vec<ProblemRow>,
    /// The output of `minictl why`.
    pub why: ViewPart<String>,
    /// The ways to reach the app.
    pub addresses: ViewPart<Vec<AppAddress>>,
    /// The release, in the order of display: for example the revision, the images and the verdict.
    pub release: ViewPart<Vec<LabeledValue>>,
    /// The helpers. The title is the helper's name, and the value has its origin and its state.
    pub helpers: ViewPart<Vec<LabeledValue>>,
    /// The sentences about the app's sleep, its state first. Empty if the app cannot sleep.
    pub sleep: ViewPart<Vec<String>>,
    /// The app's claims.
    pub claims: ViewPart<Vec<AppClaim>>,
    /// The app's pods.
    pub pods: ViewPart<Vec<PodTile>>,
    /// The deleted pods whose logs a node still has, the newest first.
    pub gone_pods: ViewPart<Vec<DeletedPod>>,
}

/// A way to reach an app.
#[derive(Debug, Clone, Default)]
pub struct AppAddress {
    /// A URL, or an address with a port. Only a URL with `http` or `https` becomes a link.
    pub url: String,
    /// The object that makes the address, such as `ingress/shop` or `service/db`.
    pub source: String,
    /// The certificate, such as `Let's Encrypt, ends in 61d`. Empty without TLS.
    pub certificate: StateText,
}

/// A claim of an app.
#[derive(Debug, Clone, Default)]
pub struct AppClaim {
    /// The claim's name.
    pub name: String,
    /// The state and the place, such as `on node-a`.
    pub state: StateText,
    /// The bytes in use, if they are known.
    pub used_bytes: Option<u64>,
    /// The claim's size. 0 if it is unknown.
    pub size_bytes: u64,
    /// The standby copy, the last backup and their problems, in the order of display.
    pub facts: Vec<LabeledValue>,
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
    /// How the pod ended, such as `OOMKilled`.
    pub state: StateText,
    /// The time since the pod's deletion.
    pub age: String,
}
