//! Lists the copies of volume data on a node, each with its owner. `decide::ownership` has the rules.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::{NodeCall, Tunnels};
use minipod_apiserver_write::registry::Registry;
use minipod_proto::{
    Kind, Resource,
    v1::{RemoveVolumeDirectoryRequest, SurveyVolumesRequest, VolumeDirectory},
};
use minipod_volume_binding::volume::Volume;

use crate::decide::ownership::{Ownership, POSSIBLY_ONLY_COPY, PathUser, is_current, may_have_lost_link, ownership};

/// Timeout for a node's response. It measures for at most 15 s.
const NODE_TIMEOUT: Duration = Duration::from_secs(25);

/// Asks a node for the volume data on its disk.
#[derive(Clone, Copy)]
pub struct NodeSurvey<'a> {
    /// Knows the owners.
    pub registry: &'a Registry,
    /// Reaches the node.
    pub tunnels: &'a Tunnels,
    /// The node's name.
    pub node: &'a str,
}

impl NodeSurvey<'_> {
    /// The copies that are not the current directory of a PVC, each with its purpose, if any.
    ///
    /// # Errors
    /// When the node does not respond, or the datastore cannot be read.
    pub async fn other_copies(self, measures: bool) -> Result<Vec<VolumeDirectory>, ApiError> {
        let found = self.list(Vec::new()).await?;
        if found.is_empty() {
            return Ok(found);
        }

        self.registry.catch_up().await?;
        let mut copies = self.with_owners(found);
        if copies.is_empty() {
            return Ok(copies);
        }

        // A copy that its PVC's deletion has just removed looks like an orphan, but is missing from a second listing.
        let paths = if measures { copies.iter().map(|copy| copy.path.clone()).collect() } else { Vec::new() };
        let mut again = self.list(paths).await?;
        copies.retain_mut(|copy| {
            let Some(index) = again.iter().position(|other| other.path == copy.path) else { return false };
            let VolumeDirectory { bytes, is_measured, modified_seconds, is_used, .. } = again.swap_remove(index);
            *copy = VolumeDirectory { bytes, is_measured, modified_seconds, is_used, ..std::mem::take(copy) };
            true
        });

        Ok(copies)
    }

    fn with_owners(self, found: Vec<VolumeDirectory>) -> Vec<VolumeDirectory> {
        let cache = &self.registry.cache;

        // Most nodes have only current directories, and need no search among all PVCs.
        let local = cache.claims_on(self.node);
        let local: HashMap<_, _> = local.iter().map(|entry| (&*entry.summary.uid, entry)).collect();
        let (current, mut found): (Vec<_>, Vec<_>) = found.into_iter().partition(|copy| {
            local.get(&*copy.uid).and_then(|entry| entry.object.as_claim()).is_some_and(|claim| is_current(copy, claim))
        });
        if found.is_empty() {
            return found;
        }

        let uids: HashSet<&str> = found.iter().map(|copy| &*copy.uid).collect();
        let claims = cache.all_where(Kind::PersistentVolumeClaim, |entry| uids.contains(&*entry.summary.uid));
        let claims: HashMap<_, _> = claims.iter().map(|entry| (&*entry.summary.uid, entry)).collect();
        let path_users = path_users(cache, self.node);

        found.retain_mut(|copy| {
            let claim = claims.get(&*copy.uid).and_then(|entry| entry.object.as_claim());
            if let Some(claim) = claim {
                claim.namespace().clone_into(&mut copy.namespace);
                claim.name().clone_into(&mut copy.name);
            }

            let is_unlinked = claim.is_some_and(|claim| may_have_lost_link(copy, claim, &current));
            match ownership(copy, claim, &path_users) {
                Ownership::Current => return false,
                Ownership::Kept(purpose) => copy.kept_as = purpose,
                Ownership::Orphan if is_unlinked => POSSIBLY_ONLY_COPY.clone_into(&mut copy.kept_as),
                Ownership::Orphan => {}
            }
            true
        });
        found
    }

    pub(crate) async fn list(self, measured_paths: Vec<String>) -> Result<Vec<VolumeDirectory>, ApiError> {
        let mut copies = self.call(SurveyVolumesRequest { measured_paths }).await?.directories;

        // A node speaks only for itself.
        for copy in &mut copies {
            self.node.clone_into(&mut copy.node);
            copy.kept_as.clear();
        }
        Ok(copies)
    }

    pub(crate) async fn remove(self, path: &str) -> Result<(), ApiError> {
        let request = RemoveVolumeDirectoryRequest {
            node: self.node.to_owned(),
            path: path.to_owned(),
            namespace: String::new(),
        };
        self.call(request).await
    }

    async fn call<C: NodeCall>(self, request: C) -> Result<C::Response, ApiError> {
        self.tunnels.call(self.node, request, NODE_TIMEOUT).await.map_err(|status| ApiError::Relayed(Box::new(status)))
    }
}

/// The PersistentVolumes and pods that refer to a path on this node.
fn path_users(cache: &Cache, node: &str) -> Vec<PathUser> {
    let labels = cache.get(Kind::Node, node).map(|entry| entry.object.meta().labels.clone()).unwrap_or_default();
    let mut users = Vec::new();

    for entry in cache.all(Kind::PersistentVolume) {
        let Some(volume) = entry.object.as_document().and_then(Volume::read) else { continue };
        if volume.allows_node(node, &labels) {
            let local = volume.spec.local.map(|source| source.path);
            let path = local.or(volume.spec.host_path.map(|source| source.path));
            users.extend(path.map(|path| PathUser { object: format!("persistentvolume/{}", entry.key), path }));
        }
    }

    for entry in cache.pods_of(node) {
        let volumes = entry.object.as_pod().into_iter().flat_map(|pod| &pod.spec().volumes);
        for source in volumes.filter_map(|volume| volume.host_path.as_ref()) {
            users.push(PathUser { object: format!("pod {}", entry.key), path: source.path.clone() });
        }
    }

    users
}
