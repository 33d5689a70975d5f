//! Parses durations in kubectl's format.

use std::time::Duration;

/// Nanoseconds of each unit. Longer names come first, such as `ms` before `m`, because the first match wins.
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
const WEEK: Duration = Duration::from_secs(7 * 86_400);

/// Parses a duration: `90`, `90s`, `1.5h`, `500ms`, `1h30m`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let wrong = || format!("{text:?}: want a duration such as 500ms, 30s, 5m or 1h30m");
    let (mut nanos, mut rest) = (0_u128, text);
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

/// Same as [`duration`], but 0 means no time limit.
pub fn duration_or_unlimited(text: &str) -> Result<Duration, String> {
    duration(text).map(|patience| if patience.is_zero() { Duration::MAX } else { patience })
}

/// Same as [`duration`], but a negative duration means a week, as in kubectl.
pub fn duration_or_week(text: &str) -> Result<Duration, String> {
    match text.strip_prefix('-') {
        Some(below) => duration(below).map(|below| if below.is_zero() { below } else { WEEK }),
        None => duration(text),
    }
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

/// The duration in seconds, rounded up.
pub fn seconds(duration: Duration) -> i64 {
    let more = u64::from(duration.subsec_nanos() > 0);
    i64::try_from(duration.as_secs().saturating_add(more)).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        for (text, millis) in [
            ("90", 90_000),
            ("0s", 0),
            ("5m", 300_000),
            ("1h30m", 5_400_000),
            ("2d", 172_800_000),
            ("500ms", 500),
            ("1.5h", 5_400_000),
            (".5s", 500),
            ("1m0.25s", 60_250),
            ("1h2m3s4ms", 3_723_004),
            ("1000us", 1),
            ("0.5", 500),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in [
            "",
            "m",
            "5x",
            "1h30",
            "-5s",
            "99999999999999999999s",
            "18446744073709551615",
            "9e9",
            ".",
            ".s",
            "1..5s",
            "1 s",
        ] {
            assert!(duration(text).is_err(), "{text}");
        }
        for (text, waited, watched) in [
            ("0", Ok(Duration::MAX), Ok(Duration::ZERO)),
            ("2m", Ok(Duration::from_secs(120)), Ok(Duration::from_secs(120))),
            ("-1s", Err(()), Ok(WEEK)),
            ("-0", Err(()), Ok(Duration::ZERO)),
            ("-", Err(()), Err(())),
        ] {
            assert_eq!(
                (duration_or_unlimited(text).map_err(drop), duration_or_week(text).map_err(drop)),
                (waited, watched),
                "{text}"
            );
        }
        for (text, whole) in [("0s", 0), ("1ms", 1), ("1s", 1), ("1.001s", 2)] {
            assert_eq!(duration(text).map(seconds), Ok(whole), "{text}");
        }
    }
}
