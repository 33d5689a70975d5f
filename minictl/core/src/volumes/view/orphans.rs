//! The output of `minictl volume orphans`. An *orphan* is volume data on a node that nothing owns.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use minipod_identity::rbac::shell_quote;
use minipod_proto::Resource;
use minipod_proto::annotation_record::RecordError;
use minipod_proto::v1::volume_directory::Form;
use minipod_proto::v1::{PersistentVolumeClaim, Time, VolumeDirectory, VolumeDirectoryList};
use serde::Serialize;

use crate::view::table::Table;
use crate::view::{age, text};

const UNKNOWN: &str = "<unknown>";
const GIB: u64 = 1 << 30;
/// Each volume of an app is deleted when its pods have stopped, which takes them different times.
const TOGETHER_SECONDS: u64 = 60;

fn modified(copy: &VolumeDirectory) -> Option<Time> {
    (copy.modified_seconds > 0).then(|| Time::from_unix(copy.modified_seconds, 0))
}

/// Whether a deleted volume is an old copy, and not what the pods of its PVC used last.
fn is_overwritten(volume: &VolumeDirectory) -> Result<bool, RecordError> {
    let saved = volume.deleted_volume().and_then(|record| record.claim());
    let data = saved.map(|claim| claim.data()).transpose()?;
    Ok(data.is_some_and(|data| data.epoch != volume.epoch))
}

fn form(copy: &VolumeDirectory) -> &'static str {
    let Ok(is_overwritten) = is_overwritten(copy) else { return "unreadable" };
    match copy.form() {
        _ if is_overwritten => "overwritten",
        _ if !copy.deleted.is_empty() => "deleted",
        Form::Directory => "directory",
        Form::Former => "replaced",
        Form::Partial => "incomplete",
        Form::Image => "image",
    }
}

/// The name of a deleted volume's PVC. A directory's name has only the beginning of a long one.
pub fn deleted_name(volume: &VolumeDirectory) -> String {
    let saved = volume.deleted_volume().and_then(|record| record.claim());
    saved.map_or_else(|| volume.name.clone(), |claim| claim.name().to_owned())
}

/// `CLAIM@ID`, with the id up to the end of the uid's first group.
pub fn deleted_argument(volume: &VolumeDirectory) -> String {
    let id = volume.id();
    format!("{}@{}", deleted_name(volume), id.split_once('-').map_or(&*id, |(start, _)| start))
}

/// The [`deleted_argument`], with what tells it from others of its name.
pub fn describe_deleted(volume: &VolumeDirectory, now: Time) -> String {
    let age = age::since(modified(volume), now);
    format!("{} ({}, {}, changed {age} ago)", deleted_argument(volume), form(volume), size(volume))
}

fn deleted_at(copy: &VolumeDirectory) -> Option<Time> {
    let seconds = copy.deleted_volume()?.deleted_at_seconds;
    (seconds > 0).then(|| Time::from_unix(seconds, 0))
}

/// The restore that has overwritten a deleted volume, if it was the last one of its PVC.
fn overwritten_by(volume: &VolumeDirectory) -> Result<Option<String>, RecordError> {
    let Some(saved) = volume.deleted_volume().and_then(|record| record.claim()) else { return Ok(None) };
    let data = saved.data()?;
    Ok((data.undo_epochs.contains(&volume.epoch) && !data.restored_by.is_empty()).then_some(data.restored_by))
}

/// Whether one restore has overwritten two deleted volumes, or they were deleted at about the same time. A volume with
/// an unreadable record stands alone.
pub fn went_together(one: &VolumeDirectory, other: &VolumeDirectory) -> bool {
    let (Ok(restore), Ok(other_restore)) = (overwritten_by(one), overwritten_by(other)) else { return false };
    if restore.is_some() {
        return other_restore == restore && one.name != other.name;
    }

    let times = deleted_at(one).zip(deleted_at(other));
    let is_same_time = times.is_some_and(|(one, other)| one.seconds.abs_diff(other.seconds) <= TOGETHER_SECONDS);

    is_same_time
        && one.namespace == other.namespace
        && one.name != other.name
        && is_overwritten(one) == Ok(false)
        && is_overwritten(other) == Ok(false)
}

