//! Recovers the node's pods when the agent starts. Each pod with a directory on this node gets a worker (the task that
//! runs it) again, before the agent has reached an API server. When the API server has sent its first snapshot, the
//! list of this node's pods, the agent removes everything that belongs to no pod.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use minipod_proto::v1::{ObjectMeta, Pod};

use super::host::PodHost;
use super::pods::{Desired, Pods};
use super::{mirrors, record};
use crate::clock::wall_ms;
use crate::manifest::Uid;
use crate::node::policies::GATEWAY_UID;
use crate::paths::Paths;
use crate::report::chain;
use crate::volumes::removal::remove_tree;
use crate::volumes::{claims, generated};

/// Starts a worker for every pod that has a directory below the agent's `--run-dir`. Returns the number of these pods.
pub fn adopt_pods(paths: &Paths, pods: &Pods) -> usize {
    // A deliberate bug that the chaos tests must find. Only a build with the feature `failpoints` has it.
    fail::fail_point!("bug:pods-forgotten", |_| 0);
    let found = uids_in(&paths.pods_run());
    let count = found.len();
    for uid in found {
        let (pod, is_deleted) = match record::load_spec(&paths.pod(&uid).run) {
            Some(pod) if Uid::of(&pod).as_ref() == Some(&uid) => (pod, false),
            // The agent died before it had saved the spec, or the file is damaged. So the worker removes this pod. If
            // the API server still has the pod, it sends the pod soon, and the pod starts from scratch.
            _ => (placeholder_pod(&uid), true),
        };
        pods.adopt(uid, Desired { is_from_server: false, is_deleted, ..Desired::from_server(Arc::new(pod)) });
    }

    count
}

/// The pods that have a run directory on this node. A pod whose saved spec is damaged has only a uid.
#[must_use]
pub fn saved_pods(paths: &Paths) -> Vec<Pod> {
    let saved = |uid: &Uid| record::load_spec(&paths.pod(uid).run).filter(|pod| Uid::of(pod).as_ref() == Some(uid));
    uids_in(&paths.pods_run()).iter().map(|uid| saved(uid).unwrap_or_else(|| placeholder_pod(uid))).collect()
}

/// Whether any pod has a worker or a data directory on this node. After a reboot the agent has no workers until the API
/// server sends the pods, but the data directories still exist.
#[must_use]
pub fn has_pods(paths: &Paths, pods: &Pods) -> bool {
    !pods.uids().is_empty() || !uids_in(&paths.pods_data()).is_empty()
}

/// Builds a pod of which only the uid is known. That is enough to remove it.
fn placeholder_pod(uid: &Uid) -> Pod {
    let meta = ObjectMeta { uid: uid.0.clone(), name: uid.0.clone(), ..ObjectMeta::default() };
    Pod { metadata: Some(meta), ..Pod::default() }
}

/// Removes the cgroups, data, logs and network of pods that do not exist any more. Call it after the first snapshot of
/// the API server, which says which pods the node should have. Blocks.
pub fn remove_strays(host: &PodHost, pods: &Pods) {
    let paths = &host.paths;
    for uid in uids_in(&paths.pods_data()) {
        // A reboot removes all cgroups, unless the node is a container: then they stay in the machine's hierarchy.
        if !pods.has(&uid)
            && let Err(error) = host.supervisors.remove_cgroups(&uid)
        {
            tracing::warn!(error = chain(&error), "the cgroups of a pod that is gone stay");
        }

        if !pods.has(&uid)
            && let Err(error) = generated::remove_all(&paths.pod(&uid))
        {
            tracing::warn!(error = chain(&error), "the generated files of a pod that is gone stay");
            // The data directory stays too, so that the next start tries again.
            continue;
        }

        if !pods.has(&uid)
            && let Err(error) = mirrors::remove(host, &uid)
        {
            tracing::warn!(error = chain(&error), "the volumes of a pod that is gone stay");
            continue;
        }
        remove_if_stray(pods, &uid, &paths.pod(&uid).data);
    }

    for (uid, dir) in pod_log_dirs(paths, |uid| !pods.has(uid)) {
        // The pod may have arrived meanwhile.
        if !pods.has(&uid) {
            host.retained_logs.keep(&dir, None, wall_ms().cast_signed());
            remove_if_stray(pods, &uid, &dir);
        }
    }

    host.kubelet_dirs.prune_log_links(None);
    host.devices.release_orphans(|uid| pods.has(uid));
    claims::sweep(paths);
    let live = || -> HashSet<String> { pods.uids().into_iter().map(|uid| uid.0).collect() };
    match host.security.reconcile_users(live) {
        Ok(freed) if freed.is_empty() => {}
        Ok(freed) => tracing::info!(?freed, "user ids of pods that are gone were freed"),
        Err(error) => tracing::warn!(error = chain(&error), "user ids of pods that are gone stay taken"),
    }

    let Some(network) = host.network.now() else { return };
    match network.reconcile(|| live().into_iter().chain([GATEWAY_UID.to_owned()]).collect()) {
        Ok(freed) if freed.is_empty() => {}
        Ok(freed) => tracing::info!(?freed, "network of pods that are gone was freed"),
        Err(error) => tracing::warn!(error = chain(&error), "the pod network could not be reconciled"),
    }
}

/// The log directories of pods, which are named `NAMESPACE_NAME_UID`. An administrator may have linked their parent to
/// a directory that also has the logs of other software. Only the directories of the pods that `is_wanted` selects are
/// read.
pub(crate) fn pod_log_dirs(paths: &Paths, is_wanted: impl Fn(&Uid) -> bool) -> Vec<(Uid, PathBuf)> {
    let entries = std::fs::read_dir(paths.logs()).into_iter().flatten().flatten();
    let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    dirs.filter_map(|dir| Some((uid_of_log_dir(dir.file_name().to_str()?)?, dir.path())))
        .filter(|(uid, dir)| is_wanted(uid) && has_only_container_logs(dir))
        .collect()
}

/// Whether all files have the form `CONTAINER/ATTEMPT.*`. A name such as `old_nginx_logs` proves nothing by itself.
fn has_only_container_logs(dir: &Path) -> bool {
    visible_entries(dir)
        .iter()
        .all(|container| container.is_dir() && visible_entries(container).iter().all(|file| is_file_of_attempt(file)))
}

fn is_file_of_attempt(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    name.split_once('.').is_some_and(|(attempt, _)| attempt.parse::<u32>().is_ok())
}

/// Omits hidden files, such as the agent's record of the pod.
fn visible_entries(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.')).map(|entry| entry.path()).collect()
}

fn uid_of_log_dir(name: &str) -> Option<Uid> {
    let (namespace_and_name, uid) = name.rsplit_once('_')?;
    if namespace_and_name.contains('_') { Uid::parse(uid) } else { None }
}

fn remove_if_stray(pods: &Pods, uid: &Uid, path: &Path) {
    if pods.has(uid) {
        return;
    }
    tracing::info!(path = %path.display(), "removing what a pod left that is gone");
    if let Err(error) = remove_tree(path) {
        tracing::warn!(error = chain(&error), "what a pod left stays");
    }
}

fn uids_in(dir: &Path) -> Vec<Uid> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| Uid::parse(entry.file_name().to_str()?)).collect()
}
