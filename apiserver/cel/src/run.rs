//! Evaluates CEL expressions that share one time and memory budget.

use std::{
    cell::{OnceCell, RefCell},
    collections::HashMap,
};

use kube_cel::{
    KubeCelExt,
    cel::{Context, Value},
};
use regex::Regex;
use serde_json::Value as Json;

use crate::{
    AccessRequest, Decision, Expression,
    authorizer::Authorizer,
    budget::Budget,
    evaluate::Evaluator,
    json::to_json,
    messages,
    value::{EvalResult, for_library},
};

/// A variable of an expression.
pub struct Variable<'a> {
    /// The name by which the expression refers to the variable.
    pub name: &'static str,
    /// The OpenAPI schema of the value; null if it has none.
    pub schema: &'a Json,
    /// The value; `None` becomes CEL's null, or an empty `optional`.
    pub value: Option<&'a Json>,
    /// Whether the value is wrapped in CEL's type `optional`.
    pub is_optional: bool,
}

impl<'a> Variable<'a> {
    /// A variable without a schema.
    #[must_use]
    pub fn json(name: &'static str, value: &'a Json) -> Variable<'a> {
        Variable { name, schema: &Json::Null, value: Some(value), is_optional: false }
    }
}

/// An expression that others read as `variables.NAME`.
pub(crate) struct Named<'a> {
    pub(crate) name: String,
    pub(crate) expression: &'a Expression,
    pub(crate) outcome: OnceCell<EvalResult>,
}

/// Runs expressions, which share one [`TIME_LIMIT`](crate::TIME_LIMIT) and one memory limit. Use it within
/// [`on_large_stack`](crate::on_large_stack).
pub struct Run<'a> {
    pub(crate) library: Context<'static>,
    pub(crate) budget: Budget,
    pub(crate) named: Vec<Named<'a>>,
    pub(crate) authorizer: Option<Authorizer<'a>>,
    /// Compiled patterns by their source, so that a loop compiles its pattern once.
    pub(crate) patterns: RefCell<HashMap<String, Regex>>,
}

impl Default for Run<'_> {
    fn default() -> Self {
        Run::new()
    }
}

impl<'a> Run<'a> {
    /// Creates a `Run`. Its time limit counts from now.
    #[must_use]
    pub fn new() -> Run<'a> {
        Run {
            library: Context::default().with_all(),
            budget: Budget::new(),
            named: Vec::new(),
            authorizer: None,
            patterns: RefCell::default(),
        }
    }

    /// Adds expressions that others read as `variables.NAME`. Each may read those before it. The run evaluates each on
    /// first use and caches the result, so the run is valid for one object only.
    #[must_use]
    pub fn with_variables(mut self, named: Vec<(String, &'a Expression)>) -> Run<'a> {
        let named = named.into_iter().map(|(name, expression)| Named { name, expression, outcome: OnceCell::new() });
        self.named = named.collect();
        self
    }

    /// Adds the variable `authorizer`. `request` is the value of `authorizer.requestResource`.
    #[must_use]
    pub fn with_authorizer(
        mut self,
        request: AccessRequest,
        authorize: &'a dyn Fn(&AccessRequest) -> Decision,
    ) -> Run<'a> {
        self.authorizer = Some(Authorizer { request, authorize });
        self
    }

    /// Evaluates an expression whose result must be a boolean.
    ///
    /// # Errors
    /// When the expression fails, costs too much, or does not return a boolean.
    pub fn is_true(&self, expression: &Expression, variables: &[Variable]) -> Result<bool, String> {
        match self.evaluate(expression, variables)? {
            Value::Bool(is_true) => Ok(is_true),
            _ => Err("its result is neither true nor false".into()),
        }
    }

    /// Evaluates an expression, and returns at most 1000 characters of the result. `None` if the expression fails or
    /// its result is not a string.
    #[must_use]
    pub fn text(&self, expression: &Expression, variables: &[Variable]) -> Option<String> {
        let Ok(Value::String(text)) = self.evaluate(expression, variables) else { return None };
        Some(format!("{text:.1000}"))
    }

    /// Evaluates an expression, and returns the result as JSON.
    ///
    /// # Errors
    /// When the expression fails, costs too much, or returns a value that JSON cannot represent.
    pub fn json(&self, expression: &Expression, variables: &[Variable]) -> Result<Json, String> {
        to_json(&for_library(&self.budget, &self.evaluate(expression, variables)?)?)
    }

    /// Evaluates an expression whose result must be an `Object`, and returns its JSON.
    ///
    /// # Errors
    /// When the expression fails, costs too much, or returns another type. Also when a nested message has the wrong
    /// type name.
    pub fn object(&self, expression: &Expression, variables: &[Variable]) -> Result<Json, String> {
        messages::object(&self.evaluate(expression, variables)?)
    }

    /// Evaluates an expression whose result must be a list of `JSONPatch`, and returns the JSON of each.
    ///
    /// # Errors
    /// As for [`Run::object`].
    pub fn json_patches(&self, expression: &Expression, variables: &[Variable]) -> Result<Vec<Json>, String> {
        messages::json_patches(&self.evaluate(expression, variables)?)
    }

    fn evaluate(&self, expression: &Expression, variables: &[Variable]) -> EvalResult {
        Evaluator::new(self, variables).evaluate(&expression.tree).map_err(|why| format!("{why:.200}"))
    }
}
