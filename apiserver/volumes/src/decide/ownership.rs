//! Decides what owns a copy of volume data that a node has found on its disk. A copy without an owner is an *orphan*,
//! such as the directory of a PVC that a restored datastore does not have.

use std::path::Path;

use minipod_proto::{
    Resource,
    claims::{self, Directory},
    v1::{PersistentVolumeClaim as Claim, VolumeDirectory, volume_directory::Form},
    volume_data::{DataRecord, Role, Spare},
};

use super::group::is_ephemeral;

/// The purpose of a copy whose PVC has no known directory.
pub const POSSIBLY_ONLY_COPY: &str = "possibly the only copy of its PVC";
/// The purpose of every copy whose PVC has an unreadable record. Any of them may be the one that its pods use.
const RECORD_UNREADABLE: &str = "copy of a PVC whose record is unreadable";

/// What a copy is needed for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ownership {
    /// It is the directory that the PVC's pods get.
    Current,
    /// It is kept on purpose, as this text says.
    Kept(String),
    /// Nothing refers to it.
    Orphan,
}

/// An object that mounts a path of the node.
#[derive(Debug, Clone)]
pub struct PathUser {
    /// Its kind and name, such as `persistentvolume/pvc-UID`.
    pub object: String,
    /// The absolute path.
    pub path: String,
}

/// `claim` is the PVC with the copy's uid.
pub fn ownership(copy: &VolumeDirectory, claim: Option<&Claim>, path_users: &[PathUser]) -> Ownership {
    if claim.is_some_and(|claim| is_current(copy, claim)) {
        return Ownership::Current;
    }
    if let Some(purpose) = claim.filter(|_| copy.deleted.is_empty()).and_then(|claim| purpose_for(copy, claim)) {
        return Ownership::Kept(purpose.to_owned());
    }

    // An image is mounted beside its file.
    let root = copy.path.strip_suffix(".img").unwrap_or(&copy.path);
    let user = path_users.iter().find(|user| Path::new(&user.path).starts_with(root));
    user.map_or(Ownership::Orphan, |user| Ownership::Kept(format!("data of {}", user.object)))
}

/// Whether this is known to be the directory that the PVC's pods get.
pub fn is_current(copy: &VolumeDirectory, claim: &Claim) -> bool {
    copy.form() == Form::Directory
        && copy.uid == claim.uid()
        && claim.node() == Some(&copy.node)
        && claim.data().is_ok_and(|data| data.epoch == copy.epoch)
}

/// Whether this may be the image with the PVC's data, whose link has disappeared before the PVC is marked `Lost`.
/// `current` are the current directories on the node. The epoch says nothing, because a promoted image keeps its name.
pub fn may_have_lost_link(copy: &VolumeDirectory, claim: &Claim, current: &[VolumeDirectory]) -> bool {
    let has_directory = current.iter().any(|directory| directory.uid == claim.uid());

    copy.form() == Form::Image && claim.node() == Some(&copy.node) && !has_directory
}

fn purpose_for(copy: &VolumeDirectory, claim: &Claim) -> Option<&'static str> {
    let Ok(data) = claim.data() else { return Some(RECORD_UNREADABLE) };
    let has_standby_here = data.standby.as_ref().is_some_and(|standby| standby.node == copy.node);
    if copy.form() == Form::Image && has_standby_here && copy.epoch == data.epoch {
        return Some("standby copy");
    }

    if let Some(spare) = data.spares.iter().find(|spare| is_recorded_by(copy, spare)) {
        return Some(match spare.role {
            Role::Partial | Role::Unused => "copy of an unfinished move, restore or import",
            Role::Replaced => "replaced copy",
            Role::SetAside => "copy that was set aside",
            Role::Standby => "standby copy",
        });
    }

    if data.hold.is_some() {
        Some("copy of a PVC that is being changed")
    } else if claim.is_lost() || !matches!(claim.directory(), Directory::At(_)) {
        Some(POSSIBLY_ONLY_COPY)
    } else {
        None
    }
}

fn is_recorded_by(copy: &VolumeDirectory, spare: &Spare) -> bool {
    let is_same_copy = match copy.form() {
        Form::Partial => spare.role == Role::Partial,
        Form::Directory | Form::Former => {
            !matches!(spare.role, Role::Partial | Role::Standby) && spare.epoch == copy.epoch
        }
        Form::Image => spare.role != Role::Partial && spare.epoch == copy.epoch,
    };

    spare.node == copy.node && is_same_copy
}

/// The path to record in the PVC for `node`: that of an orphan which the PVC's owner may have expected to get.
/// `orphans` are all orphans on that node.
pub fn earlier_data<'a>(
    claim: &Claim,
    data: &DataRecord,
    node: &str,
    orphans: &'a [VolumeDirectory],
) -> Option<&'a str> {
    // An import, a restore or a move increments the epoch. After the first two, the PVC has the data that was wanted.
    let has_started_empty = data.epoch == 0 || data.orphans.contains_key(node);
    let is_being_filled = data.awaits_restore || !data.restored_by.is_empty();
    let keeps_data = claim.is_directory() && data.host_paths.is_none() && !is_ephemeral(claim);
    if !has_started_empty || is_being_filled || !keeps_data {
        return None;
    }

    // A directory's name has only the beginning of a long PVC name.
    let prefix = claims::directory_name(claim.namespace(), claim.name(), "");

    // An image or an incomplete copy has a name only if it is a leftover of this very PVC.
    let namesakes = orphans
        .iter()
        .filter(|copy| matches!(copy.form(), Form::Directory | Form::Former))
        .filter(|copy| claims::directory_name(&copy.namespace, &copy.name, "") == prefix);
    let newest = namesakes.max_by_key(|copy| (copy.form() == Form::Directory, copy.modified_seconds))?;

    Some(&newest.path)
}

