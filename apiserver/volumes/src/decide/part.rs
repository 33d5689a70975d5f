//! Decides which path a restore of one file or directory (a *part*) reads and writes.

use minipod_backup::ClaimCopy;
use minipod_proto::host_paths::{HostPaths, is_within};

use crate::job_error::{JobError, JobResult};

/// The path of `spec.path` below the root of the saved copy. `restorable` is what a whole restore would replace, if the
/// PVC stands for host paths.
pub fn entry_of(path: &str, saved: &ClaimCopy, restorable: Option<&HostPaths>) -> JobResult<String> {
    let refusal = |wanted: String| JobError::fail(format!("spec.path: found {path:?}, want {wanted}"));
    let root = &saved.host_root;

    let entry = if !path.starts_with('/') {
        path
    } else if root.is_empty() {
        return Err(refusal(format!("a path relative to the root of PVC {}, not one of a container", saved.name)));
    } else {
        let below = path.strip_prefix(root.trim_end_matches('/')).and_then(|rest| rest.strip_prefix('/'));
        below.ok_or_else(|| refusal(format!("a path below {root}")))?
    };

    match restorable {
        Some(paths) if !paths.entries.iter().any(|outer| is_within(entry, outer)) => {
            Err(refusal(format!("one of these, or a path inside one: {}", paths.entries.join(", "))))
        }
        _ => Ok(entry.to_owned()),
    }
}

/// Where the copy goes if the entry exists and stays.
pub fn beside(entry: &str, backup: &str) -> String {
    format!("{entry}.{backup}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_inside_what_the_pvc_stands_for() {
        for (root, entries, path, expected) in [
            ("", "", "photos/2024", Some("photos/2024")),
            ("", "", "/data/photos", None),
            ("/srv/shop", "db photos", "/srv/shop/photos/a.jpg", Some("photos/a.jpg")),
            ("/srv/shop", "db photos", "db", Some("db")),
            ("/srv/shop", "db photos", "/srv/shopping/db", None),
            ("/srv/shop", "db photos", "/srv/shop", None),
            ("/srv/shop", "db photos", "db2", None),
            ("/srv/shop", "data/db", "data", None),
            ("/", "srv/db", "/srv/db/base", Some("srv/db/base")),
        ] {
            let saved = ClaimCopy { host_root: root.to_owned(), ..ClaimCopy::default() };
            let paths = HostPaths { root: root.to_owned(), entries: entries.split(' ').map(str::to_owned).collect() };
            let restorable = if root.is_empty() { None } else { Some(&paths) };

            assert_eq!(entry_of(path, &saved, restorable).ok().as_deref(), expected, "{path}");
        }
    }
}
