//! Compiles and runs expressions in CEL, the Common Expression Language, with Kubernetes' functions.
//!
//! The CEL library cannot limit the running time of an expression. So this module adds a function call to each
//! iteration of each loop. The call fails after the deadline.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::{Duration, Instant},
};

use kube_cel::{
    KubeCelExt,
    cel::{
        Context, ExecutionError, IdedExpr, Value,
        common::ast::{CallExpr, EntryExpr, Expr, operators},
        functions::time,
        objects::OptionalValue,
        parser::Parser,
    },
};
use minipod_kube_schema::text;
use serde_json::Value as Json;

use crate::shape::member;

/// The keyword under which a schema lists its CEL rules.
pub(crate) const RULES: &str = "x-kubernetes-validations";
/// Time limit for all rules of one object.
pub const TIME_LIMIT: Duration = Duration::from_secs(1);
/// Maximum size of an expression.
const MAX_BYTES: usize = 8 << 10;
/// Maximum nesting of an expression.
const MAX_DEPTH: usize = 200;
/// The stack size that the longest expression needs. Only the pages that a thread touches cost memory.
const STACK_BYTES: usize = 256 << 20;
/// The name of the function that checks the deadline. The `@` keeps users from calling it in an expression.
const IN_TIME: &str = "@in_time";
/// The reserved words of CEL. To read a field with such a name, a rule adds underscores, as in `__namespace__`.
const RESERVED: &str = "as break const continue else false for function if import in let loop namespace null package \
    return true var void while";

/// Runs `work` in a thread of its own. Compiling and running an expression are recursive, and need a large stack.
///
/// # Errors
/// When no thread can be started, or `work` panics.
pub fn on_large_stack<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, String> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work);
        thread
            .map_err(|error| format!("start a thread for CEL: {error}"))?
            .join()
            .map_err(|_| "CEL has crashed".to_owned())
    })
}

/// A compiled expression.
#[derive(Debug)]
pub struct Expression {
    tree: IdedExpr,
    variables: HashSet<String>,
}

impl Expression {
    /// Compiles an expression. Call it within [`on_large_stack`].
    ///
    /// # Errors
    /// When the text is not a supported expression, or is too long or too deeply nested.
    pub fn compile(source: &str) -> Result<Expression, String> {
        if source.len() > MAX_BYTES {
            return Err(format!("it has {} bytes: want at most {MAX_BYTES}", source.len()));
        }
        let tree = Parser::new().enable_optional_syntax(true).parse(source);
        let mut tree = tree.map_err(|errors| errors.to_string().lines().next().unwrap_or_default().to_owned())?;
        let mut variables = HashSet::new();
        prepare(&mut tree, 0, &mut variables)?;
        Ok(Expression { tree, variables })
    }

    /// Whether the expression reads this variable.
    #[must_use]
    pub fn uses(&self, variable: &str) -> bool {
        self.variables.contains(variable)
    }
}

/// Adds the deadline check to each loop, and collects the names of the variables. Refuses too deep nesting, and the
/// syntax that would make the library panic.
fn prepare(node: &mut IdedExpr, depth: usize, variables: &mut HashSet<String>) -> Result<(), String> {
    let children: Vec<&mut IdedExpr> = match &mut node.expr {
        _ if depth > MAX_DEPTH => return Err(format!("it is nested more than {MAX_DEPTH} deep")),
        Expr::Struct(_) | Expr::Unspecified => return Err("it constructs a message: want a map".into()),
        Expr::Literal(_) => Vec::new(),
        Expr::Ident(name) => {
            variables.insert(name.clone());
            Vec::new()
        }
        Expr::Select(select) => vec![&mut select.operand],
        Expr::Call(call) => {
            // The library fails at `a.?b` if the field is missing. `a[?"b"]` means the same, and works.
            if call.func_name == operators::OPT_SELECT {
                call.func_name = operators::OPT_INDEX.into();
            }
            call.target.as_deref_mut().into_iter().chain(&mut call.args).collect()
        }
        Expr::List(list) => list.elements.iter_mut().collect(),
        Expr::Map(map) => {
            let entries = map.entries.iter_mut().flat_map(|entry| match &mut entry.expr {
                EntryExpr::MapEntry(entry) => vec![&mut entry.key, &mut entry.value],
                EntryExpr::StructField(field) => vec![&mut field.value],
            });
            entries.collect()
        }
        Expr::Comprehension(all) => {
            let args = vec![std::mem::take(&mut all.loop_cond)];
            all.loop_cond.expr = Expr::Call(CallExpr { func_name: IN_TIME.into(), target: None, args });
            let all = &mut **all;
            vec![&mut all.iter_range, &mut all.accu_init, &mut all.loop_cond, &mut all.loop_step, &mut all.result]
        }
    };
    children.into_iter().try_for_each(|child| prepare(child, depth + 1, variables))
}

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

