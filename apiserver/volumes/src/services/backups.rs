//! The `ClaimData` gRPC service: measures PVCs, lists, reads and deletes backups, and discards
//! leftover volume copies (the `spares` in a PVC's replication state, `claim.data()`). Every API server serves it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use minipod_api_types::ClusterView;
use minipod_apiserver_auth::{Caller, permissions::Permission};
use minipod_apiserver_storage::keys;
use minipod_backup::Manifest;
use minipod_component_base::grpc_service;
use minipod_identity::User;
use minipod_proto::{
    Kind, Resource,
    volume_data::{DataRecord, Role},
    volume_work::{CopyName, InspectedClaim},
    data_kinds::{BackupPlan, OBJECTS_FILE, Phase},
    v1::{
        BackupList, BackupName, BackupObject, BackupPassword, DiscardCopiesRequest, DiscardedCopies,
        MeasureClaimsRequest, MeasuredClaims, volume_data_server, measured_claims,
    },
};
use tonic::{Request, Response, Status};

use crate::{
    Cluster, backup::SavedObject, cluster::blocking, cluster_destination::ClusterDestination,
    decide::plan::CLUSTER_PREFIX, destination::DestinationClient, host_paths, node_task::NodeTask, protect,
};

/// A node's time budget for measuring all its PVCs in one request. Clients wait 15 s.
const MEASURE_MS: u64 = 4_000;
/// Timeout for that node's response.
const NODE_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for recording that a user has a backup password.
const NOTE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of nodes that measure concurrently.
const CONCURRENT_NODES: usize = 32;

/// Validates the namespace, because it is used in file paths.
fn check_namespace(request: &BackupName) -> Result<(), Status> {
    if !request.namespace.is_empty() {
        keys::object_key(Kind::Namespace, "", &request.namespace)?;
    }
    Ok(())
}

/// The `ClaimData`, `BackupCare` (backup maintenance), `Recoverability`, `ImageRecovery` and `HostPathLocator` gRPC
/// services.
pub struct ClaimDataApi(pub Arc<Cluster>);

impl ClaimDataApi {
    pub(crate) async fn open(&self, request: &BackupName) -> Result<DestinationClient, Status> {
        check_namespace(request)?;
        Ok(DestinationClient::open(&self.0, &request.destination).await?)
    }

    /// Fails while an older API server is running a backup. Such a server takes no repository lock, and records the
    /// backup's name only in the plan's status message.
    pub(crate) async fn writable_destination(&self, request: &BackupName) -> Result<ClusterDestination, Status> {
        self.0.registry().catch_up().await?;
        let mut plans = ClusterView::list(self.0.cache(), Kind::BackupPlan, &request.namespace);
        plans.extend(ClusterView::list(self.0.cache(), Kind::ClusterBackupPlan, ""));
        let mut plans = plans.iter().filter_map(|object| BackupPlan::read(object));
        if plans.any(|plan| plan.status.phase == Phase::Copying && plan.status.unfinished.is_empty()) {
            return Err(Status::failed_precondition("an earlier release is making a backup: try again after its end"));
        }
        Ok(ClusterDestination::new(&self.0, &request.destination))
    }

    async fn find(
        &self,
        destination: &DestinationClient,
        request: &BackupName,
        user: &User,
    ) -> Result<Manifest, Status> {
        let backups = self.0.visible_backups(destination, user, &request.namespace).await?;
        let found = backups.into_iter().rfind(|backup| backup.name == request.name);
        let BackupName { destination, name, .. } = request;
        found.ok_or_else(|| Status::not_found(format!("backup {name:?} not found in destination {destination}")))
    }

