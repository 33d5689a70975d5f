//! The calls of the `Images` gRPC service that depend on what uses an image.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use futures_util::future::join_all;
use minipod_apiserver_auth::{AccessControl, Caller, permissions::Permission};
use minipod_apiserver_image_replicas::{MayList, current_usage};
use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::{
    cluster_images::{
        ImageCopies, exclusive_bytes, leftover_ids, unpacked_references, unused_tags, version_references,
    },
    consumers::ImageUsage,
};
use minipod_proto::{
    Kind, images,
    v1::{
        ImageListSummary, ImagePruneRequest, ImageRemoveRequest, ImageUsersRequest, ImageUsersResponse,
        RemoveUnusedTagsRequest, RemoveUnusedTagsResponse, image_list_summary::PerNode,
    },
};
use tonic::{Request, Response, Status};

use crate::service::{ImagesApi, UNPACK_TIMEOUT};

/// Which users of an image the response to a request may name.
pub(crate) fn visibility<T>(access: &Arc<AccessControl>, request: &Request<T>) -> MayList {
    let access = Arc::clone(access);
    let caller = Caller::of(request);
    Box::new(move |kind: Kind, namespace: &str| {
        let list =
            Permission { namespace: namespace.to_owned(), ..Permission::new("list", kind.group(), kind.plural()) };
        caller.is_master() || access.check(&caller.user, &[list]).is_ok()
    })
}

impl ImagesApi {
    pub(crate) async fn list_users(
        &self,
        request: Request<ImageUsersRequest>,
    ) -> Result<Response<ImageUsersResponse>, Status> {
        let may_list = visibility(&self.chain.access, &request);
        let usage = current_usage(&self.registry).await?;
        let mut response = ImageUsersResponse::default();

        // An image may have other names on each node.
        let mut by_digest = BTreeMap::<&String, BTreeSet<&String>>::new();
        for image in &request.get_ref().images {
            by_digest.entry(&image.digest).or_default().extend(unpacked_references(image));
        }
        for (digest, references) in by_digest {
            response.node_images.insert(digest.clone(), usage.users(references).visible(&may_list));
        }

        for image in self.replicas.images() {
            for version in &image.status.versions {
                let users = usage.users(version_references(&image, version)).visible(&may_list);
                response.cluster_images.insert(format!("{}@{}", image.spec.image, version.id), users);
            }
        }
        Ok(Response::new(response))
    }

    pub(crate) async fn remove_unused_tags(
        &self,
        request: Request<RemoveUnusedTagsRequest>,
    ) -> Result<Response<RemoveUnusedTagsResponse>, Status> {
        let is_dry_run = request.get_ref().dry_run;
        self.registry.catch_up().await?;
        // An image that is loaded during the scan is not among these.
        let images = self.replicas.images();
        let usage = current_usage(&self.registry).await?;

        let mut removed = Vec::new();
        for image in unused_tags(&images, &usage) {
            if is_dry_run || self.replicas.remove_unused(image).await? {
                removed.push(image.clone());
            }
        }

        let mut response = RemoveUnusedTagsResponse {
            tags: removed.iter().map(|image| image.spec.image.clone()).collect(),
            replica_bytes: exclusive_bytes(&removed, &images),
            warnings: Vec::new(),
        };
        if !is_dry_run {
            let listed = self.list_on(self.ready_nodes(&[]).unwrap_or_default()).await;
            let remaining = self.replicas.images();
            let mut removals = Vec::new();
            for node in &listed.nodes {
                removals.push(self.remove_leftovers(node, leftover_ids(&node.images, &removed, &remaining)));
            }
            response.warnings = join_all(removals).await.into_iter().flatten().collect();
        }
        Ok(Response::new(response))
    }

    /// Returns a warning if it fails. Even without `ids`, the request makes the node drop what failed loads have left.
    async fn remove_leftovers(&self, listed: &PerNode, ids: Vec<String>) -> Option<String> {
        let mut error = listed.error.clone();
        if error.is_empty() {
            let request = ImageRemoveRequest { images: ids, ..Default::default() };
            error = self.request_all(vec![listed.node.clone()], &request, UNPACK_TIMEOUT).await.nodes.pop()?.error;
        }
        (!error.is_empty()).then(|| format!("node {} may still have unpacked copies: {error}", listed.node))
    }

