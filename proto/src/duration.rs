//! Parses durations in kubectl's format.

use std::time::Duration;

/// Nanoseconds per unit. Longer names come first, such as `ms` before `m`, because the first match wins.
const UNITS: [(&str, u128); 9] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("ms", 1_000_000),
    ("s", NANOS),
    ("m", 60 * NANOS),
    ("h", 3_600 * NANOS),
    ("d", 86_400 * NANOS),
    // A number without a unit is in seconds.
    ("", NANOS),
];
const NANOS: u128 = 1_000_000_000;

/// Parses a duration: `90`, `90s`, `1.5h`, `500ms`, `1h30m`.
///
/// # Errors
/// A message with the input and the expected format.
pub fn parse(text: &str) -> Result<Duration, String> {
    let wrong = || format!("{text:?}: want a duration such as 500ms, 30s, 5m or 1h30m");
    let mut nanos = 0_u128;
    let mut rest = text;
    loop {
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (number, after) = rest.split_at(end);
        let unit = UNITS.iter().find_map(|(name, size)| after.strip_prefix(name).map(|after| (name, size, after)));
        let (name, size, after) = unit.ok_or_else(wrong)?;
        if name.is_empty() && number.len() != text.len() {
            return Err(wrong());
        }

        nanos = amount(number, *size).and_then(|more| nanos.checked_add(more)).ok_or_else(wrong)?;
        rest = after;
        if rest.is_empty() {
            break;
        }
    }

    // The API stores seconds as a signed 64-bit integer, so a larger number is an error.
    let seconds =
        i64::try_from(nanos / NANOS).ok().and_then(|seconds| u64::try_from(seconds).ok()).ok_or_else(wrong)?;
    let part = u32::try_from(nanos % NANOS).map_err(|_| wrong())?;
    Ok(Duration::new(seconds, part))
}

/// Like [`parse`], in milliseconds. Rounds up, because 0 turns some flags off.
///
/// # Errors
/// As [`parse`], and when the milliseconds do not fit into 64 bits.
pub fn parse_ms(text: &str) -> Result<u64, String> {
    u64::try_from(parse(text)?.as_nanos().div_ceil(1_000_000)).map_err(|_| format!("{text:?}: want a shorter duration"))
}

/// Converts a number of units, such as `1`, `1.5` or `.5`, to nanoseconds. `size` is the length of one unit in
/// nanoseconds.
fn amount(number: &str, size: u128) -> Option<u128> {
    let (whole, part) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && part.is_empty() {
        return None;
    }

    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    // Digits after the 15th are ignored. They amount to less than a nanosecond, even if the unit is days.
    let part = part.get(..part.len().min(15))?;
    let digits = u32::try_from(part.len()).ok()?;
    let part: u64 = if part.is_empty() { 0 } else { part.parse().ok()? };
    u128::from(whole).checked_mul(size)?.checked_add(u128::from(part) * size / 10_u128.pow(digits))
}
