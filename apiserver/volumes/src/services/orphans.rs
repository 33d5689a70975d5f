//! The `VolumeDirectories` gRPC service, which lists and deletes *orphans*: volume data on the nodes that nothing owns.
//! Every API server serves it. `decide::ownership` has the rules.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use minipod_apiserver_auth::Caller;
use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::{
    Kind, Resource, features,
    v1::{
        ListVolumeDirectoriesRequest, RecoverVolumeRequest, RemoveVolumeDirectoryRequest, SurveyVolumesRequest,
        VolumeDirectory, VolumeDirectoryList, open_stream::Request as NodeRequest, tunnel_frame::Frame,
        volume_directories_server, volume_directory::Form,
    },
};
use minipod_volume_binding::volume::Volume;
use tonic::{Request, Response, Status};

use crate::{
    decide::{
        deleted::Viewer,
        ownership::{Ownership, POSSIBLY_ONLY_COPY, PathUser, is_current, may_have_lost_link, ownership},
    },
    service::ClaimDataApi,
};

/// Timeout for a node's response. It measures for at most 15 s.
const NODE_TIMEOUT: Duration = Duration::from_secs(25);
/// How many nodes are asked at once. Each request costs a TLS connection.
const CONCURRENT_NODES: usize = 32;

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
    /// The copies that are not the current directory of a PersistentVolumeClaim (PVC), each with its purpose, if any.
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
        let listed = self.ask(NodeRequest::SurveyVolumes(SurveyVolumesRequest { measured_paths })).await?;
        let mut copies = listed.ok_or_else(|| ApiError::Unavailable(format!("node {} has sent no list", self.node)))?;

        // A node speaks only for itself.
        for copy in &mut copies {
            self.node.clone_into(&mut copy.node);
            copy.kept_as.clear();
        }
        Ok(copies)
    }

    async fn remove(self, path: &str) -> Result<(), ApiError> {
        let request = RemoveVolumeDirectoryRequest {
            node: self.node.to_owned(),
            path: path.to_owned(),
            namespace: String::new(),
        };
        self.ask(NodeRequest::RemoveVolumeDirectory(request)).await.map(drop)
    }

    async fn ask(self, request: NodeRequest) -> Result<Option<Vec<VolumeDirectory>>, ApiError> {
        let tunnel = self.tunnels.open(self.node, request, "").await?;
        let response = tunnel.last_response(|frame| match frame {
            Frame::VolumeDirectories(list) => Some(list.directories),
            _ => None,
        });

        let late = |_| ApiError::Unavailable(format!("node {} has not listed its volumes in time", self.node));
        let response = tokio::time::timeout(NODE_TIMEOUT, response).await.map_err(late)?;
        response.map_err(|status| ApiError::Relayed(Box::new(status)))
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

/// An image's name has only the PVC's uid. The PVC's directory on another node may have the rest.
fn complete_names(copies: &mut [VolumeDirectory]) {
    let named = copies.iter().filter(|copy| !copy.name.is_empty());
    let names: HashMap<_, _> =
        named.map(|copy| (copy.uid.clone(), (copy.namespace.clone(), copy.name.clone()))).collect();

    for copy in copies.iter_mut().filter(|copy| copy.name.is_empty()) {
        (copy.namespace, copy.name) = names.get(&copy.uid).cloned().unwrap_or_default();
    }
}

grpc_service! {
    impl volume_directories_server::VolumeDirectories for ClaimDataApi {
        fn list(ListVolumeDirectoriesRequest) -> VolumeDirectoryList;
        fn remove(RemoveVolumeDirectoryRequest) -> VolumeDirectory;
        fn recover(RecoverVolumeRequest) -> VolumeDirectory;
    }
}

impl ClaimDataApi {
    pub(crate) fn survey_of<'a>(&'a self, node: &'a str) -> Result<NodeSurvey<'a>, ApiError> {
        keys::object_key(Kind::Node, "", node)?;
        let entry = self.0.cache().get(Kind::Node, node);
        let entry = entry.ok_or_else(|| ApiError::Precondition(format!("there is no node {node}")))?;
        if !entry.object.as_node().is_some_and(|node| node.declares(features::VOLUME_SURVEY)) {
            return Err(ApiError::Precondition(format!("the agent of node {node} is too old: upgrade minipod there")));
        }

        Ok(NodeSurvey { registry: self.0.registry(), tunnels: &self.0.tunnels, node })
    }

    /// With a `viewer`, only the deleted volumes that it sees.
    async fn measured_copies(&self, node: &str, viewer: Option<&Viewer>) -> Result<Vec<VolumeDirectory>, ApiError> {
        let survey = self.survey_of(node)?;
        let Some(viewer) = viewer else { return survey.other_copies(true).await };

        let mut copies = survey.list(Vec::new()).await?;
        copies.retain(|copy| viewer.sees(copy));
        if !copies.is_empty() {
            copies = survey.list(copies.into_iter().map(|copy| copy.path).collect()).await?;
            copies.retain(|copy| viewer.sees(copy));
        }
        Ok(copies)
    }

    async fn list(
        &self,
        request: Request<ListVolumeDirectoriesRequest>,
    ) -> Result<Response<VolumeDirectoryList>, Status> {
        let caller = Caller::of(&request);
        let ListVolumeDirectoriesRequest { node: wanted, namespace } = request.into_inner();
        self.0.registry().catch_up().await?;
        let viewer = (!namespace.is_empty()).then(|| self.viewer(&caller, "list", &namespace));
        let viewer = viewer.as_ref();
        let nodes = if wanted.is_empty() {
            self.0.cache().all(Kind::Node).iter().map(|entry| entry.key.clone()).collect()
        } else {
            vec![wanted]
        };

        let mut list = VolumeDirectoryList::default();
        let ask = |node: String| async move { (self.measured_copies(&node, viewer).await, node) };
        let mut responses = stream::iter(nodes).map(ask).buffer_unordered(CONCURRENT_NODES);
        while let Some((response, node)) = responses.next().await {
            match response {
                Ok(copies) => list.directories.extend(copies),
                Err(error) => drop(list.unchecked_nodes.insert(node, Status::from(error).message().to_owned())),
            }
        }

        complete_names(&mut list.directories);
        list.directories.sort_by(|a, b| (&a.node, &a.path).cmp(&(&b.node, &b.path)));
        Ok(Response::new(list))
    }

    async fn remove(
        &self,
        request: Request<RemoveVolumeDirectoryRequest>,
    ) -> Result<Response<VolumeDirectory>, Status> {
        let caller = Caller::of(&request);
        let user = &caller.user;
        let RemoveVolumeDirectoryRequest { node, path, namespace } = request.into_inner();
        let survey = self.survey_of(&node)?;
        if !namespace.is_empty() {
            self.0.registry().catch_up().await?;
            self.find_deleted(&self.viewer(&caller, "delete", &namespace), &node, &path).await?;
        }

        let before = survey.other_copies(false).await?;
        let Some(copy) = before.iter().find(|copy| copy.path == path) else {
            let message = format!("node {node} has no orphan at {path}: `minictl volume orphans` lists them");
            return Err(Status::failed_precondition(message));
        };
        if !copy.kept_as.is_empty() {
            return Err(Status::failed_precondition(format!("{path} is kept on purpose: {}", copy.kept_as)));
        }

        survey.remove(&path).await?;
        if let Some(entry) = self.0.cache().get(Kind::Node, &node) {
            let message = format!("{} has deleted {path}, which no claim owned", user.name);
            self.0.chain.recorder.of_node(entry.object.meta(), ("Normal", "OrphanRemoved", message));
        }

        // The directory may have been the last link into an image. A deleted volume takes its image along.
        if !copy.deleted.is_empty() {
            return Ok(Response::new(copy.clone()));
        }
        for image in survey.other_copies(false).await? {
            let is_unlinked = image.form() == Form::Image && before.iter().all(|known| known.path != image.path);
            if is_unlinked && image.uid == copy.uid && image.kept_as.is_empty() {
                survey.remove(&image.path).await?;
            }
        }

        Ok(Response::new(copy.clone()))
    }
}
