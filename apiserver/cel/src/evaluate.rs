//! Evaluates the syntax tree of a CEL expression: identifiers, fields, literals, and short-circuiting operators.

use std::collections::HashMap;

use kube_cel::cel::{
    IdedExpr, Value,
    common::ast::{CallExpr, EntryExpr, Expr, ListExpr, MapExpr, SelectExpr, StructExpr, operators},
};

use crate::{
    AccessRequest, Run, Variable,
    budget::ELEMENT_BYTES,
    expression::identifier,
    functions,
    json::{reserved_word, to_cel},
    value::{
        EvalResult, ExtensionValue, as_bool, as_extra, as_key, as_list, as_optional, content, list, map, optional,
        wrong_type,
    },
};

/// Maximum nesting depth of an expression, including the named expressions (`variables.NAME`) that it reads.
const MAX_DEPTH: usize = 1000;
pub(crate) const TYPES: [&str; 11] =
    ["bool", "bytes", "double", "int", "list", "map", "null_type", "optional_type", "string", "type", "uint"];
/// The prefixes of functions such as `sets.contains`.
pub(crate) const NAMESPACES: [&str; 9] =
    ["base64", "format", "ip", "jsonpatch", "lists", "math", "optional", "sets", "strings"];
/// The parser's name for the accumulator of a loop.
const ACCUMULATOR: &str = "@result";

/// The state of one evaluation.
pub(crate) struct Evaluator<'a> {
    pub(crate) run: &'a Run<'a>,
    variables: &'a [Variable<'a>],
    /// The variables that the expression has read so far.
    converted: HashMap<&'a str, Value>,
    /// The variables of the enclosing loops, the innermost last.
    pub(crate) locals: Vec<(&'a str, EvalResult)>,
    /// How many of the named expressions the current expression may read.
    visible: usize,
    depth: usize,
}