    async fn measure_on(&self, node: String, copies: Vec<CopyName>) -> Vec<measured_claims::Claim> {
        let each_ms = (MEASURE_MS / copies.len() as u64).max(1);
        let found =
            tokio::time::timeout(NODE_TIMEOUT, NodeTask::inspect(&self.0.tunnels, &node, &copies, each_ms)).await;
        let Ok(Ok(found)) = found else { return Vec::new() };

        let mut measured = Vec::new();
        for (copy, found) in copies.into_iter().zip(found.claims).filter(|(_, found)| found.exists) {
            let InspectedClaim { bytes, files, is_complete, .. } =
                self.measure_host_paths(&copy, each_ms).await.unwrap_or(found);
            measured.push(measured_claims::Claim {
                namespace: copy.namespace,
                name: copy.name,
                bytes,
                files,
                is_complete,
            });
        }
        measured
    }

    /// `None` for an ordinary PVC. Paths that cannot be measured have an incomplete result.
    async fn measure_host_paths(&self, copy: &CopyName, measure_ms: u64) -> Option<InspectedClaim> {
        let claim = self.0.claim(&copy.namespace, &copy.name).ok()?;
        let inspection = host_paths::inspect(&self.0, &claim, claim.host_paths()?, measure_ms);

        Some(tokio::time::timeout(NODE_TIMEOUT, inspection).await.ok().and_then(Result::ok).unwrap_or_default())
    }
}

type ReadBackupStream = stream::Iter<std::vec::IntoIter<Result<BackupObject, Status>>>;

grpc_service! {
    impl volume_data_server::ClaimData for ClaimDataApi {
        type ReadBackupStream;
        fn measure(MeasureClaimsRequest) -> MeasuredClaims;
        fn list_backups(BackupName) -> BackupList;
        fn read_backup(BackupName) -> ReadBackupStream;
        fn delete_backup(BackupName) -> BackupList;
        fn password(BackupName) -> BackupPassword;
        fn discard(DiscardCopiesRequest) -> DiscardedCopies;
    }
}

impl ClaimDataApi {
    async fn measure(&self, request: Request<MeasureClaimsRequest>) -> Result<Response<MeasuredClaims>, Status> {
        let MeasureClaimsRequest { namespace, claim: name } = request.into_inner();
        let mut by_node = BTreeMap::<String, Vec<CopyName>>::new();
        let stored = ClusterView::list(self.0.cache(), Kind::PersistentVolumeClaim, &namespace);
        for claim in stored.iter().filter_map(|object| object.as_claim()) {
            if let Some(node) = claim.node().filter(|_| name.is_empty() || claim.name() == name) {
                by_node.entry(node.to_owned()).or_default().push(CopyName::of(claim));
            }
        }

        let responses = stream::iter(by_node).map(|(node, copies)| self.measure_on(node, copies));
        Ok(Response::new(MeasuredClaims { claims: responses.buffer_unordered(CONCURRENT_NODES).concat().await }))
    }

    async fn list_backups(&self, request: Request<BackupName>) -> Result<Response<BackupList>, Status> {
        let user = Caller::of(&request).user;
        let request = request.into_inner();
        check_namespace(&request)?;
        let destination = ClusterDestination::new(&self.0, &request.destination);

        let since_ms = self.0.visible_since_ms(&user, &request.namespace);
        let mut backups = protect::summaries(&destination, &request.namespace).await?;
        backups.retain(|backup| backup.time_ms >= since_ms);
        Ok(Response::new(BackupList { backups }))
    }

    async fn read_backup(&self, request: Request<BackupName>) -> Result<Response<ReadBackupStream>, Status> {
        let user = Caller::of(&request).user;
        let request = request.into_inner();
        if request.namespace.is_empty() {
            return Err(Status::invalid_argument("namespace: missing: the cluster's objects are in its datastore"));
        }

        let destination = self.open(&request).await?;
        let name = self.find(&destination, &request, &user).await?.name;
        let mut lines = Vec::new();
        if let Some(repository) = destination.repository(&request.namespace).await? {
            lines = blocking(move || repository.read_file(&name, OBJECTS_FILE, &mut lines).map(|()| lines)).await?;
        }

        let objects = serde_json::Deserializer::from_slice(&lines).into_iter::<SavedObject>().map(|saved| {
            let saved = saved.map_err(|error| Status::data_loss(format!("{OBJECTS_FILE} of the backup: {error}")))?;
            Ok(match self.0.chain.access.check(&user, &[saved.permission(&request.namespace)]) {
                Ok(()) => BackupObject { json: saved.object.to_string(), withheld: String::new() },
                Err(_) => BackupObject { json: String::new(), withheld: saved.resource },
            })
        });
        Ok(Response::new(stream::iter(objects.collect::<Vec<_>>())))
    }

