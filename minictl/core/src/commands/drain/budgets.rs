//! Compares a drain with the PodDisruptionBudgets before its first eviction. It relies on their status, and the API
//! server decides each eviction again.

use std::collections::BTreeSet;

use minipod_client::{ClientError, Query};
use minipod_proto::Resource;
use minipod_proto::disruption::Counted;
use minipod_proto::v1::{Pod, PodDisruptionBudget};
use minipod_volume_binding::budgets::BudgetConflict;

use crate::connection::Connection;
use crate::console::print_warning;

/// All budgets; none if the user may not list them.
pub async fn list(connection: &Connection) -> Result<Vec<PodDisruptionBudget>, ClientError> {
    match connection.client.list(&Query::all()).await {
        Err(ClientError::Denied { .. }) => Ok(Vec::new()),
        listed => Ok(listed?.items),
    }
}

/// The budgets that would not let these pods stop at once.
pub fn conflicts(budgets: &[PodDisruptionBudget], pods: &[&Pod]) -> Vec<BudgetConflict> {
    let conflict_of = |budget: &PodDisruptionBudget| {
        let status = budget.status.as_ref().filter(|status| status.observed_generation == budget.meta().generation)?;
        BudgetConflict::find(budget, Counted { expected: status.expected_pods, healthy: status.current_healthy }, pods)
    };

    budgets.iter().filter_map(conflict_of).collect()
}

/// Warns of the budgets that allow no eviction even while all their pods are healthy.
pub fn warn_of_waits(budgets: &[PodDisruptionBudget], pods: &[Pod]) {
    let blocking = pods.iter().flat_map(|pod| conflicts(budgets, &[pod])).filter(|conflict| conflict.is_permanent);

    for conflict in BTreeSet::from_iter(blocking.map(|conflict| conflict.to_string())) {
        print_warning!("{conflict}, so the drain waits until you add a replica or change that budget");
    }
}
