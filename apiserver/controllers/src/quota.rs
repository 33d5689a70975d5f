//! Counts the usage of a ResourceQuota anew. This releases the amounts of creations that have failed.

use minipod_api_types::ResourceQuota;
use minipod_decisions::quota::counted;
pub(crate) use minipod_decisions::quota::{is_counted, refusal_of_successor};

use crate::{ControllerPlan, PlanContext, workload::ReconciledObject};

/// Pause between two counts.
const RECOUNT_S: i64 = 10;

pub(crate) fn plan(quota: &ReconciledObject<ResourceQuota>, context: &PlanContext, plan: &mut ControllerPlan) {
    quota.set_status(counted(quota.spec(), &quota.spec_json()["hard"], quota.meta(), context.view), plan);
    plan.wake_at(context.now.plus_seconds(RECOUNT_S));
}
