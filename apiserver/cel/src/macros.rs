//! CEL macros: calls that declare variables. The parser turns the loops with one variable into comprehensions. The
//! other macros arrive as calls.

use std::{cmp::Ordering, collections::HashMap};

use kube_cel::cel::{
    IdedExpr, Value,
    common::ast::{CallExpr, ComprehensionExpr},
};

use crate::{
    budget::ELEMENT_BYTES,
    evaluate::Evaluator,
    expression::identifier,
    functions::has_total_order,
    value::{EvalResult, as_bool, as_key, as_list, content, list, map, optional, wrong_type},
};

/// An index with its element, or a key with its value.
struct Entry {
    key: Value,
    value: Value,
}

/// A loop with two variables, such as `range.all(key, value, body)`.
struct Loop<'a> {
    range: &'a IdedExpr,
    key: &'a str,
    value: &'a str,
    filter: Option<&'a IdedExpr>,
    body: &'a IdedExpr,
}

impl<'a> Evaluator<'a> {
    pub(crate) fn comprehension(&mut self, all: &'a ComprehensionExpr) -> EvalResult {
        let range = self.evaluate(&all.iter_range)?;
        let mut accumulator = self.evaluate(&all.accu_init);
        for Entry { key, value } in self.entries(&range)? {
            self.run.budget.check()?;
            let outer = self.locals.len();
            self.locals.push((&all.accu_var, accumulator));
            self.locals.push((&all.iter_var, Ok(if matches!(range, Value::Map(_)) { key } else { value })));
            let is_decided = matches!(self.evaluate(&all.loop_cond), Ok(Value::Bool(false)));
            accumulator = if is_decided { self.locals[outer].1.clone() } else { self.evaluate(&all.loop_step) };
            self.locals.truncate(outer);
            if is_decided {
                break;
            }
        }

        self.with(&all.accu_var, accumulator, &all.result)
    }

    /// Evaluates a call if it is a macro.
    pub(crate) fn expand(&mut self, call: &'a CallExpr) -> Option<EvalResult> {
        let target = call.target.as_deref()?;
        let name = call.func_name.as_str();
        let first = identifier(call.args.first()?)?;
        let two_variables =
            |value, filter, body| Some(Loop { range: target, key: first, value: identifier(value)?, filter, body });
        Some(match (name, &call.args[1..]) {
            ("optMap" | "optFlatMap", [body]) => match self.evaluate(target).and_then(|target| content(&target)) {
                Ok(Some(value)) if name == "optMap" => self.with(first, Ok(value), body).map(Some).map(optional),
                Ok(Some(value)) => self.with(first, Ok(value), body),
                Ok(None) => Ok(optional(None)),
                Err(why) => Err(why),
            },
            ("bind", [value, body]) if identifier(target) == Some("cel") => {
                let value = self.evaluate(value);
                self.with(first, value, body)
            }
            ("sortBy", [body]) => self.sort_by(target, first, body),
            ("all" | "exists", [value, body]) => self.quantify(&two_variables(value, None, body)?, name == "exists"),
            ("existsOne" | "exists_one" | "transformList" | "transformMap" | "transformMapEntry", [value, body]) => {
                self.transform(name, &two_variables(value, None, body)?)
            }
            ("transformList" | "transformMap" | "transformMapEntry", [value, filter, body]) => {
                self.transform(name, &two_variables(value, Some(filter), body)?)
            }
            _ => return None,
        })
    }

    fn with(&mut self, name: &'a str, value: EvalResult, body: &'a IdedExpr) -> EvalResult {
        self.locals.push((name, value));
        let outcome = self.evaluate(body);
        self.locals.pop();
        outcome
    }

    fn sort_by(&mut self, range: &'a IdedExpr, name: &'a str, body: &'a IdedExpr) -> EvalResult {
        let range = self.evaluate(range)?;
        let items = as_list(&range).ok_or_else(|| wrong_type(&range, "a list"))?;
        self.run.budget.spend(items.len() * 2 * ELEMENT_BYTES)?;
        let keys = items.iter().map(|item| self.with(name, Ok(item.clone()), body)).collect::<Result<Vec<_>, _>>()?;
        if !has_total_order(&keys) {
            return Err("cannot sort the list: want comparable keys of one type, and no NaN".into());
        }

        let mut pairs: Vec<_> = keys.iter().zip(items).collect();
        pairs.sort_by(|(left, _), (right, _)| left.partial_cmp(right).unwrap_or(Ordering::Equal));
        Ok(list(pairs.into_iter().map(|(_, item)| item.clone()).collect()))
    }

    fn with_entry(&mut self, each: &Loop<'a>, entry: &Entry, body: &'a IdedExpr) -> EvalResult {
        self.locals.push((each.key, Ok(entry.key.clone())));
        let outcome = self.with(each.value, Ok(entry.value.clone()), body);
        self.locals.pop();
        outcome
    }

    fn entries(&self, range: &Value) -> Result<Vec<Entry>, String> {
        let entries: Vec<Entry> = match (range, as_list(range)) {
            (Value::Map(entries), _) => {
                entries.map.iter().map(|(key, value)| Entry { key: key.into(), value: value.clone() }).collect()
            }
            (_, Some(items)) => {
                (0..).zip(items).map(|(index, item)| Entry { key: Value::Int(index), value: item.clone() }).collect()
            }
            _ => return Err(wrong_type(range, "a list or a map")),
        };
        self.run.budget.spend(entries.len() * ELEMENT_BYTES)?;
        Ok(entries)
    }

    /// Evaluates `all` or `exists`. An element that decides the result suppresses the errors of the others.
    fn quantify(&mut self, each: &Loop<'a>, deciding: bool) -> EvalResult {
        let range = self.evaluate(each.range)?;
        let mut outcome = Ok(Value::Bool(!deciding));
        for entry in self.entries(&range)? {
            self.run.budget.check()?;
            match self.with_entry(each, &entry, each.body).and_then(|holds| as_bool(&holds)) {
                Ok(holds) if holds == deciding => return Ok(Value::Bool(deciding)),
                Ok(_) => {}
                Err(why) => outcome = outcome.and(Err(why)),
            }
        }

        outcome
    }

    /// Evaluates the loops that need the result of each element.
    fn transform(&mut self, name: &str, each: &Loop<'a>) -> EvalResult {
        let range = self.evaluate(each.range)?;
        let mut results = Vec::new();
        for entry in self.entries(&range)? {
            if let Some(filter) = each.filter
                && !as_bool(&self.with_entry(each, &entry, filter)?)?
            {
                continue;
            }

            let value = self.with_entry(each, &entry, each.body)?;
            match name {
                "transformMapEntry" if matches!(value, Value::Map(_)) => results.extend(self.entries(&value)?),
                "transformMapEntry" => return Err(wrong_type(&value, "a map")),
                _ => results.push(Entry { key: entry.key, value }),
            }
        }

        match name {
            "transformList" => Ok(list(results.into_iter().map(|entry| entry.value).collect())),
            "transformMap" | "transformMapEntry" => {
                let mut entries = HashMap::new();
                for Entry { key, value } in results {
                    if entries.insert(as_key(&key)?, value).is_some() {
                        return Err("insert failed: the key already exists".into());
                    }
                }
                Ok(map(entries))
            }
            _ => {
                let holds = results.iter().map(|entry| as_bool(&entry.value).map(usize::from));
                Ok(Value::Bool(holds.sum::<Result<usize, _>>()? == 1))
            }
        }
    }
}
