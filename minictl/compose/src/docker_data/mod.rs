//! Looks at what Docker (or podman) has on this machine before `compose up` starts a project: it offers to import the
//! project's volumes, and keeps pods off data that a container still uses.
//!
//! | file | purpose |
//! |---|---|
//! | `sources.rs` | matches the engine's volumes with the project's PVCs |
//! | `sharing.rs` | finds the containers that use the same data |

mod sharing;
mod sources;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::Args;
use minictl_core::connection::Connection;
use minictl_core::console::{confirm, print_note, print_progress, print_warning};
use minictl_core::error::CliError;
use minictl_core::view::text;
use minictl_core::volumes::engine::{EngineContainer, VolumeEngine, is_denial, on_this_node};
use minictl_core::volumes::transfer::{self, DEFAULT_SIZE, Location, TransferOptions};
use minipod_client::{ClientError, Query};
use minipod_compose::data_layout::DataLayout;
use minipod_compose::{ComposePlan, object_name};
use minipod_compose_file::ComposeProject;
use minipod_proto::host_paths::INITIAL_NODE;
use minipod_proto::v1::{Object, PersistentVolumeClaim};
use minipod_proto::volume_data::AWAIT_RESTORE;
use minipod_proto::{Kind, Resource};

use self::sharing::{DataUse, Overlap};
use self::sources::VolumeSource;
use super::context::UpContext;
use super::daily::is_stopped;

#[derive(Debug, Clone, Default, Args)]
pub struct DockerDataArgs {
    /// Copy Docker's volumes of this project into the volumes that are new, without asking.
    #[arg(long)]
    import_volumes: bool,
    /// Start new volumes empty, although Docker has their data.
    #[arg(long, conflicts_with = "import_volumes")]
    no_import_volumes: bool,
    /// Mount a directory although a running Docker container writes to it too.
    #[arg(long)]
    share_with_docker: bool,
}

// The flags of the commands that start stopped services. A doc comment would become their help text.
#[derive(Debug, Args)]
pub struct DockerSharingArgs {
    /// Mount a directory although a running Docker container writes to it too.
    #[arg(long)]
    share_with_docker: bool,
    /// Container engine whose containers may use the same directories, or 'none' [default: docker, or else podman].
    #[arg(long, value_name = "ENGINE", env = "MINIPOD_ENGINE")]
    engine: Option<PathBuf>,
}

/// The imports that `up` will make.
#[derive(Default)]
pub struct DockerData {
    imports: Vec<PlannedImport>,
}

struct PlannedImport {
    claim: PersistentVolumeClaim,
    shown_volume: String,
    source: Location,
}

/// The PVCs of the chosen services, by name.
#[derive(Default)]
struct ProjectClaims {
    empty: BTreeMap<String, EmptyClaim>,
    filled: BTreeSet<String>,
}

/// A PVC that has no data yet.
struct EmptyClaim {
    /// What to create if it is missing.
    object: PersistentVolumeClaim,
    /// Whether the services cannot start without an import: the PVC is external, or an import has begun.
    needs_import: bool,
}

/// Whether the engine has the volume for this external PVC, so that `up` can import it.
pub fn has_external_volume(project: &ComposeProject, engine: Option<&Path>, claim: &str) -> bool {
    let volumes = VolumeEngine::find(engine).and_then(|engine| engine.volumes().ok()).unwrap_or_default();
    sources::of_named(project, &DataLayout::default(), &volumes).iter().any(|source| source.claim == claim)
}

/// Asks the user about the imports, and fails if a running container uses the project's data. It writes nothing.
pub async fn gather(
    context: &UpContext<'_>,
    args: &DockerDataArgs,
    engine: Option<&Path>,
    layout: &DataLayout,
    plan: &ComposePlan,
) -> Result<DockerData, CliError> {
    let Some(engine) = VolumeEngine::find(engine) else {
        if args.import_volumes {
            return Err(CliError::usage("--import-volumes needs docker or podman", "name one with --engine"));
        }
        return Ok(DockerData::default());
    };

    let ProjectClaims { empty, filled } = ProjectClaims::read(context, layout, plan).await?;
    let mut uses = sharing::uses_of_mounts(context, layout, plan);
    if empty.is_empty() && filled.is_empty() && uses.is_empty() && !args.import_volumes {
        return Ok(DockerData::default());
    }

    let containers = match engine.containers() {
        Ok(containers) => containers,
        Err(error) if args.import_volumes => return Err(error),
        Err(error) => {
            let has_new_data = !empty.is_empty() || uses.iter().any(|data| !data.is_mounted);
            if has_new_data && is_denial(&error) {
                print_warning!("cannot see whether Docker has or uses data of this project: {error}");
            }
            return Ok(DockerData::default());
        }
    };
    if !filled.is_empty() {
        warn_of_diverging_data(&context.project.name, &containers);
    }
    let volumes = if empty.is_empty() && !args.import_volumes { Vec::new() } else { engine.volumes()? };

    let mut found = sources::of_named(context.project, layout, &volumes);
    found.extend(sources::of_anonymous(&context.project.name, &containers, &volumes, &found));
    if args.import_volumes {
        warn_of_skipped_imports(context, &found, &filled);
    }
    found.retain(|source| {
        empty.get(&source.claim).is_some_and(|claim| claim.needs_import || !source.volume.is_known_empty())
    });

    if !wants_import(context, args, &found) {
        decline(context, args, &found, &empty)?;
        found.clear();
    }

    let imported: Vec<(&VolumeSource, &PersistentVolumeClaim)> =
        found.iter().filter_map(|source| Some((source, &empty.get(&source.claim)?.object))).collect();
    uses.extend(found.iter().filter_map(DataUse::of_import));
    match check_sharing(&context.project.name, args.share_with_docker, &uses, &containers) {
        Ok(()) => {}
        // The user looks at the plan while Docker still serves.
        Err(refusal) if context.is_dry_run => print_warning!("`up` will refuse as long as {refusal}"),
        Err(refusal) => {
            for (source, claim) in &imported {
                print_note!("for less downtime, copy ahead: {}", source.early_pass_command(context.namespace, claim));
            }
            return Err(refusal);
        }
    }

    let connection = context.connection.in_namespace(context.namespace);
    let mut imports = Vec::new();
    for (source, claim) in imported {
        let node = claim.initial_node().or(layout.cluster.this_node.as_deref());
        let location = source.volume.location(&connection, node).await?;
        imports.push(PlannedImport { claim: claim.clone(), shown_volume: source.shown.clone(), source: location });
    }
    Ok(DockerData { imports })
}

