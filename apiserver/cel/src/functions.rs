//! CEL functions and operators. This module implements those that the CEL library lacks or gets wrong, and delegates
//! the rest to it.

use std::cmp::Ordering;

use chrono::{DateTime, FixedOffset, TimeDelta};
use kube_cel::cel::{
    IdedExpr, Value,
    common::ast::{CallExpr, Expr, operators},
};

use crate::{
    Run,
    budget::ELEMENT_BYTES,
    pattern, quantity,
    url::{Url, is_url},
    value::{
        EvalResult, ExtensionValue, as_extra, as_key, as_list, as_optional, concatenate, contains, content, equal,
        for_library, list, optional, type_name,
    },
};

/// The bytes charged to the budget for a compiled pattern.
const PATTERN_BYTES: usize = 256 << 10;
/// Maximum precision in a format such as `%.2f`. The library panics on a very large one.
const MAX_PRECISION: u64 = 100;

/// Calls a function. For a method, the first argument is the receiver.
pub(crate) fn call(run: &Run, name: &str, is_method: bool, mut arguments: Vec<Value>) -> EvalResult {
    if let (operators::ADD, [left, right]) = (name, &mut arguments[..])
        && let Some(added) = as_list(right)
    {
        return concatenate(&run.budget, std::mem::replace(left, Value::Null), added);
    }

    if let Some(result) = method_of_extra(run, name, &arguments) {
        return Ok(result);
    }
    if let Some(outcome) = quantity::method(name, &arguments) {
        return outcome;
    }
    if let Some(holds) = comparison(name, &arguments) {
        return Ok(Value::Bool(holds));
    }

    let size = |size: usize| Value::Int(i64::try_from(size).unwrap_or(i64::MAX));
    let items = arguments.first().and_then(as_list);
    Ok(match (name, &arguments[..], items) {
        (operators::EQUALS, [left, right], _) => Value::Bool(equal(&run.budget, left, right)?),
        (operators::NOT_EQUALS, [left, right], _) => Value::Bool(!equal(&run.budget, left, right)?),
        (operators::LOGICAL_NOT, [Value::Bool(value)], _) => Value::Bool(!value),
        (operators::NEGATE, [Value::Int(value)], _) => Value::Int(value.checked_neg().ok_or("integer overflow")?),
        (operators::IN, [key, Value::Map(entries)], _) => Value::Bool(entries.get(&as_key(key)?).is_some()),
        (operators::IN, [wanted, range], _) if as_list(range).is_some() => {
            Value::Bool(contains(&run.budget, as_list(range).unwrap_or_default(), wanted)?)
        }
        ("type", [value], _) => ExtensionValue::Type(type_name(value).into()).into(),
        ("dyn", [value], _) | ("bool", [value @ Value::Bool(_)], _) => value.clone(),
        ("bool", [Value::String(text)], _) => match text.as_str() {
            "1" | "t" | "T" | "true" | "True" | "TRUE" => Value::Bool(true),
            "0" | "f" | "F" | "false" | "False" | "FALSE" => Value::Bool(false),
            _ => return Err("type conversion error from 'string' to 'bool'".into()),
        },
        ("string", [Value::Bool(value)], _) => value.to_string().into(),
        ("string", [Value::Duration(duration)], _) => format!("{}s", duration.as_seconds_f64()).into(),
        ("size", [Value::String(text)], _) => size(text.chars().count()),
        ("size", [Value::Map(entries)], _) => size(entries.map.len()),
        ("size", [_], Some(items)) => size(items.len()),
        ("first", [_], Some(items)) => optional(items.first().cloned()),
        ("last", [_], Some(items)) => optional(items.last().cloned()),
        ("sum", _, Some([first, rest @ ..])) => rest.iter().try_fold(first.clone(), |sum, item| add(&sum, item))?,
        // The library panics in the next three cases.
        ("sort", _, Some(items)) if !has_total_order(items) => {
            return Err("cannot sort the list: want comparable elements of one type, and no NaN".into());
        }
        ("contains", [Value::Bytes(_), Value::Bytes(part), ..], _) if part.is_empty() => Value::Bool(true),
        ("format", [Value::String(format), ..], _) if is_too_precise(format) => {
            return Err(format!("the precision in the format is too large: want at most {MAX_PRECISION}"));
        }
        ("optional.of", [value], _) => optional(Some(value.clone())),
        ("hasValue", [value], _) => Value::Bool(content(value)?.is_some()),
        ("value", [value], _) if as_optional(value).is_some() => {
            content(value)?.ok_or("optional.none() dereference")?
        }
        ("unwrapOpt" | "optional.unwrap", [_], Some(items)) => {
            run.budget.spend(items.len() * ELEMENT_BYTES)?;
            list(items.iter().filter_map(|item| content(item).transpose()).collect::<Result<_, _>>()?)
        }
        ("matches", [Value::String(text), Value::String(source)], _) => Value::Bool(is_match(run, source, text)?),
        ("find" | "findAll", [_, Value::String(source), ..], _) => {
            arguments[1] = pattern::translate(source).into();
            library(run, name, is_method, &arguments)?
        }
        ("quantity" | "isQuantity", ..) => quantity::from_text(name, &arguments)?,
        ("isURL", [Value::String(text)], _) => Value::Bool(is_url(text)),
        ("url", [Value::String(text)], _) => {
            run.budget.spend(3 * text.len())?;
            ExtensionValue::Url(Url::parse(text).ok_or("URL parse error: want an absolute URL or an absolute path")?)
                .into()
        }
        (_, [Value::Duration(duration)], _) if name.starts_with("get") => duration_in_unit(name, *duration)?,
        (_, [Value::Timestamp(time)], _) if name.starts_with("get") => {
            library(run, name, is_method, &[Value::Timestamp(time.to_utc().fixed_offset())])?
        }
        (_, [Value::Timestamp(time), Value::String(zone)], _) if name.starts_with("get") => {
            let time = in_zone(*time, zone).ok_or_else(|| format!("unknown time zone {zone:.200}"))?;
            library(run, name, is_method, &[Value::Timestamp(time)])?
        }
        _ => library(run, name, is_method, &arguments)?,
    })
}