    async fn delete_backup(&self, request: Request<BackupName>) -> Result<Response<BackupList>, Status> {
        let user = Caller::of(&request).user;
        let request = request.into_inner();
        let destination = self.open(&request).await?;
        if !request.namespace.is_empty() && request.name.starts_with(CLUSTER_PREFIX) {
            // A namespace's part outlives its cluster backup while it contains the last copies of a PVC.
            let of_cluster = Permission::new("delete", Kind::BackupPlan.group(), "backups");
            let is_allowed = self.0.chain.access.check(&user, &[of_cluster]).is_ok();
            if !is_allowed || destination.backups("").await?.iter().any(|whole| whole.name == request.name) {
                return Err(Status::failed_precondition(
                    "this is a part of the cluster's backup: delete it with --cluster",
                ));
            }
        }

        let found = self.find(&destination, &request, &user).await?;
        drop(destination);
        protect::delete(&self.writable_destination(&request).await?, &request.namespace, &found).await?;
        Ok(Response::new(BackupList { backups: vec![protect::summary(found)] }))
    }

    async fn password(&self, request: Request<BackupName>) -> Result<Response<BackupPassword>, Status> {
        let request = request.into_inner();
        keys::object_key(Kind::BackupDestination, "", &request.destination)?;
        let password =
            match DestinationClient::stored_password(&self.0, &request.destination, &request.namespace).await? {
                Some(password) => password,
                None => self.open(&request).await?.password(&request.namespace).await?,
            };

        // A datastore that accepts no writes must not withhold the password.
        let note = DestinationClient::note_password_export(&self.0, &request.destination, &request.namespace);
        let _ = tokio::time::timeout(NOTE_TIMEOUT, note).await;

        Ok(Response::new(BackupPassword { password: password.0 }))
    }

    async fn discard(&self, request: Request<DiscardCopiesRequest>) -> Result<Response<DiscardedCopies>, Status> {
        let DiscardCopiesRequest { namespace, claim: name } = request.into_inner();
        let key = keys::object_key(Kind::PersistentVolumeClaim, &namespace, &name)?;
        self.0.registry().catch_up().await?;
        self.0.registry().get_by_key(Kind::PersistentVolumeClaim, &key).await?;
        let claim = self.0.claim(&namespace, &name)?;
        if claim.is_lost() {
            return Err(Status::failed_precondition(format!("claim {name} is Lost, so these copies may be its last")));
        }

        let mut discarded = claim.data().spares;
        discarded.retain(|spare| matches!(spare.role, Role::Replaced | Role::SetAside | Role::Partial));
        let now = self.0.registry().now();
        let expire = |data: &mut DataRecord| {
            for spare in &mut data.spares {
                if discarded.iter().any(|other| other.is_same_copy(spare)) {
                    spare.keep_for(0, now);
                    // Otherwise the node would keep it as a deleted volume.
                    spare.by_restore = spare.by_restore.map(|_| false);
                }
            }
        };
        if !discarded.is_empty() {
            self.0.change_records(std::slice::from_ref(&claim), expire).await?;
        }

        let nodes: std::collections::BTreeSet<String> = discarded.into_iter().map(|spare| spare.node).collect();
        Ok(Response::new(DiscardedCopies { nodes: nodes.into_iter().collect() }))
    }
}