/// One `volume undo` for each set of deleted volumes that went together, the newest first.
fn undo_commands(copies: &[VolumeDirectory]) -> Vec<String> {
    let mut volumes = Vec::from_iter(copies.iter().filter(|copy| !copy.deleted.is_empty()));
    volumes.sort_by_cached_key(|volume| {
        // The volumes with an unreadable record come last.
        let origin = match (is_overwritten(volume), overwritten_by(volume)) {
            (Ok(is_overwritten), Ok(restore)) => Ok((is_overwritten, restore)),
            _ => Err(()),
        };
        (&volume.namespace, origin, Reverse(deleted_at(volume).map(|time| time.seconds)))
    });

    let mut sets: Vec<Vec<&VolumeDirectory>> = Vec::new();
    for volume in volumes {
        match sets.last_mut().filter(|set| set.iter().all(|member| went_together(member, volume))) {
            Some(set) => set.push(volume),
            None => sets.push(vec![volume]),
        }
    }

    let command = |set: &Vec<&VolumeDirectory>| {
        let arguments = Vec::from_iter(set.iter().map(|volume| shell_quote(&deleted_argument(volume)).into_owned()));
        format!("minictl volume undo {} -n {}", arguments.join(" "), shell_quote(&set[0].namespace))
    };
    sets.iter().map(command).collect()
}

fn remaining_hours(copy: &VolumeDirectory) -> Option<u32> {
    copy.deleted_volume().map(|record| record.remaining_hours)
}

/// The command `minictl volume VERB` for a deleted volume.
fn command_for_deleted(verb: &str, copy: &VolumeDirectory) -> Option<String> {
    let argument = deleted_argument(copy);
    let [argument, namespace] = [&argument, &copy.namespace].map(|word| shell_quote(word));
    (!copy.deleted.is_empty()).then(|| format!("minictl volume {verb} {argument} -n {namespace}"))
}

fn size(copy: &VolumeDirectory) -> String {
    match copy.bytes {
        bytes if copy.is_measured => text::size(bytes),
        0 => UNKNOWN.to_owned(),
        bytes => format!(">{}", text::size(bytes)),
    }
}

fn remark(copy: &VolumeDirectory) -> String {
    match remaining_hours(copy) {
        _ if copy.is_used => ", in use".to_owned(),
        Some(hours @ ..48) => format!(", {hours}h left"),
        Some(hours) => format!(", {}d left", hours / 24),
        None => String::new(),
    }
}

/// With `has_kept`, a last column says why a copy is kept.
pub fn table(copies: &[VolumeDirectory], has_kept: bool, now: Time) -> Table {
    let mut titles = vec!["NODE", "NAMESPACE", "CLAIM", "TYPE", "SIZE", "CHANGED", "PATH"];
    let has_deleted = copies.iter().any(|copy| !copy.deleted.is_empty());
    titles.extend(has_deleted.then_some("DELETED"));
    titles.extend(has_kept.then_some("KEPT AS"));

    let mut table = Table::new(&titles);
    for copy in copies {
        let [namespace, name] = [&copy.namespace, &copy.name].map(|text| if text.is_empty() { UNKNOWN } else { text });
        let mut cells = vec![
            copy.node.clone(),
            namespace.to_owned(),
            name.to_owned(),
            format!("{}{}", form(copy), remark(copy)),
            size(copy),
            age::since(modified(copy), now),
            copy.path.clone(),
        ];

        if has_deleted {
            cells.push(deleted_at(copy).map_or_else(|| "-".to_owned(), |time| age::since(Some(time), now)));
        }
        if has_kept {
            cells.push(if copy.kept_as.is_empty() { "<orphan>".to_owned() } else { copy.kept_as.clone() });
        }
        table.row(cells);
    }

    table
}

fn place(copy: &VolumeDirectory) -> String {
    shell_quote(&format!("{}:{}", copy.node, copy.path)).into_owned()
}

fn import_command(copy: &VolumeDirectory, claims: &[PersistentVolumeClaim]) -> Option<String> {
    if !copy.is_importable || !copy.deleted.is_empty() {
        return None;
    }

    let existing = claims.iter().find(|claim| claim.namespace() == copy.namespace && claim.name() == copy.name);
    let (name, namespace) = match existing {
        _ if copy.name.is_empty() => (format!("recovered-{}", copy.uid), "default"),
        // Such a PVC takes no import, and deleting it would delete its recorded copies.
        Some(claim) if claim.is_lost() => (format!("{}-recovered", copy.name), &*copy.namespace),
        _ => (copy.name.clone(), &*copy.namespace),
    };
    let option = match existing {
        Some(claim) if !claim.is_lost() => " --replace".to_owned(),
        _ if copy.bytes > GIB / 2 => format!(" --size {}Gi", (copy.bytes * 2).div_ceil(GIB)),
        _ => String::new(),
    };

    let [name, namespace] = [&name, namespace].map(shell_quote);
    Some(format!("minictl volume import {name} -n {namespace} --from {}{option}", place(copy)))
}

