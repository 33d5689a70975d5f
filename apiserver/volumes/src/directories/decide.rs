//! Computes the next state of a bound PVC, whose data is a directory on one node, from what is known about that node.
//! No I/O.
//!
//! An *epoch* is the generation number of that directory. Each move, restore or promotion of a standby replica
//! increments it. *Spares* are additional copies that the PVC keeps track of but does not use.

use minipod_proto::{
    Resource,
    annotation_record::RecordError,
    claims::Directory,
    v1::{ContainerStatus, PersistentVolumeClaim, Pod},
    volume_data::{Role, Spare, split_copy_id},
};

/// Limits that keep a bad response from a node from exhausting a PVC's epochs or bloating its record.
const MAX_EPOCH: u64 = 1 << 32;
const MAX_SPARES: usize = 32;

/// The result of a search for a PVC's directory on its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectoryFinding<'a> {
    /// The Node object does not exist.
    NodeGone,
    /// The node is unreachable, or has no agent.
    CannotTell,
    /// The node has the directory at this path.
    Present(&'a str),
    /// The node does not have the directory.
    Missing,
}

/// The state of the bound pods that use a PVC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClaimUsers {
    /// There is no such pod.
    None,
    /// None of the pods has started a container yet.
    Waiting,
    /// A pod has started a container, which it does only when all of its volumes exist.
    Started,
}

impl ClaimUsers {
    /// The value for one pod. The value for several pods is the maximum of theirs.
    pub fn of(pod: &Pod) -> ClaimUsers {
        let has_run = |container: &ContainerStatus| {
            container.restart_count > 0
                || container.state.as_ref().is_some_and(|state| state.running.is_some())
                || !container.container_id.is_empty()
        };
        let status = pod.status();
        let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses);
        if containers.any(has_run) { ClaimUsers::Started } else { ClaimUsers::Waiting }
    }
}

/// The PVC in its next state, which may be unchanged. The caller must read `users` before querying the node, because a
/// pod may create the directory and start right after the response.
pub fn next_state(
    claim: &PersistentVolumeClaim,
    finding: DirectoryFinding<'_>,
    users: ClaimUsers,
) -> PersistentVolumeClaim {
    let had_directory = match claim.directory() {
        Directory::Made | Directory::At(_) => true,
        Directory::NotMade => users == ClaimUsers::Started,
        // A PVC gets its node only when a pod is bound. If that pod no longer exists, it most likely ran.
        Directory::Unknown => users != ClaimUsers::Waiting,
    };

    let mut next = claim.clone();
    match finding {
        DirectoryFinding::Present(path) => next.mark_found(path),
        // The node may have created the directory without reporting it.
        DirectoryFinding::NodeGone => next.mark_lost(),
        DirectoryFinding::Missing if had_directory => next.mark_lost(),
        DirectoryFinding::CannotTell if had_directory => next.mark_made(),
        DirectoryFinding::Missing | DirectoryFinding::CannotTell => {}
    }

    next
}

