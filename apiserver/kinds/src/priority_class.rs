//! The write rules (strategy) for PriorityClasses.

use minipod_kube_schema::RuleError;
use minipod_proto::{Resource, problem::Problem, v1::PriorityClass};

use crate::{Generation, KindProperties, strategy::Strategy};

/// Kubernetes' built-in priority classes and their values. No other name may begin with `system-`.
pub const BUILT_IN_CLASSES: [(&str, i32); 2] =
    [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

pub struct PriorityClassStrategy;

impl Strategy for PriorityClassStrategy {
    type Resource = PriorityClass;
    const PROPERTIES: KindProperties = KindProperties { generation: Generation::CountsSpec, ..KindProperties::DEFAULT };

    fn validate(&self, old: Option<&PriorityClass>, new: &PriorityClass) -> Vec<Problem> {
        let is_built_in = BUILT_IN_CLASSES.contains(&(new.name(), new.value)) && !new.global_default;
        if old.is_some() || is_built_in || !new.name().starts_with("system-") {
            return Vec::new();
        }
        let rule = "priority class names with 'system-' prefix are reserved for system use only: choose another name";
        vec![Problem::forbidden("metadata.name", rule)]
    }

    /// An object that needs no cleanup is removed without [`Strategy::prepare_delete`].
    fn needs_cleanup(&self, class: &PriorityClass) -> bool {
        BUILT_IN_CLASSES.contains(&(class.name(), class.value))
    }

    fn prepare_delete(&self, class: &mut PriorityClass) -> Result<(), RuleError> {
        if self.needs_cleanup(class) {
            let name = class.name();
            return Err(RuleError::Forbidden(format!("{name} is a system priority class and cannot be deleted")));
        }
        Ok(())
    }
}
