//! Resolves unquoted YAML scalars. Docker Compose reads YAML 1.2, in which `yes` and `no` are strings, and also treats
//! numbers with a leading 0 as octal.

/// An unquoted scalar.
pub(crate) enum PlainScalar {
    Null,
    /// A number as Docker Compose passes it to a container, such as `1.1` for `1.10`.
    Number(String),
    Text(String),
}

pub(crate) fn resolve(text: &str) -> PlainScalar {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => PlainScalar::Null,
        "True" | "TRUE" | "False" | "FALSE" => PlainScalar::Text(text.to_ascii_lowercase()),
        _ => number(text).map_or_else(|| PlainScalar::Text(text.to_owned()), PlainScalar::Number),
    }
}

fn number(text: &str) -> Option<String> {
    if !text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) {
        return None;
    }
    let text = text.replace('_', "").to_ascii_lowercase();
    integer(&text).or_else(|| float(&text))
}

fn integer(text: &str) -> Option<String> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match digits.split_at_checked(2) {
        Some(("0x", rest)) => (16, rest),
        Some(("0o", rest)) => (8, rest),
        Some(("0b", rest)) => (2, rest),
        _ if digits.starts_with('0') => (8, digits),
        _ => (10, digits),
    };
    let value = i128::from(u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?);
    let value = if text.starts_with('-') { -value } else { value };
    (value >= i128::from(i64::MIN)).then(|| value.to_string())
}

/// Formats a float as Go does, in scientific notation if the exponent is below -4 or above 5.
fn float(text: &str) -> Option<String> {
    let value = text.parse::<f64>().ok().filter(|value| value.is_finite())?;
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e')?;
    let exponent: i32 = exponent.parse().ok()?;
    Some(if (-4..6).contains(&exponent) { value.to_string() } else { format!("{digits}e{exponent:+03}") })
}