fn remove_command(copy: &VolumeDirectory) -> Option<String> {
    let for_orphan = || format!("minictl volume remove-orphan {}", place(copy));
    copy.kept_as.is_empty().then(|| command_for_deleted("discard", copy).unwrap_or_else(for_orphan))
}

/// The commands that import and delete the orphans among `copies`. `claims` are all PVCs.
pub fn advice(copies: &[VolumeDirectory], claims: &[PersistentVolumeClaim]) -> String {
    let orphans = copies.iter().filter(|copy| copy.kept_as.is_empty());
    let imports: Vec<String> = orphans.filter_map(|copy| import_command(copy, claims)).collect();
    let undos = undo_commands(copies);
    let removals: Vec<String> = copies.iter().filter_map(remove_command).collect();
    let has_imports = !imports.is_empty();

    let mut advice = String::new();
    for (title, commands) in [
        ("To bring back a deleted volume", undos),
        ("To copy the data into a PVC, stop its pods and run", imports),
        ("To delete it", removals),
    ] {
        if !commands.is_empty() {
            advice += &format!("\n{title}:\n  {}\n", commands.join("\n  "));
        }
    }
    if has_imports {
        advice += "\nIf the PVC does not exist yet, add the --size and --class of its manifest to the import.\n";
    }
    advice
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OrphanReport<'a> {
    items: Vec<Item<'a>>,
    /// The reason for each node that was not searched.
    unchecked_nodes: BTreeMap<&'a String, &'a String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Item<'a> {
    node: &'a str,
    path: &'a str,
    r#type: &'static str,
    namespace: Option<&'a str>,
    name: Option<&'a str>,
    uid: &'a str,
    used_bytes: u64,
    /// False if the copy may use more than `used_bytes`.
    measurement_complete: bool,
    changed_at: Option<Time>,
    in_use: bool,
    kept_as: Option<&'a str>,
    /// For a deleted volume, the hours that its node still keeps it.
    remaining_hours: Option<u32>,
    undo_command: Option<String>,
    import_command: Option<String>,
    remove_command: Option<String>,
}

pub fn json<'a>(found: &'a VolumeDirectoryList, claims: &[PersistentVolumeClaim]) -> OrphanReport<'a> {
    let items = found.directories.iter().map(|copy| item(copy, claims)).collect();
    OrphanReport { items, unchecked_nodes: found.unchecked_nodes.iter().collect() }
}

fn item<'a>(copy: &'a VolumeDirectory, claims: &[PersistentVolumeClaim]) -> Item<'a> {
    let non_empty = |text: &'a String| Some(text.as_str()).filter(|text| !text.is_empty());
    Item {
        node: &copy.node,
        path: &copy.path,
        r#type: form(copy),
        namespace: non_empty(&copy.namespace),
        name: non_empty(&copy.name),
        uid: &copy.uid,
        used_bytes: copy.bytes,
        measurement_complete: copy.is_measured,
        changed_at: modified(copy),
        in_use: copy.is_used,
        kept_as: non_empty(&copy.kept_as),
        remaining_hours: remaining_hours(copy),
        undo_command: command_for_deleted("undo", copy),
        import_command: import_command(copy, claims),
        remove_command: remove_command(copy),
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::deleted_volumes::DeletedVolume;

    use super::*;

    #[test]
    fn the_volumes_that_went_together_get_one_undo() {
        let volumes = [
            ("db", "a", 0, 100),
            ("db", "b", 0, 130),
            ("db", "b", 7, 130),
            ("files", "c", 0, 135),
            ("files", "c", 7, 999),
            ("logs", "d", 0, 9),
        ];
        let volumes = volumes.map(|(name, uid, epoch, seconds)| {
            let mut claim = PersistentVolumeClaim::default();
            claim.meta_mut().name = name.into();
            claim
                .change_data(|data| (data.restored_by, data.undo_epochs) = ("restore".into(), vec![7]))
                .expect("no record yet");
            let deleted = DeletedVolume::new(&claim, "", Time::from_unix(seconds, 0)).to_json().into();
            VolumeDirectory {
                namespace: "n".into(),
                name: name.into(),
                uid: uid.into(),
                epoch,
                deleted,
                ..Default::default()
            }
        });

        let expected = ["files@c db@b", "db@a", "logs@d", "files@7.c db@7.b"]
            .map(|names| format!("minictl volume undo {names} -n n"));
        assert_eq!(
            undo_commands(&volumes).iter().map(|command| command.replace('\'', "")).collect::<Vec<_>>(),
            expected
        );
    }
}
