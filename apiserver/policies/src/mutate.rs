//! Runs the expressions of a mutating policy for one request. Call these functions within `on_large_stack`.

use minipod_api_types::{Mutation, PatchType};
use serde_json::Value as Json;

use crate::{
    evaluate::{Evaluator, Input, error_of},
    types::MutatingPolicy,
};

/// The patch that one mutation produces.
#[derive(Debug, PartialEq, Eq)]
pub enum Patch {
    /// A partial object, which is merged into the object according to its kind's schema.
    ApplyConfiguration(Json),
    /// The operations of a JSON patch (RFC 6902).
    Operations(Vec<Json>),
}

impl MutatingPolicy {
    /// Whether a request meets the policy's `matchConditions`. `params` is null if there is none.
    ///
    /// # Errors
    /// When a condition has an error, and no other condition is false.
    pub fn conditions_hold(&self, params: &Json, input: &Input) -> Result<bool, String> {
        Evaluator::new(&self.expressions, &self.spec.variables, params, input).all_true(&self.spec.match_conditions)
    }

    /// Evaluates one of the policy's `mutations`. Each mutation has a budget of its own, and computes the `variables`
    /// anew, because an earlier mutation may have changed the object.
    ///
    /// # Errors
    /// When the expression fails, costs too much, or returns the wrong type.
    pub fn patch(&self, mutation: &Mutation, params: &Json, input: &Input) -> Result<Patch, String> {
        let Evaluator { run, variables, .. } = Evaluator::new(&self.expressions, &self.spec.variables, params, input);
        match &mutation.patch_type {
            PatchType::ApplyConfiguration => {
                let source = &mutation.apply_configuration().expression;
                let object = self.expressions.get(source).and_then(|expression| run.object(expression, &variables));
                object.map(Patch::ApplyConfiguration).map_err(|why| error_of(source, &why))
            }
            PatchType::JSONPatch => {
                let source = &mutation.json_patch().expression;
                let list = self.expressions.get(source).and_then(|expression| run.json_patches(expression, &variables));
                list.map(Patch::Operations).map_err(|why| error_of(source, &why))
            }
            other => Err(format!("found the patchType {:?}: want ApplyConfiguration or JSONPatch", other.as_str())),
        }
    }
}
