//! Compiles a CEL expression, within limits on its size and nesting.

use std::collections::HashSet;

use kube_cel::cel::{
    IdedExpr,
    common::ast::{EntryExpr, Expr, MapExpr, StructExpr},
    parser::Parser,
};

use crate::messages;

/// Maximum size of an expression.
const MAX_BYTES: usize = 8 << 10;
/// Maximum nesting of an expression.
const MAX_DEPTH: usize = 200;
/// The stack size that the longest expression needs. Only the pages that a thread touches cost memory.
const STACK_BYTES: usize = 256 << 20;

/// Runs `work` on a dedicated thread. Compiling and running an expression are recursive, and need a large stack.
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
    pub(crate) tree: IdedExpr,
    variables: HashSet<String>,
}

impl Expression {
    /// Compiles an expression. Call it within [`on_large_stack`].
    ///
    /// # Errors
    /// When the source is not a supported expression, or is too long or too deeply nested.
    pub fn compile(source: &str) -> Result<Expression, String> {
        Expression::parse(source, false)
    }

    /// Same as [`Expression::compile`], for an expression that may construct an `Object` or a `JSONPatch`.
    ///
    /// # Errors
    /// Also when it constructs another message.
    pub fn compile_mutation(source: &str) -> Result<Expression, String> {
        Expression::parse(source, true)
    }

    fn parse(source: &str, is_mutation: bool) -> Result<Expression, String> {
        if source.len() > MAX_BYTES {
            return Err(format!("it has {} bytes: want at most {MAX_BYTES}", source.len()));
        }
        let tree = Parser::new().enable_optional_syntax(true).parse(source);
        let tree = tree.map_err(|errors| errors.to_string().lines().next().unwrap_or_default().to_owned())?;
        let mut variables = HashSet::new();
        inspect(&tree, 0, is_mutation, &mut variables)?;
        Ok(Expression { tree, variables })
    }

    /// Whether the expression reads this variable.
    #[must_use]
    pub fn uses(&self, variable: &str) -> bool {
        self.variables.contains(variable)
    }
}

/// Collects variable names. Rejects excessive nesting, and message literals other than a mutation's `Object` and
/// `JSONPatch`.
fn inspect(node: &IdedExpr, depth: usize, is_mutation: bool, variables: &mut HashSet<String>) -> Result<(), String> {
    match &node.expr {
        _ if depth > MAX_DEPTH => return Err(format!("it is nested more than {MAX_DEPTH} deep")),
        Expr::Struct(message) if is_mutation => {
            let name = &message.type_name;
            if !messages::exists(name) {
                return Err(format!("undeclared reference to '{name}': want Object, Object.FIELD or JSONPatch"));
            }
        }
        Expr::Struct(_) | Expr::Unspecified => return Err("it constructs a message: want a map".into()),
        _ => variables.extend(identifier(node).map(str::to_owned)),
    }

    children(node).into_iter().try_for_each(|child| inspect(child, depth + 1, is_mutation, variables))
}

pub(crate) fn identifier(node: &IdedExpr) -> Option<&str> {
    let Expr::Ident(name) = &node.expr else { return None };
    Some(name)
}

pub(crate) fn children(node: &IdedExpr) -> Vec<&IdedExpr> {
    match &node.expr {
        Expr::Literal(_) | Expr::Ident(_) | Expr::Unspecified => Vec::new(),
        Expr::Select(select) => vec![&select.operand],
        Expr::Call(call) => call.target.as_deref().into_iter().chain(&call.args).collect(),
        Expr::List(list) => list.elements.iter().collect(),
        Expr::Map(MapExpr { entries }) | Expr::Struct(StructExpr { entries, .. }) => {
            let entries = entries.iter().flat_map(|entry| match &entry.expr {
                EntryExpr::MapEntry(entry) => vec![&entry.key, &entry.value],
                EntryExpr::StructField(field) => vec![&field.value],
            });
            entries.collect()
        }
        Expr::Comprehension(all) => vec![&all.iter_range, &all.accu_init, &all.loop_cond, &all.loop_step, &all.result],
    }
}
