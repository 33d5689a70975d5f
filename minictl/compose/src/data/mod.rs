//! Where a project's mounted paths are: the step of `up` that decides and records it, and `minictl compose data`. The
//! rules are in [`minipod_compose::data_decision`].
//!
//! | module | purpose |
//! |---|---|
//! | `situation` | asks the cluster and this machine |
//! | `store` | the ConfigMap with the record |
//! | `tree_claim` | the PVC for uploaded files |
//! | `report` | what `up` says about the places |
//! | `command`, `switch` | `minictl compose data`, and its commands that move data |
//! | `saved_files` | the Secret with the Compose files and `.env` |
//! | `profile_files` | which files of inactive profiles that Secret has too |
//! | `recover`, `recovery_plan` | the command that writes lost files from their copies, and where it may write |
//! | `after_restore` | does the same for a restored backup |
//! | `snapshots` | what the real files have contained at earlier runs |

mod after_restore;
mod command;
mod profile_files;
mod recover;
mod recovery_plan;
mod report;
pub mod saved_files;
mod situation;
pub mod snapshots;
mod store;
mod switch;
mod tree_claim;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use clap::Args;
use minictl_core::commands::apply::{self, ApplyOptions};
use minictl_core::console::{print_note, print_progress, print_warning};
use minictl_core::error::CliError;
use minictl_core::objects;
use minictl_core::volumes::transfer::{self, ExistingEntry};
use minipod_compose::ComposePlan;
use minipod_compose::data_decision::{BestMode, DataSituation, decide};
use minipod_compose::data_layout::{DataLayout, ProjectTree};
use minipod_proto::Kind;

pub use self::after_restore::recover_project_files;
pub use self::command::{ComposeDataArgs, run};
pub use self::recover::is_copy_outdated;
use self::report::DataMessage;
use self::situation::Survey;
use self::store::RecordStore;
use super::context::UpContext;
use super::project::{ThisMachine, invalid_project_error};

#[derive(Debug, Default, Args)]
pub struct DataArgs {
    /// Upload or copy the mounted paths of a new project, even if this machine is a node.
    #[arg(long)]
    upload: bool,
}

/// The places of a project's data for one `up`.
pub struct ProjectData {
    pub layout: DataLayout,
    situation: DataSituation,
    store: RecordStore,
}

/// Decides the places. It writes nothing.
pub async fn gather(context: &UpContext<'_>, args: &DataArgs) -> Result<ProjectData, CliError> {
    let UpContext { connection, namespace, project, .. } = *context;
    let Survey { mut situation, store, unchecked_node, .. } = Survey::take(connection, namespace, project).await?;

    if args.upload && situation.best_mode == BestMode::Local && situation.cluster.this_node.is_some() {
        situation.best_mode = BestMode::Uploaded;
    }

    let chosen: Vec<&str> = context.choice.services(context.outline).map(|service| service.name.as_str()).collect();
    situation.omitted_services =
        project.services.keys().filter(|name| !chosen.contains(&name.as_str())).cloned().collect();

    let copies = context.stored.iter().filter(|object| recover::has_files(object));
    situation.stored_copies = copies.map(|object| object.meta().name.clone()).collect();

    let mut layout = decide(project, &ThisMachine, &situation).map_err(invalid_project_error)?;
    if is_first_upload(&layout, &situation) && tree_claim::would_belong_to_driver(connection, namespace).await {
        situation.best_mode = BestMode::Claims;
        layout = decide(project, &ThisMachine, &situation).map_err(invalid_project_error)?;
    }
    let data = ProjectData { layout, situation, store };

    data.check_upload_request(args, unchecked_node)?;
    data.check_directory_has_not_moved()?;
    Ok(data)
}

fn is_first_upload(layout: &DataLayout, situation: &DataSituation) -> bool {
    let had_tree = situation.record.as_ref().is_some_and(|record| record.tree.is_some());

    !had_tree && matches!(layout.record.tree, Some(ProjectTree::Uploaded { .. }))
}

/// Creates a directory and its parents with Docker's mode, whatever the umask is.
fn create_directory(path: &Path) -> std::io::Result<()> {
    let missing: Vec<&Path> = path.ancestors().take_while(|outer| !outer.exists()).collect();
    std::fs::create_dir_all(path)?;

    missing.into_iter().try_for_each(|created| std::fs::set_permissions(created, Permissions::from_mode(0o755)))
}

