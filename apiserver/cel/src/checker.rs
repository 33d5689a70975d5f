//! The static type checker for CEL expressions. It accepts whatever it is unsure about, so that it rejects no
//! expression that Kubernetes accepts.

use kube_cel::cel::{
    IdedExpr,
    common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, LiteralValue, StructExpr, operators},
};
use serde_json::Value as Json;

use crate::{
    Expression,
    evaluate::{NAMESPACES, TYPES},
    expression::identifier,
    messages::{JSON_PATCH, OBJECT, TEXT_FIELDS},
    pattern, signatures,
    types::{BOOL, INT, STRING, Scalar, Type},
};

/// The first segments of type names such as `google.protobuf.Duration` and `net.IP`.
const TYPE_PREFIXES: [&str; 4] = ["dyn", "google", "kubernetes", "net"];

/// A variable that an expression may read.
#[derive(Clone, Copy)]
pub struct Declaration<'a> {
    /// The name of the variable.
    pub name: &'a str,
    /// The OpenAPI schema of the value. A schema without a type allows any value.
    pub schema: &'a Json,
    /// Whether the value has `apiVersion`, `kind` and `metadata` even if the schema does not list them.
    pub is_resource: bool,
    /// Whether the value is wrapped in CEL's type `optional`.
    pub is_optional: bool,
}

impl<'a> Declaration<'a> {
    /// A variable of any type.
    #[must_use]
    pub fn any(name: &'a str) -> Declaration<'a> {
        Declaration { name, schema: &Json::Null, is_resource: false, is_optional: false }
    }
}

impl Expression {
    /// Checks the names, fields and types. Call it within [`on_large_stack`](crate::on_large_stack). Returns the type
    /// of the result, such as `bool` or `string`; `None` if it is known only at run time.
    ///
    /// # Errors
    /// The first error found.
    pub fn check(&self, declarations: &[Declaration]) -> Result<Option<&'static str>, String> {
        let scope = declarations.iter().map(|declared| {
            let own = Type::of(declared.schema, declared.is_resource);
            (declared.name, if declared.is_optional { own.optional() } else { own })
        });
        Ok(Checker { scope: scope.collect() }.infer(&self.tree)?.name())
    }
}

type Inferred<'a> = Result<Type<'a>, String>;

struct Checker<'a> {
    /// The variables, the innermost last.
    scope: Vec<(&'a str, Type<'a>)>,
}