impl<'a> Evaluator<'a> {
    pub(crate) fn new(run: &'a Run<'a>, variables: &'a [Variable<'a>]) -> Evaluator<'a> {
        Evaluator { run, variables, converted: HashMap::new(), locals: Vec::new(), visible: run.named.len(), depth: 0 }
    }

    pub(crate) fn evaluate(&mut self, node: &'a IdedExpr) -> EvalResult {
        self.run.budget.check()?;
        if self.depth > MAX_DEPTH {
            return Err(format!("the variables are nested more than {MAX_DEPTH} deep"));
        }

        self.depth += 1;
        let outcome = match &node.expr {
            Expr::Literal(_) => self.run.library.resolve(node).map_err(|error| error.to_string()),
            Expr::Ident(name) => self.identifier(name),
            Expr::Select(select) => self.select(select),
            Expr::Call(call) => self.call(call),
            Expr::List(items) => self.list(items),
            Expr::Map(entries) => self.map(entries),
            Expr::Comprehension(comprehension) => self.comprehension(comprehension),
            Expr::Struct(message) => self.message(message),
            Expr::Unspecified => Err("it is incomplete".into()),
        };
        self.depth -= 1;
        outcome
    }

    fn identifier(&mut self, name: &'a str) -> EvalResult {
        if let Some((_, outcome)) = self.locals.iter_mut().rfind(|(local, _)| *local == name) {
            return match outcome {
                // Each iteration reads a list's accumulator once. Without a second owner, the list grows in place.
                Ok(items @ Value::List(_)) if name == ACCUMULATOR => Ok(std::mem::replace(items, Value::Null)),
                _ => outcome.clone(),
            };
        }

        if let Some(variable) = self.variables.iter().find(|variable| variable.name == name) {
            let convert = || {
                let value = variable.value.map(|value| to_cel(variable.schema, value));
                if variable.is_optional { optional(value) } else { value.unwrap_or(Value::Null) }
            };
            return Ok(self.converted.entry(name).or_insert_with(convert).clone());
        }

        match name {
            "authorizer" if self.run.authorizer.is_some() => {
                Ok(ExtensionValue::Access(AccessRequest::default()).into())
            }
            _ if TYPES.contains(&name) => Ok(ExtensionValue::Type(name.into()).into()),
            _ => Err(format!("undeclared reference to '{name}'")),
        }
    }

    /// The identifier in `node`, unless it is a loop variable.
    fn global_name(&self, node: &'a IdedExpr) -> Option<&'a str> {
        let Expr::Ident(name) = &node.expr else { return None };
        self.locals.iter().all(|(local, _)| local != name).then_some(name)
    }

    /// Evaluates `variables.NAME`. `None` if there is no such variable.
    fn named(&mut self, name: &str) -> Result<Option<Value>, String> {
        let run = self.run;
        let Some(index) = run.named[..self.visible].iter().position(|named| named.name == name) else {
            return Ok(None);
        };

        let named = &run.named[index];
        let outcome = named.outcome.get_or_init(|| {
            let locals = std::mem::take(&mut self.locals);
            let visible = std::mem::replace(&mut self.visible, index);
            let outcome = self.evaluate(&named.expression.tree);
            self.locals = locals;
            self.visible = visible;
            outcome.map_err(|why| format!("composited variable {name:?} fails to evaluate: {why:.200}"))
        });
        outcome.clone().map(Some)
    }

    fn select(&mut self, select: &'a SelectExpr) -> EvalResult {
        let field = select.field.as_str();
        if let Expr::Select(package) = &select.operand.expr
            && self.global_name(&package.operand) == Some("google")
        {
            return Ok(ExtensionValue::Type(format!("google.{}.{field}", package.field)).into());
        }
        let access = if select.test { Access::Presence } else { Access::Required };
        self.access(&select.operand, &reserved_word(field).unwrap_or(field).to_owned().into(), access)
    }

    /// Reads a field or an element. After an optional value, each further step is optional too.
    fn access(&mut self, operand: &'a IdedExpr, key: &Value, mut access: Access) -> EvalResult {
        let found = match (self.global_name(operand), key) {
            (Some("variables"), Value::String(name)) => self.named(name)?,
            _ => {
                let mut container = self.evaluate(operand)?;
                if as_optional(&container).is_some() {
                    container = content(&container)?.unwrap_or(Value::Null);
                    if access == Access::Required {
                        access = Access::Optional;
                    }
                }
                self.member(&container, key)?
            }
        };

        match access {
            Access::Presence => Ok(Value::Bool(found.is_some())),
            Access::Optional => Ok(optional(found)),
            Access::Required => found.ok_or_else(|| match key {
                Value::String(name) => format!("no such key: {name:.200}"),
                Value::Int(index) => format!("index out of bounds: {index}"),
                _ => "no such key".into(),
            }),
        }
    }

    fn member(&self, container: &Value, key: &Value) -> Result<Option<Value>, String> {
        if let Some(items) = as_list(container) {
            let index = match key {
                Value::Int(index) => usize::try_from(*index),
                Value::UInt(index) => usize::try_from(*index),
                _ => return Err(wrong_type(key, "the index of a list")),
            };
            return Ok(index.ok().and_then(|index| items.get(index)).cloned());
        }

        match (container, as_extra(container), key) {
            (Value::Map(entries), ..) => Ok(entries.get(&as_key(key)?).cloned()),
            (_, Some(ExtensionValue::Message { fields, .. }), _) => self.member(fields, key),
            (_, Some(ExtensionValue::Access(_)), Value::String(field)) if **field == "requestResource" => Ok(self
                .run
                .authorizer
                .as_ref()
                .map(|authorizer| ExtensionValue::Access(authorizer.request.clone()).into())),
            _ => Ok(None),
        }
    }

    fn call(&mut self, call: &'a CallExpr) -> EvalResult {
        let name = call.func_name.as_str();
        let target = call.target.as_deref();
        match (name, target, &call.args[..]) {
            (operators::LOGICAL_AND, None, [left, right]) => self.logic(left, right, false),
            (operators::LOGICAL_OR, None, [left, right]) => self.logic(left, right, true),
            (operators::CONDITIONAL, None, [condition, then, otherwise]) => {
                let branch = if as_bool(&self.evaluate(condition)?)? { then } else { otherwise };
                self.evaluate(branch)
            }
            (operators::NOT_STRICTLY_FALSE, None, [inner]) => {
                Ok(Value::Bool(!matches!(self.evaluate(inner), Ok(Value::Bool(false)))))
            }
            (operators::INDEX | operators::OPT_INDEX | operators::OPT_SELECT, None, [operand, key]) => {
                let mut key = self.evaluate(key)?;
                if let (operators::OPT_SELECT, Value::String(field)) = (name, &key) {
                    key = reserved_word(field).unwrap_or(field).to_owned().into();
                }
                self.access(operand, &key, if name == operators::INDEX { Access::Required } else { Access::Optional })
            }
            ("or" | "orValue", Some(target), [fallback]) => match content(&self.evaluate(target)?)? {
                Some(value) if name == "or" => Ok(optional(Some(value))),
                Some(value) => Ok(value),
                None => self.evaluate(fallback),
            },
            _ => self.expand(call).unwrap_or_else(|| self.function(call)),
        }
    }

    /// Evaluates `&&` or `||`. An operand that decides the result suppresses an error in the other operand.
    fn logic(&mut self, left: &'a IdedExpr, right: &'a IdedExpr, deciding: bool) -> EvalResult {
        let left = self.evaluate(left).and_then(|left| as_bool(&left));
        if left == Ok(deciding) {
            return Ok(Value::Bool(deciding));
        }
        let right = self.evaluate(right).and_then(|right| as_bool(&right));
        if right == Ok(deciding) { right } else { left.and(right) }.map(Value::Bool)
    }

    fn function(&mut self, call: &'a CallExpr) -> EvalResult {
        let target = call.target.as_deref();
        let namespace = match target.and_then(identifier) {
            // This is the function even within a loop whose variable is named `ip`.
            Some("ip") if call.func_name == "isCanonical" => Some("ip"),
            _ => target.and_then(|target| self.global_name(target)).filter(|name| NAMESPACES.contains(name)),
        };
        let target = target.filter(|_| namespace.is_none());
        let mut arguments = Vec::new();
        for argument in target.into_iter().chain(&call.args) {
            arguments.push(self.evaluate(argument)?);
        }
        match namespace {
            Some(namespace) => functions::call(self.run, &format!("{namespace}.{}", call.func_name), false, arguments),
            None => functions::call(self.run, &call.func_name, target.is_some(), arguments),
        }
    }

    fn list(&mut self, literal: &'a ListExpr) -> EvalResult {
        self.run.budget.spend(literal.elements.len() * ELEMENT_BYTES)?;
        let mut items = Vec::new();
        for (index, element) in literal.elements.iter().enumerate() {
            let value = self.evaluate(element)?;
            items.extend(if literal.optional_indices.contains(&index) { content(&value)? } else { Some(value) });
        }
        Ok(list(items))
    }

    fn map(&mut self, literal: &'a MapExpr) -> EvalResult {
        self.run.budget.spend(literal.entries.len() * 2 * ELEMENT_BYTES)?;
        let mut entries = HashMap::new();
        for entry in &literal.entries {
            let EntryExpr::MapEntry(entry) = &entry.expr else { continue };
            let key = as_key(&self.evaluate(&entry.key)?)?;
            let value = self.evaluate(&entry.value)?;
            if let Some(value) = if entry.optional { content(&value)? } else { Some(value) } {
                entries.insert(key, value);
            }
        }

        Ok(map(entries))
    }

    fn message(&mut self, literal: &'a StructExpr) -> EvalResult {
        self.run.budget.spend((literal.entries.len() + 1) * 2 * ELEMENT_BYTES)?;
        let mut fields = HashMap::new();
        for entry in &literal.entries {
            let EntryExpr::StructField(field) = &entry.expr else { continue };
            let name = reserved_word(&field.field).unwrap_or(field.field.trim_matches('`'));
            let value = self.evaluate(&field.value)?;
            if let Some(value) = if field.optional { content(&value)? } else { Some(value) } {
                fields.insert(name.to_owned().into(), value);
            }
        }

        Ok(ExtensionValue::Message { name: literal.type_name.clone(), fields: map(fields) }.into())
    }
}

/// The three ways to read a member: `a.b`, `a.?b` and `has(a.b)`.
#[derive(Clone, Copy, PartialEq)]
enum Access {
    Required,
    Optional,
    Presence,
}