impl ProjectData {
    /// The writes of [`Self::store`] that concern the user's files.
    pub fn describe(&self) -> Vec<String> {
        let mut steps = Vec::new();
        for path in &self.layout.missing_directories {
            steps.push(format!("create the empty directory {}", path.display()));
        }
        for upload in &self.layout.uploads {
            steps.push(format!("upload {} into the PVC {}", upload.source.display(), upload.claim));
        }

        steps
    }

    /// Prints where the mounted paths are.
    pub fn report(&self) {
        for message in report::messages(&self.layout, &self.situation) {
            match message {
                DataMessage::Note(text) => print_note!("{text}"),
                DataMessage::Warning(text) => print_warning!("{text}"),
            }
        }
    }

    /// Prints only where the services do not see this machine's files.
    pub fn warn(&self) {
        for message in report::messages(&self.layout, &self.situation) {
            if let DataMessage::Warning(text) = message {
                print_warning!("{text}");
            }
        }
    }

    /// Creates or uploads the new paths, and then records all places. An upload overwrites nothing, so an interrupted run can be
    /// repeated.
    pub async fn store(&self, context: &UpContext<'_>, plan: &ComposePlan) -> Result<(), CliError> {
        let connection = &context.connection.in_namespace(context.namespace);
        let mut store = self.store.clone();

        for path in &self.layout.missing_directories {
            create_directory(path).map_err(CliError::file("create the mounted directory", path))?;
        }

        // After an interruption, the next `up` must know that a new PVC is not filled yet.
        let is_new =
            |claim: &str| self.situation.record.is_none() || !self.situation.cluster.claims.contains_key(claim);
        if self.layout.uploads.iter().any(|upload| is_new(&upload.claim)) {
            let mut before_uploads = self.situation.record.as_ref().unwrap_or(&self.layout.record).clone();
            before_uploads.forget_uploads(is_new);
            store.save(connection, &before_uploads).await?;
        }

        for planned in plan.objects.iter().map(|planned| &planned.object) {
            let is_target = self.layout.uploads.iter().any(|upload| upload.claim == planned.meta().name);
            if is_target && planned.kind_of() == Some(Kind::PersistentVolumeClaim) {
                let options = ApplyOptions { dry_run: false, keeps_replicas: false };
                let applied = apply::apply_built_in(connection, planned, options).await?;
                print_progress!("{} {}", objects::name(planned), applied.outcome);
            }
        }

        for upload in &self.layout.uploads {
            let existing = if upload.surrounds_data { ExistingEntry::Merge } else { ExistingEntry::Keep };
            let entry = upload.sub_path.to_string_lossy();
            transfer::upload_entry(connection, &upload.claim, None, &upload.source, &entry, existing).await?;
        }

        store.save(connection, &self.layout.record).await
    }

    /// Fails if `--upload` would have no effect, or if the first upload may only be due to a node that did not answer.
    fn check_upload_request(&self, args: &DataArgs, unchecked_node: Option<String>) -> Result<(), CliError> {
        if args.upload && self.layout.record.local_directory().is_some() {
            return Err(CliError::failed(
                "--upload is for a new project, and this one already mounts its directory",
                "nothing was changed. To switch, run `minictl compose down` and `minictl compose data upload`",
            ));
        }

        match unchecked_node {
            Some(why) if is_first_upload(&self.layout, &self.situation) && !args.upload => Err(CliError::failed(
                format!("cannot tell whether the project directory is on a node: {why}"),
                "nothing was changed. Try again when the node is ready, or add --upload",
            )),
            _ => Ok(()),
        }
    }

    /// Fails if the recorded directory is gone. The node would create it anew, and the services would start empty.
    fn check_directory_has_not_moved(&self) -> Result<(), CliError> {
        let Some((node, directory)) = self.layout.record.local_directory() else { return Ok(()) };
        if self.situation.cluster.this_node.as_deref() != Some(node) || directory.try_exists().unwrap_or(true) {
            return Ok(());
        }

        Err(CliError::failed(
            format!("the project's data is recorded in {} on node {node}, which does not exist", directory.display()),
            "nothing was changed. Move it back. Or, if this directory has the data, run `minictl compose down` and \
             `minictl compose data relocate`",
        ))
    }
}
