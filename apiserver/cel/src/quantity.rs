//! Kubernetes' CEL functions for quantities. The library's arithmetic overflows, and the quantities of `minipod-proto`
//! are limited to 2^63, while CEL in Kubernetes accepts larger ones.

use std::cmp::Ordering;

use kube_cel::cel::Value;

use crate::value::{EvalResult, ExtensionValue, as_extra, wrong_type};

/// As in Kubernetes, a quantity is rounded away from zero to a multiple of 10^-9.
const MIN_EXPONENT: i64 = -9;
const DECIMAL_SUFFIXES: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
const BINARY_SUFFIXES: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

/// The number `digits` × 10^`exponent`. `digits` has no trailing zeros, so equal numbers have equal fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Quantity {
    digits: i128,
    exponent: i64,
}

impl Quantity {
    fn new(mut digits: i128, mut exponent: i64) -> Quantity {
        if digits == 0 {
            return Quantity { digits, exponent: 0 };
        }
        while digits % 10 == 0 {
            digits /= 10;
            exponent += 1;
        }
        Quantity { digits, exponent }
    }

    fn parse(text: &str) -> Option<Quantity> {
        let text = text.trim();
        let (number, suffix) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }

        let mut digits: i128 = [whole, fraction].concat().parse().ok()?;
        let mut exponent = -i64::try_from(fraction.len()).ok()?;
        if let Some((step, _)) = (0..).zip(DECIMAL_SUFFIXES).find(|(_, known)| *known == suffix) {
            exponent += MIN_EXPONENT + 3 * step;
        } else if let Some((power, _)) = (1..).zip(BINARY_SUFFIXES).find(|(_, known)| *known == suffix) {
            digits = digits.checked_mul(1024_i128.pow(power))?;
        } else {
            exponent += i64::from(suffix.strip_prefix(['e', 'E'])?.parse::<i32>().ok()?);
        }

        if exponent < MIN_EXPONENT {
            digits = match power_of_ten(MIN_EXPONENT - exponent) {
                Some(divisor) => digits / divisor + (digits % divisor).signum(),
                None => digits.signum(),
            };
        }

        Some(Quantity::new(digits, exponent.max(MIN_EXPONENT)))
    }

    /// The number in units of 10^`exponent`; `None` if that is too large or not an integer.
    fn in_units(self, exponent: i64) -> Option<i128> {
        if self.digits == 0 {
            return Some(0);
        }
        self.digits.checked_mul(power_of_ten(self.exponent - exponent)?)
    }

    fn as_integer(self) -> Option<i64> {
        self.in_units(0)?.try_into().ok()
    }

    fn compare(self, other: Quantity) -> Ordering {
        let exponent = self.exponent.min(other.exponent);
        // At most one side overflows, and that side has the larger magnitude.
        match (self.in_units(exponent), other.in_units(exponent)) {
            (Some(left), Some(right)) => left.cmp(&right),
            (None, _) => self.digits.cmp(&0),
            (_, None) => 0.cmp(&other.digits),
        }
    }

    fn combine(self, other: Quantity, operation: fn(i128, i128) -> Option<i128>) -> Option<Quantity> {
        let exponent = [self, other].iter().filter(|it| it.digits != 0).map(|it| it.exponent).min().unwrap_or(0);
        Some(Quantity::new(operation(self.in_units(exponent)?, other.in_units(exponent)?)?, exponent))
    }
}

fn power_of_ten(exponent: i64) -> Option<i128> {
    10_i128.checked_pow(exponent.try_into().ok()?)
}

fn as_quantity(value: &Value) -> Result<Quantity, String> {
    let Some(ExtensionValue::Quantity(quantity)) = as_extra(value) else { return Err(wrong_type(value, "a quantity")) };
    Ok(*quantity)
}

/// Calls `quantity` or `isQuantity`.
pub(crate) fn from_text(name: &str, arguments: &[Value]) -> EvalResult {
    let [Value::String(text)] = arguments else { return Err(format!("no such overload: {name} takes one string")) };
    match Quantity::parse(text) {
        parsed if name == "isQuantity" => Ok(Value::Bool(parsed.is_some())),
        Some(quantity) => Ok(ExtensionValue::Quantity(quantity).into()),
        None => Err(format!("\"{text:.60}\" is no quantity: want at most 38 digits and a suffix such as m or Gi")),
    }
}

/// Calls a quantity method; `None` if this is not a call to one.
pub(crate) fn method(name: &str, arguments: &[Value]) -> Option<EvalResult> {
    let (target, rest) = arguments.split_first()?;
    let &ExtensionValue::Quantity(own) = as_extra(target)? else { return None };
    let compare = |other| as_quantity(other).map(|other| own.compare(other));
    Some(match (name, rest) {
        ("sign", []) => Ok(Value::Int(own.digits.cmp(&0) as i64)),
        ("isInteger", []) => Ok(Value::Bool(own.as_integer().is_some())),
        ("asInteger", []) => own.as_integer().map(Value::Int).ok_or_else(|| "the quantity is no 64 bit integer".into()),
        ("asApproximateFloat", []) => Ok(Value::Float(format!("{}e{}", own.digits, own.exponent).parse().ok()?)),
        ("compareTo", [other]) => compare(other).map(|order| Value::Int(order as i64)),
        ("isLessThan", [other]) => compare(other).map(|order| Value::Bool(order.is_lt())),
        ("isGreaterThan", [other]) => compare(other).map(|order| Value::Bool(order.is_gt())),
        ("add", [other]) => arithmetic(own, other, i128::checked_add),
        ("sub", [other]) => arithmetic(own, other, i128::checked_sub),
        _ => return None,
    })
}

fn arithmetic(left: Quantity, right: &Value, operation: fn(i128, i128) -> Option<i128>) -> EvalResult {
    let right = match right {
        Value::Int(number) => Quantity::new((*number).into(), 0),
        Value::UInt(number) => Quantity::new((*number).into(), 0),
        other => as_quantity(other)?,
    };
    let result = left.combine(right, operation).ok_or("quantity overflow: the result needs more than 38 digits")?;
    Ok(ExtensionValue::Quantity(result).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_agree_with_those_of_objects() {
        let mut random = fastrand::Rng::with_seed(7);
        let suffixes = [&DECIMAL_SUFFIXES[..], &BINARY_SUFFIXES, &["e-99", "E2", "e99"]].concat();
        let mut text = || format!("{}.{}{}", random.i8(..), random.u8(..), suffixes[random.usize(..suffixes.len())]);
        for _ in 0..5_000 {
            let texts = [text(), text()];
            let [left, right] = texts.each_ref().map(|text| Quantity::parse(text).expect("a quantity"));
            assert_eq!(left.compare(right), right.compare(left).reverse(), "{texts:?}");
            let references = texts.each_ref().map(|text| text.parse::<minipod_proto::quantity::Quantity>());
            let [Ok(first), Ok(second)] = references else { continue };
            assert_eq!(left.compare(right), first.cmp(&second), "{texts:?}");
            if let Ok(sum) = first.checked_add(second) {
                assert_eq!(left.combine(right, i128::checked_add), Quantity::parse(&sum.to_string()), "{texts:?}");
            }
        }
    }
}
