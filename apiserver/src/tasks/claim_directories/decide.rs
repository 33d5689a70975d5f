//! Decides the next state of a bound claim from the facts about its node. No I/O.

use minipod_proto::{
    claims::Directory,
    v1::{ContainerStatus, PersistentVolumeClaim, Pod},
};

/// The result of a search for a claim's directory on its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding<'a> {
    /// The Node object does not exist.
    NodeGone,
    /// The node is silent, or its agent is too old to tell.
    CannotTell,
    /// The node has the directory at this path.
    Present(&'a str),
    /// The node does not have the directory.
    Missing,
}

/// The pods that are bound with a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Users {
    /// There is no such pod.
    None,
    /// None of the pods has started a container yet.
    Waiting,
    /// A pod has started a container, which it does only when all of its volumes exist.
    Started,
}

impl Users {
    /// The value for one pod. The value for several pods is the maximum of theirs.
    pub fn of(pod: &Pod) -> Users {
        let has_run = |container: &ContainerStatus| {
            container.restart_count > 0
                || container.state.as_ref().is_some_and(|state| state.running.is_some())
                || !container.container_id.is_empty()
        };
        let status = pod.status();
        let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses);
        if containers.any(has_run) { Users::Started } else { Users::Waiting }
    }
}

/// The claim in its next state, which may equal the present one. The caller must read `users` before it asks the
/// node, because a pod may make the directory and start right after the answer.
pub fn next_state(claim: &PersistentVolumeClaim, finding: Finding<'_>, users: Users) -> PersistentVolumeClaim {
    let had_directory = match claim.directory() {
        Directory::Made | Directory::At(_) => true,
        Directory::NotMade => users == Users::Started,
        // Only the binding of a pod gives a claim its node. If that pod is gone, it has most likely run.
        Directory::Unknown => users != Users::Waiting,
    };
    let mut next = claim.clone();
    match finding {
        Finding::Present(path) => next.mark_found(path),
        // The node may have made the directory without a report.
        Finding::NodeGone => next.mark_lost(),
        Finding::Missing if had_directory => next.mark_lost(),
        Finding::CannotTell if had_directory => next.mark_made(),
        Finding::Missing | Finding::CannotTell => {}
    }
    next
}

#[cfg(test)]
mod tests {
    use minipod_proto::Resource;

    use super::*;

    const PATH: &str = "/claims/n_c_uid";

    #[test]
    fn a_claim_is_lost_only_if_it_may_have_had_data() {
        use Directory::{At, Made, NotMade, Unknown};
        use Finding::{CannotTell, Missing, NodeGone, Present};
        let mut old = PersistentVolumeClaim::default();
        old.meta_mut().uid = "uid".into();
        let mut new = old.clone();
        old.place(Some("a"));
        new.bind("a");
        let used = next_state(&new, Present(PATH), Users::None);
        let lost = next_state(&used, NodeGone, Users::None);
        for (claim, finding, users, directory, is_lost) in [
            (&new, Missing, Users::None, NotMade, false),
            (&new, Missing, Users::Waiting, NotMade, false),
            (&new, Missing, Users::Started, Made, true),
            (&new, CannotTell, Users::Waiting, NotMade, false),
            (&new, CannotTell, Users::Started, Made, false),
            (&new, NodeGone, Users::Waiting, Made, true),
            (&new, Present(PATH), Users::Waiting, At(PATH), false),
            (&old, Missing, Users::Waiting, Unknown, false),
            (&old, Missing, Users::None, Made, true),
            (&old, Missing, Users::Started, Made, true),
            (&old, CannotTell, Users::None, Made, false),
            (&old, Present(PATH), Users::Started, At(PATH), false),
            (&used, Missing, Users::Waiting, At(PATH), true),
            (&used, CannotTell, Users::Started, At(PATH), false),
            (&lost, Missing, Users::None, At(PATH), true),
            (&lost, CannotTell, Users::Started, At(PATH), true),
            (&lost, Present("/moved/n_c_uid"), Users::None, At("/moved/n_c_uid"), false),
        ] {
            let next = next_state(claim, finding, users);
            let case = format!("{:?} {finding:?} {users:?}", claim.directory());
            assert_eq!((next.directory(), next.is_lost(), next.node()), (directory, is_lost, Some("a")), "{case}");
            assert_eq!(next_state(&next, finding, users), next, "a second write: {case}");
        }
    }
}
