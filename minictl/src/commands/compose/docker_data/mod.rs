//! Looks at what Docker (or podman) has on this machine before `compose up` starts a project: it offers to import the
//! project's volumes, and keeps pods off data that a container still uses.
//!
//! | file | purpose |
//! |---|---|
//! | `sources.rs` | matches the engine's volumes with the project's PersistentVolumeClaims (PVCs) |
//! | `sharing.rs` | finds the containers that use the same data |

mod sharing;
mod sources;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::Path;

use clap::Args;
use minipod_client::{ClientError, Query};
use minipod_compose::ComposePlan;
use minipod_compose::data_layout::DataLayout;
use minipod_compose_file::ComposeProject;
use minipod_proto::claim_data::AWAIT_RESTORE;
use minipod_proto::v1::PersistentVolumeClaim;
use minipod_proto::{Resource, features};

use self::sharing::{DataUse, Overlap};
use self::sources::VolumeSource;
use super::context::UpContext;
use crate::commands::volume::engine::{EngineContainer, VolumeEngine};
use crate::commands::volume::transfer::{self, DEFAULT_SIZE, Location, TransferOptions};
use crate::console::{confirm, print_note, print_progress, print_warning};
use crate::error::CliError;
use crate::view::text;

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
    let Some(engine) = VolumeEngine::find(engine) else { return Ok(DockerData::default()) };
    let empty = empty_claims(context, plan).await?;
    let mut uses = sharing::uses_of_mounts(context, layout, plan);
    if empty.is_empty() && uses.is_empty() {
        return Ok(DockerData::default());
    }

    // An engine that does not respond runs no container, but its volumes may still exist.
    let containers = engine.containers().unwrap_or_default();
    let volumes = match (!empty.is_empty()).then(|| engine.volumes()) {
        Some(Err(error)) if args.import_volumes => return Err(error),
        listed => listed.and_then(Result::ok).unwrap_or_default(),
    };

    let mut found = sources::of_named(context.project, layout, &volumes);
    found.extend(sources::of_anonymous(&context.project.name, &containers, &volumes, &found));
    found.retain(|source| {
        empty.get(&source.claim).is_some_and(|claim| claim.needs_import || !source.volume.is_known_empty())
    });

    if !wants_import(context, args, &found) {
        decline(context, args, &found, &empty)?;
        found.clear();
    }

    uses.extend(found.iter().filter_map(DataUse::of_import));
    check_sharing(context, args, &uses, &containers, &found)?;

    let mut imports = Vec::new();
    for source in found {
        let Some(EmptyClaim { object, .. }) = empty.get(&source.claim) else { continue };
        let node = object.initial_node().or(layout.cluster.this_node.as_deref());
        let location = source.volume.location(context.connection, node).await?;
        imports.push(PlannedImport { claim: object.clone(), shown_volume: source.shown, source: location });
    }
    Ok(DockerData { imports })
}

async fn empty_claims(context: &UpContext<'_>, plan: &ComposePlan) -> Result<BTreeMap<String, EmptyClaim>, CliError> {
    let UpContext { connection, namespace, choice, .. } = *context;
    let mut empty = BTreeMap::new();
    for planned in choice.objects(plan).filter_map(|object| object.as_claim()) {
        let mut object = planned.clone();
        object.meta_mut().annotations.insert(AWAIT_RESTORE.to_owned(), "true".to_owned());
        empty.insert(planned.name().to_owned(), EmptyClaim { object, needs_import: false });
    }

    for external in &plan.external_objects {
        let is_used = !external.services.is_empty() && choice.needs(&external.services);
        if is_used && external.kind == minipod_proto::Kind::PersistentVolumeClaim {
            let object = transfer::awaiting_claim(namespace, &external.name, DEFAULT_SIZE, None);
            empty.insert(external.name.clone(), EmptyClaim { object, needs_import: true });
        }
    }
    if empty.is_empty() {
        return Ok(empty);
    }

    let stored = match connection.client.list::<PersistentVolumeClaim>(&Query::namespace(namespace)).await {
        Err(ClientError::Denied { .. }) => return Ok(BTreeMap::new()),
        listed => listed?.items,
    };
    for claim in stored {
        if empty.remove(claim.name()).is_some() && claim.data().awaits_restore {
            empty.insert(claim.name().to_owned(), EmptyClaim { object: claim, needs_import: true });
        }
    }
    Ok(empty)
}

