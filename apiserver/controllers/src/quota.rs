//! The ResourceQuota controller: periodically recalculates usage. This releases quota that was charged for creations
//! that then failed.

use minipod_api_types::ResourceQuota;
use minipod_decisions::quota::counted;
pub(crate) use minipod_decisions::quota::{is_counted, refusal_of_successor};

use crate::{ControllerPlan, PlanContext, workload::ReconciledObject};

/// The interval between recalculations.
const RECOUNT_S: i64 = 10;

pub(crate) fn plan(quota: &ReconciledObject<ResourceQuota>, context: &PlanContext, plan: &mut ControllerPlan) {
    quota.set_status(counted(quota.spec(), &quota.spec_json()["hard"], quota.meta(), context.view), plan);
    plan.wake_at(context.now.plus_seconds(RECOUNT_S));
}
