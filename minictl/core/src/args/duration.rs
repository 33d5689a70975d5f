//! Parses durations in kubectl's format.

use std::time::Duration;

pub use minipod_proto::duration::parse as duration;

const WEEK: Duration = Duration::from_secs(7 * 86_400);

/// Same as [`duration`], but 0 means no time limit.
pub fn duration_or_unlimited(text: &str) -> Result<Duration, String> {
    duration(text).map(|patience| if patience.is_zero() { Duration::MAX } else { patience })
}

/// Same as [`duration`], but a negative duration means a week, as in kubectl.
pub(crate) fn duration_or_week(text: &str) -> Result<Duration, String> {
    match text.strip_prefix('-') {
        Some(below) => duration(below).map(|below| if below.is_zero() { below } else { WEEK }),
        None => duration(text),
    }
}

/// The duration in seconds, rounded up.
pub(crate) fn seconds(duration: Duration) -> i64 {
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
