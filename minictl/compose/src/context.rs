//! What the steps of `compose up` know about the project before they ask the cluster.

use std::time::Duration;

use minictl_core::connection::Connection;
use minipod_compose::ComposePlan;
use minipod_compose_file::ComposeProject;
use minipod_proto::v1::Object;

use super::changes::ServiceSelection;
use super::scope::ProjectScope;

/// The common input of the steps of `up`.
#[derive(Clone, Copy)]
pub struct UpContext<'a> {
    pub connection: &'a Connection,
    pub namespace: &'a str,
    pub project: &'a ComposeProject,
    /// The translation without knowledge of the cluster. It has the right services, workload names and images.
    pub outline: &'a ComposePlan,
    /// The services that the command acts on.
    pub choice: &'a ServiceSelection,
    /// The project's objects from before the command.
    pub stored: &'a [Object],
    pub scope: &'a ProjectScope<'a>,
    /// Nothing may be written, built or uploaded, and the namespace may not exist.
    pub is_dry_run: bool,
    /// `--force-recreate`.
    pub is_forced: bool,
    /// `--wait-timeout`.
    pub timeout: Duration,
}
