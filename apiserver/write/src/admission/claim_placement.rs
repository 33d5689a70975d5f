//! Acts on the annotations that say where a PersistentVolumeClaim's (PVC's) data is: its initial node, and the host
//! paths that it stands for. No I/O.

use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    Resource, claims,
    host_paths::{ANNOTATION, HostPaths, INITIAL_NODE},
    problem::Problem,
    v1::PersistentVolumeClaim as Claim,
};

/// Binds a client's new PVC to its initial node, and records its host paths. Returns the paths, which the client must
/// be allowed to mount.
///
/// # Errors
/// When an annotation is invalid, or does not suit the PVC.
pub fn admit_new(claim: &mut Claim, has_node: impl Fn(&str) -> bool) -> Result<Option<HostPaths>, ApiError> {
    let paths =
        claim.meta().annotations.get(ANNOTATION).map(|json| HostPaths::parse(json)).transpose().map_err(invalid)?;
    if paths.is_some() && (!claim.is_directory() || claim.data()?.standby_policy().is_some()) {
        let wanted = format!("a class of node directories without a standby copy, such as {}", claims::CLASS);
        return Err(invalid(Problem::found(
            "spec.storageClassName",
            claim.class(),
            format!("{wanted}, beside {ANNOTATION}"),
        )));
    }

    // A restore chooses the node, because the PVC may come from another cluster.
    if claim.is_directory() && !claim.data()?.awaits_restore {
        match claim.initial_node().map(str::to_owned) {
            Some(node) if has_node(&node) => claim.bind(&node),
            Some(node) => return Err(invalid(Problem::found(field(INITIAL_NODE), node, "the name of a node"))),
            None if paths.is_some() => {
                return Err(invalid(Problem::missing(field(INITIAL_NODE), "name the node with the paths")));
            }
            None => {}
        }
    }

    if paths.is_some() {
        claim.change_data(|data| data.host_paths.clone_from(&paths))?;
    }
    Ok(paths)
}

/// Records the host paths of a client's update. Returns them if they have changed.
///
/// # Errors
/// When the annotation is invalid, or is new on a PVC that has data of its own.
pub fn admit_change(old: &Claim, new: &mut Claim) -> Result<Option<HostPaths>, ApiError> {
    let sent = new.meta().annotations.get(ANNOTATION).cloned();
    let stored = match old.host_paths() {
        // An unreadable record must not block the write that repairs it.
        Err(_) if sent.is_none() || sent.as_ref() == old.meta().annotations.get(ANNOTATION) => {
            keep(old, new);
            return Ok(None);
        }
        stored => stored?,
    };
    let Some(stored) = stored else {
        let is_new = sent.is_some() && sent.as_ref() != old.meta().annotations.get(ANNOTATION);
        let rule = "only a new PVC can stand for host paths, because backups would leave out this one's own data";
        return if is_new { Err(invalid(Problem::forbidden(field(ANNOTATION), rule))) } else { Ok(None) };
    };

    let Some(sent) = sent else {
        keep(old, new);
        return Ok(None);
    };
    let paths = HostPaths::parse(&sent).map_err(invalid)?;
    if paths == stored {
        return Ok(None);
    }

    new.change_data(|data| data.host_paths = Some(paths.clone()))?;
    Ok(Some(paths))
}

/// Preserves the host paths, whatever the write says.
pub fn keep(old: &Claim, new: &mut Claim) {
    if !matches!(old.host_paths(), Ok(None))
        && let Some(stored) = old.meta().annotations.get(ANNOTATION)
    {
        new.meta_mut().annotations.insert(ANNOTATION.to_owned(), stored.clone());
    }
}

fn invalid(problem: Problem) -> ApiError {
    ApiError::invalid([problem])
}

fn field(annotation: &str) -> String {
    format!("metadata.annotations[{annotation}]")
}

#[cfg(test)]
mod tests {
    use minipod_proto::claims::Directory;

    use super::*;

    const DATA: &str = r#"{"root":"/srv","entries":["data"]}"#;
    const MORE: &str = r#"{"root":"/srv","entries":["data","config"]}"#;

    fn claim(annotations: &[(&str, &str)]) -> Claim {
        let mut claim = Claim::default();
        let pairs = annotations.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        claim.meta_mut().annotations.extend(pairs);
        claim
    }

    fn admitted(mut claim: Claim) -> Result<Claim, Problem> {
        admit_new(&mut claim, |node| node == "a").map(|_| claim).map_err(|error| match error {
            ApiError::Invalid(mut problems) => problems.list.remove(0),
            other => panic!("{other}"),
        })
    }

    #[test]
    fn a_new_claim_is_bound_to_an_existing_initial_node() {
        let bound = admitted(claim(&[(INITIAL_NODE, "a")])).expect("admitted");
        assert_eq!((bound.node(), bound.directory(), bound.host_paths()), (Some("a"), Directory::NotMade, Ok(None)));

        for annotations in [&[(INITIAL_NODE, "gone")][..], &[(ANNOTATION, DATA)]] {
            assert_eq!(admitted(claim(annotations)).expect_err("no node").path, field(INITIAL_NODE));
        }
    }

    #[test]
    fn a_claim_that_awaits_its_restore_gets_no_node() {
        let mut waiting = claim(&[(INITIAL_NODE, "gone"), (ANNOTATION, DATA)]);
        waiting.change_data(|data| data.awaits_restore = true).expect("no record yet");

        let waiting = admitted(waiting).expect("admitted");
        assert!(waiting.node().is_none() && waiting.host_paths().expect("readable").is_some());
    }

    #[test]
    fn only_a_plain_directory_can_stand_for_host_paths() {
        let mut foreign = claim(&[(INITIAL_NODE, "a"), (ANNOTATION, DATA)]);
        foreign.spec.get_or_insert_default().storage_class_name = "nas".into();

        assert_eq!(admitted(foreign).expect_err("another class").path, "spec.storageClassName");
    }

    #[test]
    fn only_a_change_of_the_paths_needs_the_permission_again() {
        let stored = admitted(claim(&[(INITIAL_NODE, "a"), (ANNOTATION, DATA)])).expect("admitted");

        for (sent, kept, is_checked) in [(Some(DATA), DATA, false), (None, DATA, false), (Some(MORE), MORE, true)] {
            let mut new = stored.clone();
            new.meta_mut().annotations.remove(ANNOTATION);
            new.meta_mut().annotations.extend(sent.map(|json| (ANNOTATION.to_owned(), json.to_owned())));

            assert_eq!(admit_change(&stored, &mut new).expect("admitted").is_some(), is_checked, "{sent:?}");
            assert_eq!(new.host_paths().expect("readable").map(|paths| paths.to_annotation()).as_deref(), Some(kept));
            assert_eq!(new.meta().annotations[ANNOTATION], kept);
        }
    }

    #[test]
    fn an_annotation_from_an_earlier_release_has_no_effect() {
        let stored = claim(&[(ANNOTATION, DATA)]);
        let mut same = stored.clone();
        assert_eq!(admit_change(&stored, &mut same).expect("admitted"), None);
        assert_eq!(same.host_paths(), Ok(None));

        assert!(admit_change(&stored, &mut claim(&[(ANNOTATION, MORE)])).is_err());
        assert!(admit_change(&claim(&[]), &mut claim(&[(ANNOTATION, DATA)])).is_err());
    }
}