fn method_of_extra(run: &Run, name: &str, arguments: &[Value]) -> Option<Value> {
    let (target, rest) = arguments.split_first()?;
    match as_extra(target)? {
        ExtensionValue::Access(request) => run.authorizer.as_ref()?.call(request, name, rest),
        ExtensionValue::Decision(decision) => decision.call(name),
        ExtensionValue::Url(url) => url.call(name),
        _ => None,
    }
}

/// Evaluates the ordering operators such as `<`, including between different numeric types.
fn comparison(name: &str, arguments: &[Value]) -> Option<bool> {
    let holds = match name {
        operators::LESS => Ordering::is_lt,
        operators::LESS_EQUALS => Ordering::is_le,
        operators::GREATER => Ordering::is_gt,
        operators::GREATER_EQUALS => Ordering::is_ge,
        _ => return None,
    };
    let [left, right] = arguments else { return None };
    left.partial_cmp(right).map(holds)
}

/// One step of `sum`. The library does not check for overflow.
fn add(left: &Value, right: &Value) -> EvalResult {
    let sum = match (left, right) {
        (Value::Int(left), Value::Int(right)) => left.checked_add(*right).map(Value::Int),
        (Value::UInt(left), Value::UInt(right)) => left.checked_add(*right).map(Value::UInt),
        (Value::Float(left), Value::Float(right)) => Some(Value::Float(left + right)),
        (Value::Duration(left), Value::Duration(right)) => left.checked_add(right).map(Value::Duration),
        _ => return Err(format!("no such overload: cannot sum {} and {}", type_name(left), type_name(right))),
    };
    sum.ok_or_else(|| "integer overflow".into())
}

pub(crate) fn has_total_order(items: &[Value]) -> bool {
    items
        .iter()
        .zip(items.iter().skip(1))
        .all(|(left, right)| type_name(left) == type_name(right) && left.partial_cmp(right).is_some())
}

fn is_too_precise(format: &str) -> bool {
    let clauses = format.split("%%").flat_map(|part| part.split("%.").skip(1));
    let mut precisions = clauses.filter_map(|clause| clause.split(|it: char| !it.is_ascii_digit()).next());
    precisions.any(|digits| digits.parse::<u64>().is_ok_and(|precision| precision > MAX_PRECISION))
}

fn is_match(run: &Run, source: &str, text: &str) -> Result<bool, String> {
    let mut patterns = run.patterns.borrow_mut();
    if !patterns.contains_key(source) {
        run.budget.spend(PATTERN_BYTES)?;
        patterns.insert(source.to_owned(), pattern::compile(source)?);
    }
    Ok(patterns[source].is_match(text))
}

fn duration_in_unit(getter: &str, duration: TimeDelta) -> EvalResult {
    Ok(Value::Int(match getter {
        "getHours" => duration.num_hours(),
        "getMinutes" => duration.num_minutes(),
        "getSeconds" => duration.num_seconds(),
        "getMilliseconds" => duration.num_milliseconds(),
        _ => return Err(format!("no such overload: a duration has no {getter}")),
    }))
}

/// The same instant in a time zone such as `Europe/Berlin` or `+01:00`.
fn in_zone(time: DateTime<FixedOffset>, zone: &str) -> Option<DateTime<FixedOffset>> {
    let offset = zone.parse().ok().or_else(|| {
        let instant = jiff::Timestamp::from_second(time.timestamp()).ok()?;
        FixedOffset::east_opt(jiff::tz::TimeZone::get(zone).ok()?.to_offset(instant).seconds())
    })?;
    Some(time.with_timezone(&offset))
}

/// The size of the result, for the functions whose result can be far larger than their arguments. The library
/// ignores surplus arguments, so the patterns must allow them.
fn growth_bytes(name: &str, arguments: &[Value]) -> usize {
    match (name, arguments) {
        ("replace", [Value::String(text), Value::String(old), Value::String(new), ..]) => {
            text.matches(old.as_str()).count().saturating_mul(new.len())
        }
        ("split" | "findAll", [Value::String(text), ..]) => text.len() * ELEMENT_BYTES,
        ("join", [items, Value::String(separator), ..]) => as_list(items).map_or(0, <[_]>::len) * separator.len(),
        ("lists.range", [Value::Int(count), ..]) => usize::try_from(*count).unwrap_or(0).saturating_mul(ELEMENT_BYTES),
        _ => 0,
    }
}

/// Calls a library function. The library evaluates only syntax trees, so each argument is passed as a variable.
fn library(run: &Run, name: &str, is_method: bool, arguments: &[Value]) -> EvalResult {
    run.budget.spend(growth_bytes(name, arguments))?;
    let mut scope = run.library.new_inner_scope();
    let mut args = Vec::new();
    for (index, argument) in arguments.iter().enumerate() {
        let variable = format!("@{index}");
        scope.add_variable_from_value(variable.clone(), for_library(&run.budget, argument)?);
        args.push(IdedExpr { id: 0, expr: Expr::Ident(variable) });
    }

    let target = is_method.then(|| Box::new(args.remove(0)));
    let call = IdedExpr { id: 0, expr: Expr::Call(CallExpr { func_name: name.into(), target, args }) };
    scope.resolve(&call).map_err(|error| format!("{:.200}", error.to_string()))
}