impl<'a> Checker<'a> {
    fn infer(&mut self, node: &'a IdedExpr) -> Inferred<'a> {
        Ok(match &node.expr {
            Expr::Literal(literal) => literal_type(literal),
            Expr::Ident(name) => match self.variable(name) {
                Some(known) => known,
                None if TYPES.contains(&name.as_str()) || TYPE_PREFIXES.contains(&name.as_str()) => Type::Dyn,
                None => return Err(format!("undeclared reference to '{name}'")),
            },
            Expr::Select(select) => {
                let field = self.infer(&select.operand)?.field(&select.field)?;
                if select.test { BOOL } else { field }
            }
            Expr::Call(call) => self.expand(call).unwrap_or_else(|| self.call(call))?,
            Expr::List(list) => {
                let mut items = Type::Nothing;
                for (index, element) in list.elements.iter().enumerate() {
                    let own = self.infer(element)?;
                    items = items.join(if list.optional_indices.contains(&index) { own.content() } else { own });
                }
                Type::List(items.into())
            }
            Expr::Map(map) => {
                for entry in &map.entries {
                    if let EntryExpr::MapEntry(entry) = &entry.expr {
                        self.infer(&entry.key)?;
                        self.infer(&entry.value)?;
                    }
                }
                Type::Map(Type::Dyn.into())
            }
            Expr::Comprehension(all) => self.comprehension(all)?,
            Expr::Struct(message) => self.message(message)?,
            Expr::Unspecified => Type::Dyn,
        })
    }

    /// The fields of an `Object` depend on the request, so only those of a `JSONPatch` are known.
    fn message(&mut self, message: &'a StructExpr) -> Inferred<'a> {
        let own = [OBJECT, JSON_PATCH].into_iter().find(|name| *name == message.type_name);
        for entry in &message.entries {
            let EntryExpr::StructField(field) = &entry.expr else { continue };
            let name = field.field.as_str();
            let value = self.infer(&field.value)?;
            if own != Some(JSON_PATCH) || name == "value" {
                continue;
            }
            if !TEXT_FIELDS.contains(&name) {
                return Err(format!("undefined field '{name}': want op, path, from or value"));
            }
            if !field.optional && !value.may_be(&["string"]) {
                return Err(format!("expected type of field '{name}' is 'string' but provided type is '{value}'"));
            }
        }

        Ok(Type::Message(own.unwrap_or("a part of an Object")))
    }

    fn variable(&self, name: &str) -> Option<Type<'a>> {
        self.scope.iter().rfind(|(known, _)| *known == name).map(|(_, own)| own.clone())
    }

    fn with(&mut self, variables: &[(&'a str, Type<'a>)], body: &'a IdedExpr) -> Inferred<'a> {
        let outer = self.scope.len();
        self.scope.extend_from_slice(variables);
        let inferred = self.infer(body);
        self.scope.truncate(outer);
        inferred
    }

    fn range(&mut self, node: &'a IdedExpr) -> Inferred<'a> {
        let range = self.infer(node)?;
        if !range.may_be(&["list", "map"]) {
            return Err(format!(
                "expression of type '{range}' cannot be range of a comprehension: want a list or a map"
            ));
        }
        Ok(range)
    }

    fn comprehension(&mut self, all: &'a ComprehensionExpr) -> Inferred<'a> {
        let range = self.range(&all.iter_range)?;
        let each = if matches!(range, Type::List(_)) { range.element() } else { Type::Dyn };
        let variables = [(all.accu_var.as_str(), self.infer(&all.accu_init)?), (all.iter_var.as_str(), each)];
        let accumulator = self.with(&variables, &all.loop_step)?;
        self.with(&[(all.accu_var.as_str(), accumulator)], &all.result)
    }

    /// The type of a call if it is one of the macros in `macros.rs`.
    fn expand(&mut self, call: &'a CallExpr) -> Option<Inferred<'a>> {
        let target = call.target.as_deref()?;
        let (first, rest) = call.args.split_first()?;
        let first = identifier(first)?;
        Some(match (call.func_name.as_str(), rest) {
            ("optMap" | "optFlatMap", [body]) => {
                let inner = self.infer(target).and_then(|target| self.with(&[(first, target.content())], body));
                inner.map(|_| Type::Dyn.optional())
            }
            ("bind", [value, body]) if identifier(target) == Some("cel") => {
                self.infer(value).and_then(|value| self.with(&[(first, value)], body))
            }
            ("sortBy", [body]) => {
                self.range(target).and_then(|range| self.with(&[(first, range.element())], body).map(|_| range))
            }
            ("all" | "exists" | "existsOne" | "exists_one", [second, bodies @ ..]) => {
                self.two_variables(target, [first, identifier(second)?], bodies).map(|()| BOOL)
            }
            ("transformList" | "transformMap" | "transformMapEntry", [second, bodies @ ..]) => {
                self.two_variables(target, [first, identifier(second)?], bodies).map(|()| Type::Dyn)
            }
            _ => return None,
        })
    }

    fn two_variables(
        &mut self,
        range: &'a IdedExpr,
        names: [&'a str; 2],
        bodies: &'a [IdedExpr],
    ) -> Result<(), String> {
        let variables = [(names[0], Type::Dyn), (names[1], self.range(range)?.element())];
        bodies.iter().try_for_each(|body| self.with(&variables, body).map(drop))
    }

    fn call(&mut self, call: &'a CallExpr) -> Inferred<'a> {
        let target = call.target.as_deref();
        // As in Kubernetes, `ip.isCanonical(a)` is the function even where a variable is named `ip`.
        let is_namespace = |name: &&str| {
            NAMESPACES.contains(name) && (self.variable(name).is_none() || call.func_name == "isCanonical")
        };
        let namespace = target.and_then(identifier).filter(is_namespace);
        let operands: Vec<_> = target.filter(|_| namespace.is_none()).into_iter().chain(&call.args).collect();
        let arguments = operands.iter().map(|one| self.infer(one)).collect::<Result<Vec<_>, _>>()?;

        match (namespace, call.func_name.as_str(), operands.get(1).and_then(|second| string_literal(second))) {
            (Some(namespace), name, _) => return signatures::result(&format!("{namespace}.{name}"), &arguments),
            (_, operators::OPT_SELECT, Some(field)) => return Ok(arguments[0].field(field)?.optional()),
            (_, operators::OPT_SELECT, None) => return Ok(Type::Dyn),
            (_, name @ ("matches" | "find" | "findAll"), Some(source)) => {
                pattern::check(source).map_err(|why| format!("invalid {name} argument: {why}"))?;
            }
            _ => {}
        }

        signatures::result(&call.func_name, &arguments)
    }
}

fn string_literal(node: &IdedExpr) -> Option<&str> {
    let Expr::Literal(LiteralValue::String(text)) = &node.expr else { return None };
    Some(text.inner())
}

fn literal_type(literal: &LiteralValue) -> Type<'static> {
    match literal {
        LiteralValue::Boolean(_) => BOOL,
        LiteralValue::Bytes(_) => Type::Scalar(Scalar::Bytes),
        LiteralValue::Double(_) => Type::Scalar(Scalar::Double),
        LiteralValue::Int(_) => INT,
        LiteralValue::String(_) => STRING,
        LiteralValue::UInt(_) => Type::Scalar(Scalar::UInt),
        LiteralValue::Null => Type::Dyn,
    }
}