/// Runs expressions, which share one [`TIME_LIMIT`]. Use it within [`on_large_stack`].
pub struct Run {
    context: Context<'static>,
}

impl Default for Run {
    fn default() -> Run {
        Run::new()
    }
}

impl Run {
    /// Creates a `Run`. Its time limit counts from now.
    #[must_use]
    pub fn new() -> Run {
        let (mut context, deadline) = (Context::default().with_all(), Instant::now() + TIME_LIMIT);
        context.add_function(IN_TIME, move |goes_on: bool| match Instant::now() < deadline {
            true => Ok(goes_on),
            false => Err(ExecutionError::function_error("loop", format!("the rules take more than {TIME_LIMIT:?}"))),
        });
        Run { context }
    }

    fn evaluate(&self, expression: &Expression, variables: &[Variable]) -> Result<Value, String> {
        let mut scope = self.context.new_inner_scope();
        for Variable { name, schema, value, is_optional } in variables {
            let value = value.map(|value| to_cel(schema, value));
            let value = match is_optional {
                true => Value::Opaque(Arc::new(value.map_or_else(OptionalValue::none, OptionalValue::of))),
                false => value.unwrap_or(Value::Null),
            };
            scope.add_variable_from_value(*name, value);
        }
        scope.resolve(&expression.tree).map_err(|error| format!("{:.200}", error.to_string()))
    }

    /// Evaluates an expression whose result must be a boolean.
    ///
    /// # Errors
    /// When the expression fails, takes too long, or gives no boolean.
    pub fn is_true(&self, expression: &Expression, variables: &[Variable]) -> Result<bool, String> {
        match self.evaluate(expression, variables)? {
            Value::Bool(is_true) => Ok(is_true),
            _ => Err("its result is neither true nor false".into()),
        }
    }

    /// Evaluates an expression, and returns at most 1000 characters of the result. `None` if the expression fails or
    /// its result is not a string.
    pub(crate) fn text(&self, expression: &Expression, variables: &[Variable]) -> Option<String> {
        let Ok(Value::String(text)) = self.evaluate(expression, variables) else { return None };
        Some(format!("{text:.1000}"))
    }
}

/// Converts a JSON value into a CEL value. The schema says which strings are times or durations, which numbers are
/// floating-point, and which keys are field names. Field names are escaped (`a-b` becomes `a__dash__b`); map keys are
/// not.
fn to_cel(schema: &Json, value: &Json) -> Value {
    match value {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => match number.as_i64().filter(|_| schema["type"] != "number") {
            Some(integer) => Value::Int(integer),
            None => Value::Float(number.as_f64().unwrap_or_default()),
        },
        Json::String(string) => {
            let string = Arc::new(string.clone());
            let parsed = match text(&schema["format"]) {
                "date-time" => time::timestamp(Arc::clone(&string)).ok(),
                "date" => time::timestamp(Arc::new(format!("{string}T00:00:00Z"))).ok(),
                "duration" => time::duration(Arc::clone(&string)).ok(),
                _ => None,
            };
            parsed.unwrap_or(Value::String(string))
        }
        Json::Array(list) => list.iter().map(|value| to_cel(&schema["items"], value)).collect::<Vec<_>>().into(),
        Json::Object(members) => {
            let mut map = HashMap::new();
            for (name, value) in members {
                let value = to_cel(member(schema, name).unwrap_or(&Json::Null), value);
                if schema["properties"].get(name).is_none() {
                    map.insert(name.clone(), value);
                    continue;
                }
                if RESERVED.split(' ').any(|word| word == name) {
                    map.insert(format!("__{name}__"), value.clone());
                }
                let escapes = [("__", "__underscores__"), (".", "__dot__"), ("-", "__dash__"), ("/", "__slash__")];
                map.insert(escapes.into_iter().fold(name.clone(), |name, (from, to)| name.replace(from, to)), value);
            }
            map.into()
        }
    }
}
