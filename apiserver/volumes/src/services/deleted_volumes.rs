//! Lists and recovers [deleted volumes](minipod_proto::deleted_volumes). `decide::deleted` has the rules.
//!
//! Recovering makes the volume a replaced copy of a PVC. An ordinary undo then switches to it,
//! so a failure at any step leaves the data in the trash or recorded in the PVC.

use minipod_apiserver_auth::{Caller, permissions::Permission};
use minipod_proto::{
    Kind, Resource,
    v1::{RecoverVolumeRequest, VolumeDirectory},
    volume_data::DataRecord,
    volume_work::Work,
};
use tonic::{Request, Response, Status};

use super::VolumesApi;
use crate::{
    RecordedClaim,
    decide::deleted::{self, Viewer},
    housekeeping::namespace_uid,
    job_error::{JobErrorKind, JobResult},
    jobs::node_task::{NodeTask, sealed_path},
};

impl VolumesApi {
    /// The caller of a request about `namespace`. The cache must be up to date.
    pub(super) fn viewer(&self, caller: &Caller, verb: &'static str, namespace: &str) -> Viewer {
        let on_all_nodes = Permission::new(verb, Kind::VolumeRestore.group(), "volumedirectories");

        Viewer {
            namespace: namespace.to_owned(),
            namespace_uid: namespace_uid(self.0.cache(), namespace),
            is_administrator: self.0.chain.access.check(&caller.user, &[on_all_nodes]).is_ok(),
        }
    }

    /// Others' volumes give the same error as missing ones.
    pub(super) async fn find_deleted(
        &self,
        viewer: &Viewer,
        node: &str,
        path: &str,
    ) -> Result<VolumeDirectory, Status> {
        let copies = self.survey_of(node)?.list(Vec::new()).await?;
        let found = copies.into_iter().find(|copy| copy.path == path && viewer.sees(copy));

        found.ok_or_else(|| {
            let namespace = &viewer.namespace;
            Status::failed_precondition(format!("node {node} has no deleted volume of namespace {namespace} at {path}"))
        })
    }

    pub(super) async fn recover(
        &self,
        request: Request<RecoverVolumeRequest>,
    ) -> Result<Response<VolumeDirectory>, Status> {
        let caller = Caller::of(&request);
        let RecoverVolumeRequest { node, path, namespace, claim: name } = request.into_inner();
        self.0.registry().catch_up().await?;

        let viewer = self.viewer(&caller, "delete", &namespace);
        let volume = self.find_deleted(&viewer, &node, &path).await?;
        let claim = self.0.claim(&namespace, &name)?;
        deleted::check_recovery(&claim, &volume)?;
        self.attach(&claim, &volume).await?;

        let message = format!("{} has recovered the deleted volume {node}:{path}", caller.user.name);
        self.0.normal(Kind::PersistentVolumeClaim, claim.meta(), "VolumeRecovered", message);
        Ok(Response::new(volume))
    }

    /// The PVC records the copy before the node renames it, so that it never is without an owner.
    async fn attach(&self, claim: &RecordedClaim, volume: &VolumeDirectory) -> JobResult<()> {
        let cluster = &self.0;
        let own = std::slice::from_ref(claim);
        let before = claim.record();
        let spare = deleted::as_replaced_copy(before, volume, cluster.registry().now());
        cluster.change_claims(own, &[], |_, claim| deleted::record_recovery(claim, volume, &spare)).await?;

        let work = Work::Recover { claim: claim.copy_name().at(spare.epoch), path: volume.path.clone() };
        match NodeTask::ask(&cluster.tunnels, &volume.node, &work).await {
            Ok(report) => {
                let path = sealed_path(report, &volume.node)?;
                let record_path = |data: &mut DataRecord| {
                    for recorded in data.spares.iter_mut().filter(|recorded| recorded.is_same_copy(&spare)) {
                        recorded.path.clone_from(&path);
                    }
                };
                cluster.change_records(own, record_path).await
            }
            // The node has refused. After any other error it may have renamed the directory.
            Err(error) if error.kind == JobErrorKind::Fail => {
                cluster.change_records(own, |data| deleted::forget_recovery(data, before, &spare)).await?;
                Err(error)
            }
            Err(error) => Err(error),
        }
    }
}
