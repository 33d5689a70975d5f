//! `minictl volume undo`: brings back deleted volumes, or the data that the last restore of a PVC
//! overwrote. A deleted volume first becomes a replaced copy of its PVC, so both end in the same VolumeRestore.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use minipod_client::Query;
use minipod_proto::annotation_record::RecordError;
use minipod_proto::data_kinds::{Progress, RestoreSet, RestoreSpec, RestoredClaim, VolumeRestore, new_object};
use minipod_proto::v1::{ObjectMeta, PersistentVolumeClaim, VolumeDirectory};
use minipod_proto::volume_data::{DataRecord, Role, Spare};
use minipod_proto::{Kind, Resource};

use super::deleted::{self, VolumeName};
use crate::args::duration_or_unlimited;
use crate::connection::Connection;
use crate::console::{print_escaped, print_warning};
use crate::error::CliError;
use crate::view::project_names::ProjectNames;
use crate::volumes::operations::{self, TimeLimit};
use crate::volumes::view::orphans::{deleted_argument, deleted_name, went_together};

#[derive(Debug, Args)]
pub struct UndoArgs {
    /// Name of a PersistentVolumeClaim, which may be deleted, or CLAIM@ID from `minictl volume orphans`.
    #[arg(value_name = "CLAIM", required = true)]
    claims: Vec<String>,
    /// Maximum time to wait, such as 30s or 2m; 0 waits forever. The undo continues after a timeout or Ctrl-C.
    #[arg(long, value_parser = duration_or_unlimited, value_name = "DURATION", default_value = "0")]
    timeout: Duration,
}

/// A PVC whose data changes.
struct UndoneClaim<'a> {
    name: String,
    exists: bool,
    /// The deleted volume that it gets. `None` if it has the copy already.
    volume: Option<&'a VolumeDirectory>,
}

/// Undoes the deletions or restores, and waits until the pods run again.
pub async fn run(connection: &Connection, options: &UndoArgs) -> Result<(), CliError> {
    let limit = TimeLimit::from_now(options.timeout);
    let names = options.claims.iter().map(|word| VolumeName::parse(word)).collect::<Result<Vec<_>, _>>()?;
    let claims = list_claims(connection).await?;
    let mut needs_deleted_volumes = false;
    for name in &names {
        needs_deleted_volumes |= !has_all_copies(name, &claims)?;
    }
    let volumes = if needs_deleted_volumes { deleted::list(connection).await? } else { Vec::new() };

    // Nothing changes before all arguments are understood.
    let mut undone: Vec<UndoneClaim<'_>> = Vec::new();
    for name in &names {
        for claim in resolve(name, &claims, &volumes)? {
            if undone.iter().all(|other| other.name != claim.name) {
                undone.push(claim);
            }
        }
    }

    warn_if_unrelated(&undone);
    for claim in &undone {
        recover(connection, claim).await?;
    }

    let mut restored = BTreeSet::new();
    let mut with_host_paths = BTreeSet::new();
    let mut has_part = false;
    for claim in claims.iter().filter(|claim| undone.iter().any(|undone| undone.name == claim.name())) {
        let is_replaced = names.iter().any(|named| named.claim == claim.name() && named.id.is_some());
        if !is_replaced && !claim.data()?.restored_by.is_empty() {
            restored.insert(claim.name());
        }
        has_part |= !is_replaced && claim.data()?.path_for_undo().is_some();
        if claim.host_paths()?.is_some() {
            with_host_paths.insert(claim.name());
        }
    }

    let project_names = ProjectNames::new(&claims, []);
    for undo in start_all(connection, &undone).await? {
        let ended = operations::follow(connection, Kind::VolumeRestore, &undo, limit).await?;
        let Progress { claims, message, .. } = operations::progress(&ended);
        let period = if claims.iter().any(|name| with_host_paths.contains(name.as_str())) { "a day" } else { "a week" };
        let list = project_names.list(&connection.namespace, &claims);

        print_escaped(&if claims.iter().all(|name| !restored.contains(name.as_str())) {
            format!("the deleted data of {list} is back: {message}\n")
        } else if has_part {
            format!("the restore of {list} is undone: {message}\nthe same command repeats the restore\n")
        } else {
            format!(
                "the restore of {list} is undone: {message}\n\
                 the undone data stays for {period}, and the same command brings it back\n"
            )
        })?;
    }
    Ok(())
}

async fn list_claims(connection: &Connection) -> Result<Vec<PersistentVolumeClaim>, CliError> {
    Ok(connection.client.list(&Query::namespace(&connection.namespace)).await?.items)
}

/// The spare copy to which the PVC's next undo switches.
fn copy_for_undo(data: &DataRecord) -> Option<&Spare> {
    let mut replaced = data.spares.iter().filter(|spare| matches!(spare.role, Role::Replaced | Role::SetAside));
    replaced.find(|spare| data.undo_epochs.contains(&spare.epoch))
}

/// Whether the argument names a PVC whose undo needs only spare copies, and no deleted volume.
fn has_all_copies(name: &VolumeName<'_>, claims: &[PersistentVolumeClaim]) -> Result<bool, RecordError> {
    let Some(claim) = claims.iter().find(|claim| name.id.is_none() && claim.name() == name.claim) else {
        return Ok(false);
    };

    for member in restored_with(claim, claims)? {
        if copy_for_undo(&member.data()?).is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// `claim`, and the other PVCs that its last restore has overwritten. A PVC with an unreadable record may be one of
/// them, so that is an error.
fn restored_with<'a>(
    claim: &'a PersistentVolumeClaim,
    all: &'a [PersistentVolumeClaim],
) -> Result<Vec<&'a PersistentVolumeClaim>, RecordError> {
    let restore = claim.data()?.restored_by;

    let mut members = Vec::new();
    for other in all {
        if other.uid() == claim.uid() || (!restore.is_empty() && other.data()?.restored_by == restore) {
            members.push(other);
        }
    }
    Ok(members)
}