    pub(crate) async fn prune(
        &self,
        request: Request<ImagePruneRequest>,
    ) -> Result<Response<ImageListSummary>, Status> {
        let may_list = visibility(&self.chain.access, &request);
        let request = request.into_inner();
        let nodes = self.ready_nodes(&request.nodes)?;
        let node_request = ImagePruneRequest { nodes: Vec::new(), ..request };
        let mut summary = self.request_all(nodes, &node_request, UNPACK_TIMEOUT).await;

        if summary.nodes.iter().any(|node| !node.kept.is_empty()) {
            let usage = current_usage(&self.registry).await?;
            let mut known = HashMap::new();
            for kept in summary.nodes.iter_mut().flat_map(|node| &mut node.kept) {
                let references = Vec::from_iter(kept.image.iter().flat_map(unpacked_references).cloned());
                let users =
                    known.entry(references).or_insert_with_key(|keys| usage.mentioned_by(keys).visible(&may_list));
                kept.users = Some(users.clone());
            }
        }
        Ok(Response::new(summary))
    }

    pub(crate) async fn remove(
        &self,
        request: Request<ImageRemoveRequest>,
    ) -> Result<Response<ImageListSummary>, Status> {
        let may_list = visibility(&self.chain.access, &request);
        let request = request.into_inner();
        if request.images.is_empty() {
            return Err(ApiError::invalid_field("images", "empty; say which to remove").into());
        }

        let nodes = self.ready_nodes(&request.nodes)?;
        let ready = self.ready_nodes(&[]).unwrap_or_default();
        let all: BTreeSet<String> = nodes.iter().cloned().chain(ready).collect();
        let listed = self.list_on(Vec::from_iter(all)).await.nodes;
        let usage = current_usage(&self.registry).await?;
        if let Some(refusal) = self.last_copy_refusal(&request, &listed, &usage, &may_list) {
            let nodes = nodes.into_iter().map(|node| PerNode { node, ..refusal.clone() }).collect();
            return Ok(Response::new(ImageListSummary { nodes }));
        }

        // A node that has not listed its images may have a last copy, so it gets no request.
        let (responsive, failed): (Vec<&PerNode>, Vec<&PerNode>) = listed
            .iter()
            .filter(|node| request.nodes.is_empty() || request.nodes.contains(&node.node))
            .partition(|node| node.error.is_empty());
        let responsive = Vec::from_iter(responsive.into_iter().map(|node| node.node.clone()));
        let node_request = ImageRemoveRequest { nodes: Vec::new(), ..request.clone() };
        let mut summary = self.request_all(responsive, &node_request, UNPACK_TIMEOUT).await;
        summary.nodes.extend(failed.into_iter().cloned());
        name_users(&mut summary, &listed, &usage, &may_list);

        // A node refuses while one of its pods uses the image. That pod's replacement needs the cluster's copy.
        if request.nodes.is_empty() && summary.nodes.iter().all(|node| node.error.is_empty()) {
            self.replicas.remove(&request.images, &mut summary).await?;
        }
        Ok(Response::new(summary))
    }

    /// The result for each node if the removal would take the last copy of an image from a workload.
    fn last_copy_refusal(
        &self,
        request: &ImageRemoveRequest,
        listed: &[PerNode],
        usage: &ImageUsage,
        may_list: &MayList,
    ) -> Option<PerNode> {
        if request.force {
            return None;
        }

        let entries = self.registry.cache.all(Kind::Node);
        let nodes = Vec::from_iter(entries.iter().filter_map(|entry| entry.object.as_node()));
        let copies = ImageCopies { cluster: self.replicas.images(), unpacked: listed.to_vec(), nodes: &nodes };
        let (image, users) = copies.first_needed(&request.images, &request.nodes, usage)?;

        let error = format!("image {image:?} is in use by {}, and no copy would be left", users.visible(may_list));
        Some(PerNode { error, image_in_use: image.to_owned(), ..PerNode::default() })
    }
}

/// Names the workloads in the errors of the nodes that have refused a removal.
fn name_users(summary: &mut ImageListSummary, listed: &[PerNode], usage: &ImageUsage, may_list: &MayList) {
    let mut known = HashMap::new();
    for node in summary.nodes.iter_mut().filter(|node| !node.image_in_use.is_empty()) {
        let users = known.entry(images::key(&node.image_in_use)).or_insert_with_key(|key| {
            let references: BTreeSet<&String> = listed
                .iter()
                .flat_map(|node| &node.images)
                .filter(|image| unpacked_references(image).any(|own| images::key(own) == *key))
                .flat_map(unpacked_references)
                .collect();
            usage.mentioned_by(references).visible(may_list)
        });
        if !users.is_empty() {
            node.error = format!("{} (used by {users})", node.error);
        }
    }
}
