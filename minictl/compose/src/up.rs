//! `minictl compose up`: validates a project, deploys its images and objects, and prints its addresses.
//!
//! 1. This file reads the project and its stored objects.
//! 2. [`prepare`] gathers the facts about the cluster and the images, lets [`planner`] translate the project for them,
//!    and runs the [`checks`]. It builds images, and creates at most the namespace.
//! 3. [`deploy`] writes. With `--dry-run`, [`dry_run`] describes these writes instead.

mod checks;
mod deploy;
mod dry_run;
mod planner;
mod prepare;
mod redirected_mounts;
#[cfg(test)]
mod tests;

use std::time::Duration;

use clap::Args;
use minictl_core::args::{JsonArgs, duration_or_unlimited};
use minictl_core::connection::Connection;
use minictl_core::console::PROGRESS_ON_STDERR;
use minictl_core::error::CliError;
use minipod_compose::ComposePlan;
use minipod_compose_file::{ComposeOptions, ComposeProject};
use minipod_proto::v1::Object;

use self::prepare::{PreparedProject, UpSettings};
use super::changes::ServiceSelection;
use super::context::UpContext;
use super::daily::UpScaleArgs;
use super::data::DataArgs;
use super::data::saved_files::SavedFiles;
use super::docker_data::DockerDataArgs;
use super::images::ImageArgs;
use super::notes::{self, NoteArgs};
use super::pins::PullPolicy;
use super::scope::{OrphanPolicy, ProjectScope};
use super::{annotations, project, record, stored, trials};

/// The default of `--wait-timeout`.
const WAIT_TIMEOUT: Duration = Duration::from_secs(15 * 60);

#[derive(Debug, Default, Args)]
pub struct ComposeUpArgs {
    /// Limit to these services and their dependencies.
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Don't start the services' dependencies.
    #[arg(long)]
    pub no_deps: bool,
    /// Recreate pods even if their service is unchanged, and rerun one-off services.
    #[arg(long)]
    pub force_recreate: bool,
    /// When to ask the registries for new versions of the images [default: each service's pull_policy].
    #[arg(long, value_name = "POLICY")]
    pub pull: Option<PullPolicy>,
    #[command(flatten)]
    pub images: ImageArgs,
    #[command(flatten)]
    pub data: DataArgs,
    #[command(flatten)]
    pub docker_data: DockerDataArgs,
    #[command(flatten)]
    pub scale: UpScaleArgs,
    /// Maximum time to wait for the services; 0 waits forever [default: 15m].
    #[arg(long, value_name = "DURATION", value_parser = duration_or_unlimited)]
    pub wait_timeout: Option<Duration>,
    /// Accepted for compatibility: `up` always returns once the services are ready.
    #[arg(short, long)]
    pub detach: bool,
    /// Fail as soon as Docker would call a service unhealthy. `up` always waits for the services.
    #[arg(long)]
    pub wait: bool,
    /// Also remove the project's services that came from other Compose files [default: COMPOSE_REMOVE_ORPHANS].
    #[arg(long)]
    pub remove_orphans: bool,
    /// Change and build nothing, but show what would be created, replaced, deleted, emptied, opened or closed.
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub output: JsonArgs,
    #[command(flatten)]
    pub notes: NoteArgs,
}

impl ComposeUpArgs {
    fn settings(&self) -> UpSettings<'_> {
        UpSettings {
            images: &self.images,
            data: &self.data,
            docker_data: &self.docker_data,
            scale: &self.scale,
            pull: self.pull,
            awaits_health: self.wait,
        }
    }
}

pub async fn run(connection: &Connection, project: ComposeOptions, options: &ComposeUpArgs) -> Result<(), CliError> {
    if options.output.is_json() && !options.dry_run {
        return Err(CliError::usage("`up` has JSON output only for a dry run", "add --dry-run, or omit -o"));
    }

    let project_options = ComposeOptions { services: options.services.clone(), ..project };
    let (project, read) = project::load_with_files(&project_options)?;
    let files = SavedFiles::of(&project, &project_options, read);
    run_project(connection, project, files.as_ref(), options).await
}

