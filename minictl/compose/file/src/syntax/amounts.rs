//! Parses Compose's syntax for durations, sizes and CPU counts.

use std::time::Duration;

/// Splits off the leading decimal number.
fn leading_number(text: &str) -> Option<(f64, &str)> {
    let end = text.find(|character: char| !character.is_ascii_digit() && character != '.').unwrap_or(text.len());
    let (number, rest) = text.split_at(end);
    Some((number.parse().ok()?, rest))
}

/// The integer part of a number, if it fits into the 63 bits that Docker allows.
fn whole(number: f64) -> Option<u64> {
    (0.0..i64::MAX as f64).contains(&number).then_some(number as u64)
}

/// Reads a duration such as `1m30s` or `0.5h`.
pub(crate) fn duration(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }

    let mut rest = text;
    let mut sum = Duration::ZERO;
    loop {
        let (number, after) = leading_number(rest)?;
        let (unit, after) =
            after.split_at(after.find(|character: char| !character.is_alphabetic()).unwrap_or(after.len()));
        let unit_ns = match unit {
            "ns" => 1.0,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3_600e9,
            "d" => 86_400e9,
            "w" => 604_800e9,
            _ => return None,
        };
        sum = sum.checked_add(Duration::from_nanos(whole((number * unit_ns).round())?))?;
        if after.is_empty() {
            return Some(sum);
        }
        rest = after;
    }
}

/// Reads a size such as `512m`, `1.5GB` or `2 GiB`. All units are powers of 1024.
pub(crate) fn bytes(text: &str) -> Option<u64> {
    if let Ok(number) = text.parse() {
        return whole(number);
    }

    let (number, unit) = leading_number(text)?;
    let unit = unit.strip_prefix(' ').unwrap_or(unit).to_ascii_lowercase();
    let power = match unit.split_at_checked(1)? {
        ("b", "") => 0,
        (prefix, "" | "b" | "ib") => "kmgtp".find(prefix)? + 1,
        _ => return None,
    };
    whole(number * (1_u64 << (10 * power)) as f64)
}

/// Parses a CPU count into millicores. A positive value never rounds to 0.
pub(crate) fn cpu_millis(text: &str) -> Option<u64> {
    let cpus = text.parse::<f64>().ok().filter(|cpus| *cpus >= 0.0)?;
    Some(whole((cpus * 1000.0).round())?.max(u64::from(cpus > 0.0)))
}