/// Fails if a running container uses a directory that one of these workloads will mount when it starts again.
pub async fn check_start(
    connection: &Connection,
    args: &DockerSharingArgs,
    project: &str,
    workloads: impl Iterator<Item = &Object>,
) -> Result<(), CliError> {
    let stopped: Vec<&Object> = workloads.filter(|workload| is_stopped(workload)).collect();
    if stopped.is_empty() {
        return Ok(());
    }

    let engine = VolumeEngine::find(args.engine.as_deref());
    let mut containers = engine.and_then(|engine| engine.containers().ok()).unwrap_or_default();
    containers.retain(EngineContainer::is_running);
    warn_of_diverging_data(project, &containers);

    let uses: Vec<DataUse> = stopped.into_iter().flat_map(sharing::uses_of_workload).collect();
    let Err(refusal) = check_sharing(project, args.share_with_docker, &uses, &containers) else { return Ok(()) };

    // On a machine that is no node, the same path means other files.
    let connection = connection.in_namespace(&object_name(project));
    if on_this_node(&connection, &uses[0].path, None).await.is_some() { Err(refusal) } else { Ok(()) }
}

/// The project runs in Docker too, as after a way back. Its volumes there are separate from the PVCs.
fn warn_of_diverging_data(project: &str, containers: &[EngineContainer]) {
    let own = containers.iter().filter(|container| container.is_running() && container.project() == Some(project));
    for container in own {
        if container.mounts().iter().any(|mount| mount.is_writable && !mount.name.is_empty()) {
            print_warning!(
                "Docker runs {} of this project on its own volumes, so the services here may have older data. To copy \
                 Docker's, stop both, and use `minictl volume import CLAIM -n {} --from docker:VOLUME --replace`",
                container.name(),
                object_name(project)
            );
        }
    }
}

/// `--import-volumes` must not seem to have worked if it copies nothing.
fn warn_of_skipped_imports(context: &UpContext<'_>, found: &[VolumeSource], filled: &BTreeSet<String>) {
    if found.is_empty() {
        print_warning!("nothing is imported: Docker has no volume of the project {}", context.project.name);
    }

    for source in found.iter().filter(|source| filled.contains(&source.claim)) {
        let VolumeSource { claim, shown, .. } = source;
        let advice = later_import_advice(context, source);
        print_warning!("the volume {claim} exists already, so Docker's {shown} is not imported. {advice}");
    }
}

fn later_import_advice(context: &UpContext<'_>, source: &VolumeSource) -> String {
    let command = source.import_command(context.namespace);
    format!("To copy it, run `minictl compose stop`, then `{command} --replace`, then `minictl compose start`")
}

