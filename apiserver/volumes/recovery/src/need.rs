//! What a part of an app needs from a backup, and which backups and plans provide that.

use minipod_proto::{
    data_kinds::{BackupPlan, IntactBackup},
    v1::{ObjectMeta, Time},
};

/// What a backup must have.
#[derive(Clone, Copy)]
pub(crate) enum Content<'a> {
    /// The data of this PVC.
    Claim(&'a ObjectMeta),
    /// The version of a cluster image with this id.
    Image(&'a str),
    /// The objects of the namespace, or the whole datastore.
    Objects,
    /// The whole datastore.
    Datastore,
}

/// A part's need for a backup.
#[derive(Clone, Copy)]
pub(crate) struct Need<'a> {
    pub content: Content<'a>,
    /// The part in a sentence, such as `PVC data`.
    pub label: &'a str,
    pub namespace: &'a str,
    /// When the part's app or PVC was created.
    pub created: Time,
    /// The node whose loss is assumed.
    pub node: Option<&'a str>,
}

impl Need<'_> {
    /// The repositories that can have the content. The empty name is the cluster's.
    pub fn repositories(&self) -> Vec<&str> {
        match self.content {
            Content::Claim(_) => vec![self.namespace],
            Content::Objects => vec![self.namespace, ""],
            Content::Image(_) | Content::Datastore => vec![""],
        }
    }

    pub fn needs_cluster_backup(&self) -> bool {
        matches!(self.content, Content::Image(_) | Content::Datastore)
    }

    pub fn is_met_by(&self, backup: &IntactBackup) -> bool {
        match self.content {
            Content::Claim(claim) => backup.claims.contains(&claim.uid),
            Content::Image(id) => backup.images.iter().any(|saved| saved == id),
            Content::Objects | Content::Datastore => backup.has_objects && self.created.seconds <= backup.time.seconds,
        }
    }

    /// Whether the plan's next backup would have the content.
    pub fn is_covered_by(&self, plan: &BackupPlan) -> bool {
        match self.content {
            Content::Claim(claim) => plan.covers(claim),
            _ if plan.metadata.namespace.is_empty() => true,
            Content::Objects => plan.metadata.namespace == self.namespace && plan.spec.claims.is_empty(),
            Content::Image(_) | Content::Datastore => false,
        }
    }
}
