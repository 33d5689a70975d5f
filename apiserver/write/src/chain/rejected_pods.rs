//! Rolls back an unverified Sidecar revision that has caused the rejection of a new pod. The pod is still rejected,
//! and the next one gets the last good revision.

use futures_util::future::BoxFuture;
use minipod_api_types::ClusterView;
use minipod_apiserver_kinds::{pod::as_new, set_status};
use minipod_decisions::{rollout_analysis::FailureCause, sidecar::first_pod};
use minipod_proto::{
    Kind, Resource,
    sidecars::Sidecar,
    v1::{Object, Pod, PodSidecar},
};

use super::WriteChain;
use crate::registry::UpdateDecision;

impl WriteChain {
    pub(super) fn blame_sidecars<'a>(&'a self, rejected: &'a Pod) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            for injected in &rejected.spec().helpers {
                self.blame_sidecar(rejected, injected).await;
            }
        })
    }

    async fn blame_sidecar(&self, rejected: &Pod, injected: &PodSidecar) -> Option<()> {
        let (kind, name) = injected.source.split_once('/')?;
        let kind = Kind::from_name(kind)?;
        let key = if kind.namespaced() { format!("{}/{name}", rejected.namespace()) } else { name.to_owned() };
        let sidecar = Sidecar::read(ClusterView::get(&*self.registry.cache, kind, &key)?.as_document()?)?;

        let trial = first_pod::trial(&sidecar, injected, &as_new(rejected))?;
        let cause = trial.failure(&self.try_template(&trial).await?);

        let decide = |stored: &Object| Ok(self.with_failure(stored, injected, &cause).unwrap_or(UpdateDecision::Keep));
        // If this write fails, the next rejected pod repeats it.
        self.registry.modify_without_admission(kind, &key, decide).await.ok().map(drop)
    }

    fn with_failure(&self, stored: &Object, injected: &PodSidecar, cause: &FailureCause) -> Option<UpdateDecision> {
        let mut document = stored.as_document()?.clone();
        let status = first_pod::failed_status(&Sidecar::read(&document)?, injected, cause, self.registry.now())?;
        set_status(&mut document, serde_json::json!(status));
        Some(UpdateDecision::put(document))
    }
}