#[cfg(test)]
mod tests {
    use minipod_proto::volume_data::{ANNOTATION, Standby};

    use super::*;

    fn claim(change: impl FnOnce(&mut DataRecord)) -> Claim {
        let mut claim = Claim::default();
        claim.meta_mut().namespace = "shop".into();
        claim.meta_mut().name = "db".into();
        claim.meta_mut().uid = "uid".into();
        claim.bind("a");
        claim.mark_found("/claims/shop_db_uid");
        claim.change_data(change).expect("readable");
        claim
    }

    fn copy(node: &str, form: Form, epoch: u64) -> VolumeDirectory {
        VolumeDirectory {
            node: node.into(),
            path: "/claims/copy".into(),
            form: form.into(),
            namespace: "shop".into(),
            name: "db".into(),
            uid: "uid".into(),
            epoch,
            ..VolumeDirectory::default()
        }
    }

    #[test]
    fn only_a_copy_that_nothing_refers_to_is_an_orphan() {
        let moved = claim(|data| {
            data.epoch = 2;
            data.standby = Some(Standby { node: "b".into(), ..Standby::default() });
            data.add_spare(Spare { node: "c".into(), epoch: 1, role: Role::Replaced, ..Spare::default() });
            data.add_spare(Spare { node: "d".into(), epoch: 2, role: Role::Partial, ..Spare::default() });
        });
        let mut lost = moved.clone();
        lost.mark_lost();
        let kept = |text: &str| Ownership::Kept(text.into());

        for (node, form, epoch, claim, expected) in [
            ("a", Form::Directory, 2, Some(&moved), Ownership::Current),
            ("a", Form::Directory, 2, None, Ownership::Orphan),
            ("a", Form::Directory, 0, Some(&moved), Ownership::Orphan),
            ("b", Form::Directory, 2, Some(&moved), Ownership::Orphan),
            ("b", Form::Directory, 2, Some(&lost), kept("possibly the only copy of its PVC")),
            ("b", Form::Image, 2, Some(&moved), kept("standby copy")),
            ("c", Form::Image, 2, Some(&moved), Ownership::Orphan),
            ("c", Form::Former, 1, Some(&moved), kept("replaced copy")),
            ("c", Form::Partial, 0, Some(&moved), Ownership::Orphan),
            ("d", Form::Partial, 0, Some(&moved), kept("copy of an unfinished move, restore or import")),
        ] {
            assert_eq!(ownership(&copy(node, form, epoch), claim, &[]), expected, "{node} {form:?} {epoch}");
        }

        for (path, expected) in [("/claims/copy/sub", kept("data of pv")), ("/claims/copy2", Ownership::Orphan)] {
            let users = [PathUser { object: "pv".into(), path: path.into() }];
            assert_eq!(ownership(&copy("a", Form::Directory, 0), None, &users), expected, "{path}");
        }
    }

    #[test]
    fn no_copy_of_a_claim_with_an_unreadable_record_is_an_orphan() {
        let mut moved = claim(|data| data.epoch = 2);
        moved.meta_mut().annotations.insert(ANNOTATION.into(), r#"{"epoch":"#.into());

        for (node, form, epoch) in
            [("a", Form::Directory, 2), ("a", Form::Directory, 0), ("b", Form::Image, 2), ("c", Form::Former, 1)]
        {
            let found = ownership(&copy(node, form, epoch), Some(&moved), &[]);
            assert_eq!(found, Ownership::Kept(RECORD_UNREADABLE.into()), "{node} {form:?} {epoch}");
        }
    }

    #[test]
    fn an_image_on_the_claims_node_is_kept_while_the_directory_is_missing() {
        let promoted = claim(|data| data.epoch = 1);
        let current = [copy("a", Form::Directory, 1)];

        assert!(may_have_lost_link(&copy("a", Form::Image, 0), &promoted, &[]));
        assert!(!may_have_lost_link(&copy("a", Form::Image, 0), &promoted, &current));
        assert!(!may_have_lost_link(&copy("b", Form::Image, 0), &promoted, &[]));
    }

    #[test]
    fn a_claim_points_to_earlier_data_until_it_is_filled() {
        let orphans = [copy("b", Form::Directory, 0)];
        let moved = claim(|data| {
            data.epoch = 1;
            data.orphans.insert("b".into(), "/claims/copy".into());
        });
        let mut other_name = claim(|_| {});
        other_name.meta_mut().name = "db2".into();

        for (case, claim, expected) in [
            ("new", claim(|_| {}), Some("/claims/copy")),
            ("moved since", moved, Some("/claims/copy")),
            ("another name", other_name, None),
            ("awaits an import", claim(|data| data.awaits_restore = true), None),
            ("imported", claim(|data| data.epoch = 1), None),
        ] {
            assert_eq!(earlier_data(&claim, &claim.data().expect("readable"), "b", &orphans), expected, "{case}");
        }

        let leftovers = [copy("b", Form::Image, 0), copy("b", Form::Partial, 0)];
        assert_eq!(earlier_data(&claim(|_| {}), &DataRecord::default(), "b", &leftovers), None);
    }
}
