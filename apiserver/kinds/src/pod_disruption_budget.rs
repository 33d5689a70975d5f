//! The write rules (strategy) for PodDisruptionBudgets. Evictions do not depend on the status, and the server corrects
//! its counts.

use minipod_kube_schema::RuleError;
use minipod_proto::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};

use crate::{
    Generation, KindProperties, Subresource, WriteContext,
    strategy::{Strategy, SubresourceWrite},
};

pub struct BudgetStrategy;

impl Strategy for BudgetStrategy {
    type Resource = PodDisruptionBudget;
    const PROPERTIES: KindProperties = KindProperties {
        generation: Generation::CountsSpec,
        subresources: &[Subresource::Status],
        put_needs_version: true,
        ..KindProperties::DEFAULT
    };

    fn prepare_create(&self, budget: &mut PodDisruptionBudget, _: &WriteContext) {
        budget.status = Some(PodDisruptionBudgetStatus::default());
    }

    fn prepare_update(&self, old: &PodDisruptionBudget, new: &mut PodDisruptionBudget, _: &WriteContext) {
        new.status.clone_from(&old.status);
    }

    fn prepare_subresource(
        &self,
        write: SubresourceWrite<PodDisruptionBudget>,
        new: &mut PodDisruptionBudget,
    ) -> Result<(), RuleError> {
        new.status = Some(write.sent.status.clone().unwrap_or_default());
        Ok(())
    }
}