fn wants_import(context: &UpContext<'_>, args: &DockerDataArgs, found: &[VolumeSource]) -> bool {
    if args.import_volumes || args.no_import_volumes || found.is_empty() {
        return args.import_volumes;
    }

    let has_terminal = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    if !has_terminal || context.is_dry_run || context.missing_features.contains(features::VOLUME_TRANSFERS) {
        return false;
    }

    let mut lines = vec!["Docker has data of this project on this machine:".to_owned()];
    lines.extend(found.iter().map(|source| format!("  {} for the claim {}", text::line(&source.shown), source.claim)));
    lines.push("Copy it? Docker's volumes stay as they are. Otherwise the claims start empty. [y/N]".to_owned());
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
            format!("the claim {claim} lacks its data, and Docker has the volume {shown}"),
            "nothing was changed. Copy that volume: minictl compose up --import-volumes",
        ));
    }
    if args.no_import_volumes {
        return Ok(());
    }

    for source in found {
        let VolumeSource { claim, shown, .. } = source;
        let command = source.import_command(context.namespace);
        let advice = if context.is_dry_run {
            "To copy it, pass --import-volumes".to_owned()
        } else {
            format!("To copy it, run `minictl compose stop`, then `{command} --replace`, then `minictl compose start`")
        };
        print_warning!("the volume {claim} starts empty, although Docker has its data in {shown}. {advice}");
    }
    Ok(())
}

fn check_sharing(
    context: &UpContext<'_>,
    args: &DockerDataArgs,
    uses: &[DataUse],
    containers: &[EngineContainer],
    imported: &[VolumeSource],
) -> Result<(), CliError> {
    let mut refused = Vec::new();
    for (overlap, container, data) in sharing::overlaps(uses, containers, &context.project.name) {
        let name = container.name();
        let shown = &data.shown;
        match overlap {
            Overlap::Running if data.is_import || !args.share_with_docker => refused.push((name, data)),
            Overlap::Running => {}
            Overlap::AlreadyShared if args.share_with_docker => {}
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

    for source in imported {
        print_note!("for less downtime, copy ahead: {} --live", source.import_command(context.namespace));
    }

    let mut hint = format!("nothing was changed. Stop Docker's containers first: docker stop {}", names.join(" "));
    if imported.is_empty() {
        hint.push_str(". If both may write there, pass --share-with-docker");
    }
    Err(CliError::failed(format!("Docker still runs {} with {}", names[0], first.shown), hint))
}

impl DockerData {
    /// What [`Self::import`] would do.
    pub fn describe(&self) -> Vec<String> {
        let describe = |import: &PlannedImport| {
            format!("copy Docker's volume {} into the claim {}", import.shown_volume, import.claim.name())
        };
        self.imports.iter().map(describe).collect()
    }

    /// Copies the volumes. A PVC keeps its pods waiting until it is complete.
    pub async fn import(&self, context: &UpContext<'_>) -> Result<(), CliError> {
        for PlannedImport { claim, shown_volume, source } in &self.imports {
            let node = claim.node().or(claim.initial_node());
            let options = TransferOptions { node, ..TransferOptions::default() };
            let result = transfer::import(context.connection, claim.clone(), source, options).await?;

            let totals = transfer::totals(&result);
            print_progress!("{} imported into the claim {}: {totals}", text::line(shown_volume), claim.name());
        }
        Ok(())
    }
}
