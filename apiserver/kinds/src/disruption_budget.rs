//! The strategy of PodDisruptionBudgets. Only the server writes their status.

use minipod_proto::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};

use crate::{WriteContext, strategy::Strategy};

pub struct BudgetStrategy;

impl Strategy for BudgetStrategy {
    type Resource = PodDisruptionBudget;

    fn prepare_create(&self, budget: &mut PodDisruptionBudget, _: &WriteContext) {
        budget.status = Some(PodDisruptionBudgetStatus::default());
    }

    fn prepare_update(&self, old: &PodDisruptionBudget, new: &mut PodDisruptionBudget, _: &WriteContext) {
        new.status.clone_from(&old.status);
    }
}
