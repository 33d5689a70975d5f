//! Remembers the names of the Secrets that a volume's pod uses, because a database is of little use without its
//! password. When the volume is deleted, its pods are already gone.

use std::path::{Path, PathBuf};

use minipod_component_base::lock;
use minipod_proto::references::{Reference, references};
use minipod_proto::v1::Pod;
use minipod_proto::volume_data::split_copy_id;

use super::{CHANGING, RECORDS, write_file};

fn path(claims: &Path, uid: &str) -> PathBuf {
    claims.join(RECORDS).join(format!("{uid}.secrets"))
}

pub(super) fn read(claims: &Path, uid: &str) -> Vec<String> {
    std::fs::read_to_string(path(claims, uid)).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Records the pod's Secrets for the claim with the directory `claim_dir`. Writes only if they have changed.
pub fn remember(claim_dir: &Path, pod: &Pod) {
    let names = secrets_of(pod);
    let id = claim_dir.file_name().and_then(|name| name.to_str()?.rsplit_once('_')).map(|(_, id)| id);
    let Some((claims, id)) = claim_dir.parent().zip(id).filter(|_| !names.is_empty()) else { return };

    let (uid, _) = split_copy_id(id);
    let known = read(claims, uid);
    // A Job that visits the volume does not displace the app's Secrets.
    let is_visitor = pod.spec().restart_policy != "Always" && !known.is_empty();
    if names == known || is_visitor {
        return;
    }

    let _guard = lock(&CHANGING);
    if let Err(error) = write_file(&path(claims, uid), names.join("\n").as_bytes()) {
        tracing::debug!(%error, "the Secrets of a volume's pod are not recorded");
    }
}

fn secrets_of(pod: &Pod) -> Vec<String> {
    let is_for_registry = |name: &str| pod.spec().image_pull_secrets.iter().any(|secret| secret.name == name);
    let names = references(pod).into_iter().filter_map(|reference| match reference {
        Reference::Secret(name) if !is_for_registry(&name) => Some(name),
        _ => None,
    });
    names.collect()
}
