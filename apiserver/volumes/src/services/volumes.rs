//! Measures PVCs, and discards their leftover copies (the `spares` in the data record).

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, stream};
use minipod_apiserver_storage::keys;
use minipod_proto::{
    Kind, Resource,
    v1::{DiscardCopiesRequest, DiscardedCopies, MeasureClaimsRequest, MeasuredClaims, measured_claims},
    volume_data::{DataRecord, Role},
    volume_work::{CopyName, InspectedClaim},
};
use tonic::{Request, Response, Status};

use super::VolumesApi;
use crate::{decide::content::readable_claims_of, host_paths, jobs::node_task::NodeTask};

/// A node's time budget for measuring all its PVCs in one request. Clients wait 15 s.
const MEASURE_MS: u64 = 4_000;
/// Timeout for that node's response.
const NODE_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum number of nodes that measure concurrently.
const CONCURRENT_NODES: usize = 32;

impl VolumesApi {
    pub(super) async fn measure(
        &self,
        request: Request<MeasureClaimsRequest>,
    ) -> Result<Response<MeasuredClaims>, Status> {
        let MeasureClaimsRequest { namespace, claim: name } = request.into_inner();
        let mut by_node = BTreeMap::<String, Vec<CopyName>>::new();
        for claim in readable_claims_of(self.0.cache(), &namespace) {
            if let Some(node) = claim.node().filter(|_| name.is_empty() || claim.name() == name) {
                by_node.entry(node.to_owned()).or_default().push(claim.copy_name());
            }
        }

        let responses = stream::iter(by_node).map(|(node, copies)| self.measure_on(node, copies));
        Ok(Response::new(MeasuredClaims { claims: responses.buffer_unordered(CONCURRENT_NODES).concat().await }))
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
        let inspection = host_paths::inspect(&self.0, &claim, claim.record().host_paths.clone()?, measure_ms);

        Some(tokio::time::timeout(NODE_TIMEOUT, inspection).await.ok().and_then(Result::ok).unwrap_or_default())
    }

    pub(super) async fn discard(
        &self,
        request: Request<DiscardCopiesRequest>,
    ) -> Result<Response<DiscardedCopies>, Status> {
        let DiscardCopiesRequest { namespace, claim: name } = request.into_inner();
        let key = keys::object_key(Kind::PersistentVolumeClaim, &namespace, &name)?;
        self.0.registry().catch_up().await?;
        self.0.registry().get_by_key(Kind::PersistentVolumeClaim, &key).await?;
        let claim = self.0.claim(&namespace, &name)?;
        if claim.is_lost() {
            return Err(Status::failed_precondition(format!("PVC {name} is Lost, so these copies may be its last")));
        }

        let mut discarded = claim.record().spares.clone();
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
