//! Executes a ReplicaSet's plan to take over a pod [in place](minipod_proto::in_place).

use minipod_apiserver_storage::error::{ApiError, ignore_not_found};
use minipod_apiserver_write::{
    chain::RevisionOutcome,
    registry::delete::DeleteOptions,
    request::{Operation, WriteRequest},
};
use minipod_decisions::in_place::PodRevision;
use minipod_proto::{Kind, Resource};

use super::{Controllers, wake_checks::dry_run};

impl Controllers {
    /// Deletes a pod that cannot change, so that the ReplicaSet creates a new one. It does so only if admission accepts
    /// that new pod.
    pub(super) async fn revise_pod(&self, revision: &PodRevision) -> Result<(), ApiError> {
        let target = &revision.target;
        let mut wanted = revision.wanted.clone();
        target.key.rsplit('/').next().unwrap_or_default().clone_into(&mut wanted.meta_mut().name);

        let unavailable = || ApiError::Unavailable(format!("admission cannot check pod {} now", target.key));
        let admitted = Box::pin(dry_run(&self.chain, wanted)).await.ok_or_else(unavailable)??;
        let RevisionOutcome::NeedsNewPod(why) = self.chain.revise_pod(revision, &admitted).await? else {
            return Ok(());
        };

        let request = WriteRequest::by_controller(Operation::Delete, Kind::Pod);
        let options = DeleteOptions { uid: target.uid.clone(), ..DeleteOptions::default() };
        ignore_not_found(self.chain.delete(&request, &target.key, &options).await.map(drop))?;

        let owner = admitted.meta().controller().map(|owner| format!("{}/{}", admitted.namespace(), owner.name));
        if let Some(set) = owner.and_then(|key| self.cache().get(Kind::ReplicaSet, &key)) {
            let message = format!("deleted pod {}: {why}", admitted.name());
            self.chain.recorder.of_controlled(Kind::ReplicaSet, set.object.meta(), ("Warning", "NeedsNewPod", message));
        }
        Ok(())
    }
}
