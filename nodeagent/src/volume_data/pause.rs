//! Freezes the pods that can write to a set of PersistentVolumeClaims, so that these can be copied at one instant.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use minipod_proto::Resource;
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::host_paths::HostPaths;
use minipod_proto::v1::{Pod, PodSpec, Volume};
use minipod_proto::volume_work::PAUSE_EXCEEDED;
use minipod_volume_binding::writers::{Storage, overlap, written_by};
use tonic::Status;

use super::channel::failed;
use super::copies::ClaimCopies;
use crate::freezer::{Freezer, PauseError};
use crate::manifest::Uid;
use crate::volumes::is_read_only;

/// The parameters of a freeze.
pub(super) struct ClaimPause<'a> {
    pub claim_copies: &'a ClaimCopies,
    pub freezer: &'a Freezer,
    /// The pods of each namespace that use its paths are frozen too, even if they do not refer to the PVC.
    pub host_paths: &'a [(&'a str, &'a HostPaths)],
    pub limit: Duration,
    /// Appended to the error message if the time limit is exceeded.
    pub advice: &'a str,
}

impl ClaimPause<'_> {
    /// Runs `work` while no process of any pod can change these directories. `work` is passed its deadline.
    pub fn run<T>(&self, dirs: &[&Path], work: impl FnOnce(Instant) -> Result<T, Status>) -> Result<T, Status> {
        let timed = |deadline| match work(deadline) {
            Err(_) if Instant::now() >= deadline => Err(self.error_status(PauseError::Exceeded)),
            result => result,
        };

        let before = self.writers(dirs);
        let result = if before.is_empty() {
            timed(Instant::now() + self.limit)?
        } else {
            self.freezer.pause(&before, self.limit, timed).map_err(|error| self.error_status(error))??
        };

        if self.writers(dirs).iter().any(|uid| !before.contains(uid)) {
            return Err(self.error_status(PauseError::Broken));
        }
        Ok(result)
    }

    fn writers(&self, dirs: &[&Path]) -> Vec<String> {
        let mut uids: Vec<String> = dirs.iter().flat_map(|dir| self.claim_copies.users(dir)).collect();
        if !self.host_paths.is_empty() {
            let running = self
                .claim_copies
                .pods
                .all()
                .into_iter()
                .filter(|(_, state)| state.runs.values().any(|run| run.running));
            uids.extend(
                running.filter(|(uid, state)| self.uses_host_paths(uid, &state.pod)).map(|(uid, _)| uid.0.to_string()),
            );
        }

        uids.sort();
        uids.dedup();
        uids.retain(|uid| {
            let state = Uid::parse(uid).and_then(|uid| self.claim_copies.pods.get(&uid));
            state.is_none_or(|state| !state.is_known || may_write(state.pod.spec()))
        });
        uids
    }

    fn uses_host_paths(&self, uid: &Uid, pod: &Pod) -> bool {
        let own = self.host_paths.iter().filter(|(namespace, _)| *namespace == pod.namespace());
        let entries: Vec<String> =
            own.flat_map(|(_, paths)| paths.entries.iter().map(|entry| paths.path_of(entry))).collect();
        let identity = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));

        written_by(pod).any(|(volume, storage)| match storage {
            Storage::HostPath(path) => entries.iter().any(|entry| overlap(path, entry)),
            // A `local` volume is a bind mount of its directory.
            Storage::Claim(_) if !entries.is_empty() => identity(&self.claim_copies.paths.pod(uid).volume(volume))
                .is_some_and(|mounted| entries.iter().any(|entry| identity(Path::new(entry)) == Some(mounted))),
            Storage::Claim(_) => false,
        })
    }

    fn error_status(&self, error: PauseError) -> Status {
        match error {
            PauseError::Exceeded => {
                let message = format!("{PAUSE_EXCEEDED} {} s {}", self.limit.as_secs(), self.advice);
                ErrorReason::PauseExceeded.attach(Status::failed_precondition(message))
            }
            PauseError::Broken | PauseError::Busy => Status::unavailable(error.to_string()),
            PauseError::Watchdog(_) | PauseError::Freeze(_) => failed(error),
        }
    }
}

/// Whether a pod can write to any of its claims or host paths. A claim may stand for the latter.
fn may_write(spec: &PodSpec) -> bool {
    let has_data = |volume: &&Volume| {
        volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some() || volume.host_path.is_some()
    };
    let mounts = spec.all_containers().flat_map(|container| &container.volume_mounts);
    let written: Vec<&str> = mounts.filter(|mount| !mount.read_only).map(|mount| mount.name.as_str()).collect();

    // Containers that were added to the pod have mounts of their own.
    let has_guests = !spec.helpers.is_empty() || !spec.ephemeral_containers.is_empty();
    let mut volumes = spec.volumes.iter().filter(has_data).filter(|volume| !is_read_only(volume));
    has_guests || volumes.any(|volume| written.contains(&volume.name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_that_only_reads_is_not_frozen() {
        let claim = r#"{"name": "claim", "persistentVolumeClaim": {"claimName": "a"}}"#;
        let others = r#"{"name": "path", "hostPath": {"path": "/srv"}}, {"name": "cache", "emptyDir": {}}"#;

        for (mounts, expected) in [
            (r#"{"name": "claim"}"#, true),
            (r#"{"name": "path"}"#, true),
            (r#"{"name": "claim", "readOnly": true}, {"name": "cache"}"#, false),
            (r#"{"name": "claim", "readOnly": true}, {"name": "claim"}"#, true),
        ] {
            let spec = format!(r#"{{"volumes": [{claim}, {others}], "containers": [{{"volumeMounts": [{mounts}]}}]}}"#);
            assert_eq!(may_write(&serde_json::from_str(&spec).expect("a spec")), expected, "{mounts}");
        }
    }
}