/// Records a node's directory in the PVC if it stems from an operation that a restored datastore knows nothing about.
/// An operation in progress never matches, because it increments `last_epoch` before the directory is created.
///
/// The entry includes the path right away, so the node does not rename the directory. After another datastore restore
/// it must be found again, or may be the PVC's primary directory.
pub fn with_newer_copy(
    claim: &PersistentVolumeClaim,
    node: &str,
    id: &str,
    path: &str,
) -> Result<Option<PersistentVolumeClaim>, RecordError> {
    let (uid, epoch) = split_copy_id(id);
    let data = claim.data()?;

    // Recording an even newer copy has already raised `last_epoch`.
    let is_covered = data.spares.iter().any(|it| it.role == Role::SetAside && it.epoch >= epoch);
    let is_newer = epoch > data.epoch && (epoch > data.last_epoch || is_covered);
    let is_known = data.spares.iter().any(|it| it.node == node && it.epoch == epoch);
    let fits = epoch <= MAX_EPOCH && data.spares.len() < MAX_SPARES;

    // Deleting the PVC would delete the copy too.
    if uid != claim.uid() || !is_newer || is_known || !fits || claim.meta().deletion_timestamp.is_some() {
        return Ok(None);
    }

    let mut next = claim.clone();
    next.change_data(|data| {
        data.last_epoch = data.last_epoch.max(epoch);
        data.add_spare(Spare { node: node.into(), epoch, role: Role::SetAside, path: path.into(), ..Spare::default() });
    })?;
    Ok(Some(next))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: &str = "/claims/n_c_uid";

    #[test]
    fn only_a_copy_from_a_forgotten_change_is_set_aside() {
        let mut moved = PersistentVolumeClaim::default();
        moved.meta_mut().uid = "uid".into();
        moved.change_data(|data| (data.epoch, data.last_epoch) = (1, 2)).expect("readable");
        let warned = with_newer_copy(&moved, "c", "5.uid", PATH).expect("readable").expect("newer");
        let mut deleted = moved.clone();
        deleted.meta_mut().deletion_timestamp = Some(minipod_proto::v1::Time::default());

        for (case, claim, id, last_epoch) in [
            ("an older copy", &warned, "uid", None),
            ("the present copy", &warned, "1.uid", None),
            ("a running or failed attempt", &moved, "2.uid", None),
            ("a forgotten change", &moved, "3.uid", Some(3)),
            ("the earlier of two such changes", &warned, "4.uid", Some(5)),
            ("another claim", &moved, "3.other", None),
            ("a deleted claim", &deleted, "3.uid", None),
            ("the last of all epochs", &moved, "18446744073709551615.uid", None),
        ] {
            let next = with_newer_copy(claim, "b", id, PATH).expect("readable");
            assert_eq!(next.as_ref().map(|it| it.data().expect("readable").last_epoch), last_epoch, "{case}");
            let Some(next) = next else { continue };
            let spare = next.data().expect("readable").spares.pop().expect("an entry");
            assert_eq!((&*spare.node, spare.role, spare.until, &*spare.path), ("b", Role::SetAside, None, PATH));
            assert_eq!(next.copy_id(), claim.copy_id(), "{case}");
            assert_eq!(with_newer_copy(&next, "b", id, PATH).expect("readable"), None, "a second write: {case}");
        }
    }

    #[test]
    fn a_claim_is_lost_only_if_it_may_have_had_data() {
        use Directory::{At, Made, NotMade, Unknown};
        use DirectoryFinding::{CannotTell, Missing, NodeGone, Present};
        let mut old = PersistentVolumeClaim::default();
        old.meta_mut().uid = "uid".into();
        let mut new = old.clone();
        old.place(Some("a"));
        new.bind("a");

        let used = next_state(&new, Present(PATH), ClaimUsers::None);
        let lost = next_state(&used, NodeGone, ClaimUsers::None);
        for (claim, finding, users, directory, is_lost) in [
            (&new, Missing, ClaimUsers::None, NotMade, false),
            (&new, Missing, ClaimUsers::Waiting, NotMade, false),
            (&new, Missing, ClaimUsers::Started, Made, true),
            (&new, CannotTell, ClaimUsers::Waiting, NotMade, false),
            (&new, CannotTell, ClaimUsers::Started, Made, false),
            (&new, NodeGone, ClaimUsers::Waiting, Made, true),
            (&new, Present(PATH), ClaimUsers::Waiting, At(PATH), false),
            (&old, Missing, ClaimUsers::Waiting, Unknown, false),
            (&old, Missing, ClaimUsers::None, Made, true),
            (&old, Missing, ClaimUsers::Started, Made, true),
            (&old, CannotTell, ClaimUsers::None, Made, false),
            (&old, Present(PATH), ClaimUsers::Started, At(PATH), false),
            (&used, Missing, ClaimUsers::Waiting, At(PATH), true),
            (&used, CannotTell, ClaimUsers::Started, At(PATH), false),
            (&lost, Missing, ClaimUsers::None, At(PATH), true),
            (&lost, CannotTell, ClaimUsers::Started, At(PATH), true),
            (&lost, Present("/moved/n_c_uid"), ClaimUsers::None, At("/moved/n_c_uid"), false),
        ] {
            let next = next_state(claim, finding, users);
            let case = format!("{:?} {finding:?} {users:?}", claim.directory());
            assert_eq!((next.directory(), next.is_lost(), next.node()), (directory, is_lost, Some("a")), "{case}");
            assert_eq!(next_state(&next, finding, users), next, "a second write: {case}");
        }
    }
}