/// Brings up the selected services of a project that is loaded already, and saves its `files`.
pub async fn run_project(
    connection: &Connection,
    project: ComposeProject,
    files: Option<&SavedFiles>,
    options: &ComposeUpArgs,
) -> Result<(), CliError> {
    let work = Box::pin(bring_up(connection, project, files, options));
    if options.dry_run { PROGRESS_ON_STDERR.scope((), work).await } else { work.await }
}

async fn bring_up(
    connection: &Connection,
    project: ComposeProject,
    files: Option<&SavedFiles>,
    options: &ComposeUpArgs,
) -> Result<(), CliError> {
    let loaded = LoadedProject::read(connection, project, options).await?;
    trials::check_none(&loaded.stored)?;
    let scope = loaded.scope(options)?;
    let context = loaded.context(connection, &scope, options);
    // The record is written last, so an unreadable one must be found now.
    record::read(connection, context.namespace, true).await?;

    let prepared = Box::pin(PreparedProject::gather(&context, options.settings())).await;
    let prepared = prepared.inspect_err(|_| deploy::warn_of_unclosed_ports(&context))?;
    notes::print(&prepared.plan, options.notes.detail());
    prepared.report(&context);
    prepared.check_recreations(&context).inspect_err(|_| deploy::warn_of_unclosed_ports(&context))?;

    let accepted = Box::pin(prepared.check(&context)).await;
    let accepted = accepted.inspect_err(|_| deploy::warn_of_unclosed_ports(&context))?;
    prepared.warn_about_new_ports(&context);

    if options.dry_run {
        return dry_run::preview(&context, &prepared, &accepted).await?.print(options.output);
    }
    dry_run::warn_about_emptied_paths(&context, &prepared)?;
    Box::pin(deploy::run(&context, prepared, files)).await
}

/// Provides the images and the data of the selected services, and returns the plan that `up` would apply. It applies
/// none of the plan's objects, closes no port, and keeps standard output empty.
pub async fn provision(
    connection: &Connection,
    project: ComposeProject,
    options: &ComposeUpArgs,
) -> Result<ComposePlan, CliError> {
    let loaded = LoadedProject::read(connection, project, options).await?;
    let scope = loaded.scope(options)?;
    let context = loaded.context(connection, &scope, options);

    let work = async {
        let prepared = PreparedProject::gather(&context, options.settings()).await?;
        prepared.warn_about_data();
        prepared.check(&context).await?;
        Ok(prepared.provide(&context).await?.plan)
    };
    PROGRESS_ON_STDERR.scope((), Box::pin(work)).await
}

/// What an [`UpContext`] refers to.
struct LoadedProject {
    project: ComposeProject,
    outline: ComposePlan,
    choice: ServiceSelection,
    stored: Vec<Object>,
}

impl LoadedProject {
    async fn read(connection: &Connection, project: ComposeProject, options: &ComposeUpArgs) -> Result<Self, CliError> {
        let outline = project::outline(&project)?;
        let choice = ServiceSelection::new(&outline, &options.services, !options.no_deps);

        let is_planned = |kind| outline.objects.iter().any(|planned| planned.object.kind_of() == Some(kind));
        let stored = stored::list(connection, &outline.namespace, is_planned).await?;
        annotations::check_all(&stored)?;

        Ok(LoadedProject { project, outline, choice, stored })
    }

    fn scope(&self, options: &ComposeUpArgs) -> Result<ProjectScope<'_>, CliError> {
        let policy = OrphanPolicy::new(&self.project, options.remove_orphans);
        ProjectScope::new(&self.project, &self.stored, policy, project::may_exist)
    }

    fn context<'a>(
        &'a self,
        connection: &'a Connection,
        scope: &'a ProjectScope<'a>,
        options: &ComposeUpArgs,
    ) -> UpContext<'a> {
        UpContext {
            connection,
            namespace: &self.outline.namespace,
            project: &self.project,
            outline: &self.outline,
            choice: &self.choice,
            stored: &self.stored,
            scope,
            is_dry_run: options.dry_run,
            is_forced: options.force_recreate,
            timeout: options.wait_timeout.unwrap_or(WAIT_TIMEOUT),
        }
    }
}