impl ProjectClaims {
    async fn read(context: &UpContext<'_>, layout: &DataLayout, plan: &ComposePlan) -> Result<ProjectClaims, CliError> {
        let UpContext { connection, namespace, choice, .. } = *context;
        let mut empty = BTreeMap::new();
        for planned in choice.objects(plan).filter_map(|object| object.as_claim()) {
            let mut object = planned.clone();
            object.meta_mut().annotations.insert(AWAIT_RESTORE.to_owned(), "true".to_owned());
            empty.insert(planned.name().to_owned(), EmptyClaim { object, needs_import: false });
        }

        for external in &plan.external_objects {
            let is_used = !external.services.is_empty() && choice.needs(&external.services);
            if is_used && external.kind == Kind::PersistentVolumeClaim {
                let mut object = transfer::awaiting_claim(namespace, &external.name, DEFAULT_SIZE, None);
                if let Some(node) = &layout.record.home_node {
                    object.meta_mut().annotations.insert(INITIAL_NODE.to_owned(), node.clone());
                }
                empty.insert(external.name.clone(), EmptyClaim { object, needs_import: true });
            }
        }
        if empty.is_empty() {
            return Ok(ProjectClaims::default());
        }

        let stored = match connection.client.list::<PersistentVolumeClaim>(&Query::namespace(namespace)).await {
            Err(ClientError::Denied { .. }) => return Ok(ProjectClaims::default()),
            listed => listed?.items,
        };
        let mut filled = BTreeSet::new();
        for claim in stored {
            let Some((name, _)) = empty.remove_entry(claim.name()) else { continue };
            if claim.data()?.awaits_restore {
                empty.insert(name, EmptyClaim { object: claim, needs_import: true });
            } else {
                filled.insert(name);
            }
        }
        Ok(ProjectClaims { empty, filled })
    }
}

fn wants_import(context: &UpContext<'_>, args: &DockerDataArgs, found: &[VolumeSource]) -> bool {
    if args.import_volumes || args.no_import_volumes || found.is_empty() {
        return args.import_volumes;
    }

    let has_terminal = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    if !has_terminal || context.is_dry_run {
        return false;
    }

    let mut lines = vec!["Docker has data of this project on this machine:".to_owned()];
    lines.extend(found.iter().map(|source| format!("  {} for the PVC {}", text::line(&source.shown), source.claim)));
    lines.push("Copy it? Docker's volumes stay as they are. Otherwise the PVCs start empty. [y/N]".to_owned());
    confirm(&lines.join("\n"))
}

/// Says how to import later. Fails if a service would wait forever.
fn decline(
    context: &UpContext<'_>,
    args: &DockerDataArgs,
    found: &[VolumeSource],
    empty: &BTreeMap<String, EmptyClaim>,
) -> Result<(), CliError> {
    let needs_import = |source: &&VolumeSource| empty.get(&source.claim).is_some_and(|claim| claim.needs_import);
    if let Some(VolumeSource { claim, shown, .. }) = found.iter().find(needs_import) {
        return Err(CliError::failed(
            format!("the PVC {claim} lacks its data, and Docker has the volume {shown}"),
            "nothing was changed. Copy that volume: minictl compose up --import-volumes",
        ));
    }
    if args.no_import_volumes {
        return Ok(());
    }

    for source in found {
        let VolumeSource { claim, shown, .. } = source;
        let advice = if context.is_dry_run {
            "To copy it, pass --import-volumes".to_owned()
        } else {
            later_import_advice(context, source)
        };
        print_warning!("the volume {claim} starts empty, although Docker has its data in {shown}. {advice}");
    }
    Ok(())
}

fn check_sharing(
    project: &str,
    may_share: bool,
    uses: &[DataUse],
    containers: &[EngineContainer],
) -> Result<(), CliError> {
    let mut refused = Vec::new();
    for (overlap, container, data) in sharing::overlaps(uses, containers, project) {
        let name = container.name();
        let shown = &data.shown;
        match overlap {
            Overlap::Running if data.is_import || !may_share => refused.push((name, data)),
            Overlap::Running => {}
            Overlap::AlreadyShared if may_share => {}
            Overlap::AlreadyShared => print_warning!("Docker's container {name} runs, and uses {shown} too"),
            Overlap::ReturnsAtBoot => print_warning!(
                "Docker starts its container {name} again at the next boot, with {shown}. Prevent that: docker update \
                 --restart no {name}"
            ),
        }
    }

    let Some((_, first)) = refused.first() else { return Ok(()) };
    let mut names: Vec<&str> = refused.iter().map(|(name, _)| *name).collect();
    names.dedup();

    let mut hint = format!("nothing was changed. Stop Docker's containers first: docker stop {}", names.join(" "));
    if refused.iter().all(|(_, data)| !data.is_import) {
        hint.push_str(". If both may write there, pass --share-with-docker");
    }
    Err(CliError::failed(format!("Docker still runs {} with {}", names[0], first.shown), hint))
}

impl DockerData {
    /// What [`Self::import`] would do.
    pub fn describe(&self) -> Vec<String> {
        let describe = |import: &PlannedImport| {
            format!("copy Docker's volume {} into the PVC {}", import.shown_volume, import.claim.name())
        };
        self.imports.iter().map(describe).collect()
    }

    /// Copies the volumes. A PVC keeps its pods waiting until it is complete.
    pub async fn import(&self, context: &UpContext<'_>) -> Result<(), CliError> {
        let connection = context.connection.in_namespace(context.namespace);
        for PlannedImport { claim, shown_volume, source } in &self.imports {
            let node = claim.node().or(claim.initial_node());
            let options = TransferOptions { node, ..TransferOptions::default() };
            let result = transfer::import(&connection, claim.clone(), source, options).await?;

            let totals = transfer::totals(&result);
            print_progress!("{} imported into the PVC {}: {totals}", text::line(shown_volume), claim.name());
        }
        Ok(())
    }
}
