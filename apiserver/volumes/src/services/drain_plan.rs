//! Tells `minictl drain` to which nodes its PVCs should move.

use minipod_proto::v1::{DrainPlan, PlanDrainRequest};
use tonic::{Request, Response, Status};

use super::VolumesApi;
use crate::decide::drain;

impl VolumesApi {
    pub(super) async fn plan_drain(&self, request: Request<PlanDrainRequest>) -> Result<Response<DrainPlan>, Status> {
        self.0.registry().catch_up().await?;

        let cache = self.0.cache();
        let ledger_of = |node: &str| Some(cache.ledgers(std::iter::once(node)).pop()??.0);
        Ok(Response::new(drain::plan(cache, &ledger_of, request.get_ref())))
    }
}
