//! Says which variables an expression may read, and which result it must have.

use minipod_apiserver_cel::Expression;

use crate::types::Named;

/// The variables that only some expressions have.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub has_params: bool,
    pub has_authorizer: bool,
    /// The members of `variables`.
    pub variables: &'a [Named],
}

/// The type that the result of an expression must have.
#[derive(Clone, Copy)]
pub(crate) enum Wanted {
    Any,
    Bool,
    Text,
    TextOrNull,
}

impl Scope<'_> {
    pub fn check(self, expression: &Expression, _wanted: Wanted) -> Result<(), String> {
        for (name, is_declared) in [
            ("params", self.has_params),
            ("authorizer", self.has_authorizer),
            ("variables", !self.variables.is_empty()),
        ] {
            if !is_declared && expression.uses(name) {
                return Err(format!("compilation failed: undeclared reference to '{name}'"));
            }
        }
        Ok(())
    }
}
