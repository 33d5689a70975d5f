//! The kinds Sidecar and ClusterSidecar as Rust types. Such an object [injects a sidecar](crate::injected_sidecars) into the pods
//! that it selects. `Attach` says whether already running pods get it too, and `Handover` whether an update stops the
//! old container first or overlaps it with the new one. `libs/kube-schema/own/sidecar.proto` describes each field.
#![allow(missing_docs, reason = "sidecar.proto describes the fields")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    Kind,
    v1::{
        Condition, Container, Document, IntOrString, LabelSelector, MicroTime, ObjectMeta, PinnedImage, Time, Volume,
    },
};

/// The kinds, in order of precedence when several objects want the same container name.
pub const KINDS: [Kind; 2] = [Kind::ClusterSidecar, Kind::Sidecar];

/// A Sidecar or a ClusterSidecar.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Sidecar {
    pub kind: String,
    pub metadata: ObjectMeta,
    pub spec: Spec,
    pub status: Status,
}

impl Sidecar {
    /// Parses a JSON-encoded object. `None` if it is of another kind, or is invalid.
    pub fn read(document: &Document) -> Option<Sidecar> {
        document.kind_of().filter(|kind| KINDS.contains(kind))?;
        document.read().ok()
    }

    /// The name by which injected sidecars refer to this object, such as `Sidecar/logs`.
    pub fn source(&self) -> String {
        format!("{}/{}", self.kind, self.metadata.name)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Spec {
    pub selector: Option<LabelSelector>,
    pub namespace_selector: Option<LabelSelector>,
    #[serde(flatten)]
    pub template: Template,
    pub attach: Attach,
    pub handover: Handover,
    pub rollout: Rollout,
    pub paused: bool,
}

/// The spec fields that trigger a rollout when they change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Template {
    pub container: Container,
    pub volumes: Vec<Volume>,
    pub files: BTreeMap<String, String>,
    pub image_pull_secrets: Vec<PullSecret>,
    pub service_account_token: bool,
    pub order: Order,
    pub required: Option<bool>,
    pub restarted_at: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PullSecret {
    pub name: String,
    pub namespace: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Order {
    pub start: Start,
    pub position: i32,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    #[default]
    BeforeApp,
    WithApp,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attach {
    #[default]
    NewPods,
    Running,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Handover {
    #[default]
    Restart,
    Overlap,
}

/// The API server sets the defaults of the fields that are not optional.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Rollout {
    pub steps: Vec<IntOrString>,
    pub pause_seconds: i64,
    pub deadline_seconds: i64,
    pub auto_rollback: bool,
    pub max_unavailable: Option<IntOrString>,
    pub first: Option<LabelSelector>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    pub observed_generation: i64,
    pub phase: Phase,
    pub message: String,
    pub revision: i64,
    pub stable_revision: i64,
    pub step: usize,
    pub step_started_at: Option<MicroTime>,
    pub step_done_at: Option<MicroTime>,
    pub watch_until: Option<Time>,
    pub selected_pods: usize,
    pub pods: usize,
    pub updated_pods: usize,
    pub ready_pods: usize,
    pub waiting_pods: usize,
    pub skipped_pods: usize,
    pub left_out_pods: usize,
    pub problems: Vec<PodProblem>,
    pub conditions: Vec<Condition>,
    pub revisions: Vec<Revision>,
}

impl Status {
    /// The revision with this number, if the history has it.
    pub fn find(&self, number: i64) -> Option<&Revision> {
        self.revisions.iter().find(|revision| revision.number == number)
    }
}

/// The state of the newest rollout.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    #[default]
    Progressing,
    Paused,
    Complete,
    /// The rollout has failed, and some pods have not rolled back yet.
    RollingBack,
    RolledBack,
    /// The rollout has failed, and `autoRollback` is off.
    Failed,
}

/// Why a selected pod lacks a ready injected sidecar of the desired revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodProblem {
    /// `NAMESPACE/NAME`.
    pub pod: String,
    pub reason: String,
    pub message: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Revision {
    pub number: i64,
    pub created_at: Option<Time>,
    pub change_cause: String,
    pub image: Option<PinnedImage>,
    /// Whether its rollout has succeeded on real pods.
    pub released: bool,
    pub failure: String,
    pub template: Template,
}