/// The PVCs that an argument stands for.
fn resolve<'a>(
    name: &VolumeName<'_>,
    claims: &[PersistentVolumeClaim],
    volumes: &'a [VolumeDirectory],
) -> Result<Vec<UndoneClaim<'a>>, CliError> {
    let existing = claims.iter().find(|claim| claim.name() == name.claim);
    let data = existing.map(PersistentVolumeClaim::data).transpose()?;
    if let Some((claim, data)) = existing.zip(data.as_ref())
        && name.id.is_none()
        && !data.awaits_restore
    {
        return restored_with(claim, claims)?.into_iter().map(|member| resolve_restore(member, volumes)).collect();
    }

    // An interrupted run may have given the volume to the PVC, without the switch to it.
    let is_recovered = data.is_some_and(|data| copy_for_undo(&data).is_some_and(|copy| copy.epoch > data.epoch));
    let volume = match name.choose_last(volumes) {
        _ if is_recovered && name.id.is_none() => None,
        Err(_) if is_recovered => None,
        chosen => Some(chosen?),
    };
    Ok(vec![UndoneClaim { name: name.claim.to_owned(), exists: existing.is_some(), volume }])
}

/// After a day, the data that a restore has overwritten is a deleted volume.
fn resolve_restore<'a>(
    claim: &PersistentVolumeClaim,
    volumes: &'a [VolumeDirectory],
) -> Result<UndoneClaim<'a>, CliError> {
    let name = claim.name().to_owned();
    let data = claim.data()?;
    if copy_for_undo(&data).is_some() || data.path_for_undo().is_some() {
        return Ok(UndoneClaim { name, exists: true, volume: None });
    }

    let volume = volumes.iter().find(|volume| volume.uid == claim.uid() && data.undo_epochs.contains(&volume.epoch));
    let namesakes = Vec::from_iter(volumes.iter().filter(|volume| deleted_name(volume) == name));
    if volume.is_none() && !namesakes.is_empty() {
        let message = format!("PVC {name} exists, and has no restore to undo");
        return Err(CliError::usage(message, format!("to replace its data, {}", deleted::choices(&namesakes))));
    }

    // The API server explains why there is nothing to undo.
    Ok(UndoneClaim { name, exists: true, volume })
}

fn warn_if_unrelated(undone: &[UndoneClaim<'_>]) {
    let volumes = Vec::from_iter(undone.iter().filter_map(|claim| claim.volume));

    if let Some([one, other]) = volumes.windows(2).find(|pair| !went_together(pair[0], pair[1])) {
        let [one, other] = [one, other].map(|volume| deleted_argument(volume));
        print_warning!("{one} and {other} were not deleted together, so their data may not match");
    }
}

async fn recover(connection: &Connection, claim: &UndoneClaim<'_>) -> Result<(), CliError> {
    let Some(volume) = claim.volume else { return Ok(()) };
    if !claim.exists {
        deleted::recreate_claim(connection, volume).await?;
    }

    connection.client.recover_volume(volume, &claim.name).await?;
    deleted::warn_of_lost_secrets(connection, volume).await
}

/// Starts one VolumeRestore for the PVCs that go from the same node to the same node. They all switch together.
async fn start_all(connection: &Connection, undone: &[UndoneClaim<'_>]) -> Result<Vec<ObjectMeta>, CliError> {
    let claims = list_claims(connection).await?;
    let mut by_nodes = BTreeMap::new();
    for claim in claims.iter().filter(|claim| undone.iter().any(|undone| undone.name == claim.name())) {
        let nodes = (claim.node(), copy_for_undo(&claim.data()?).map(|copy| copy.node.clone()));
        let spec = by_nodes.entry(nodes).or_insert_with(|| RestoreSpec { undo: true, ..RestoreSpec::default() });
        spec.claims.push(RestoredClaim { name: claim.name().to_owned(), from: String::new() });
    }

    let specs = Vec::from_iter(by_nodes.values());
    let set = operations::restore_set(connection, &connection.namespace, &specs).await?;
    let mut started = Vec::new();
    for spec in specs {
        started.push(start(connection, spec, set.as_ref()).await?);
    }
    Ok(started)
}

/// Starts an undo, unless one is already running for a PVC: a second one would revert the first.
async fn start(
    connection: &Connection,
    wanted: &RestoreSpec,
    set: Option<&RestoreSet>,
) -> Result<ObjectMeta, CliError> {
    let namespace = &connection.namespace;
    let all = connection.client.list_objects(Kind::VolumeRestore, &Query::namespace(namespace)).await?.items;
    for VolumeRestore { metadata, spec, status } in all.iter().filter_map(VolumeRestore::read) {
        let mut claims = spec.claims.iter().map(|named| &named.name).chain(&status.claims);
        if !spec.undo || !claims.any(|name| wanted.claims.iter().any(|claim| claim.name == *name)) {
            continue;
        }
        if !status.phase.is_finished() {
            return Ok(metadata);
        }
        // Finished VolumeRestores count against a quota for a day.
        operations::delete(connection, Kind::VolumeRestore, &metadata).await?;
    }

    let mut meta = ObjectMeta { generate_name: "undo-".to_owned(), ..operations::named(namespace, "") };
    if let Some(set) = set {
        set.write_to(&mut meta);
    }
    let object = new_object(Kind::VolumeRestore, &meta, wanted);
    Ok(connection.client.create_object(object, false).await?.meta().clone())
}
