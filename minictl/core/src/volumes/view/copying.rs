//! Formats the progress of a volume move, backup or restore.

use std::time::Duration;

use crate::view::{age, text};

/// With a shorter sample, the estimated time remaining would be erratic.
const MIN_MEASUREMENT: Duration = Duration::from_secs(1);

/// A measured transfer rate.
#[derive(Debug, Clone, Copy)]
pub struct Speed {
    /// The number of bytes copied.
    pub bytes: u64,
    /// The time that this took.
    pub time: Duration,
}

/// A progress line such as `1.0GiB of 4.0GiB (25%), about 30s left`.
pub fn line(done_bytes: u64, total_bytes: u64, speed: Speed) -> String {
    // A total that is unknown, or that the data has outgrown, only follows the bytes done.
    if done_bytes >= total_bytes {
        return format!("{} so far", text::size(done_bytes));
    }

    let percent = u128::from(done_bytes) * 100 / u128::from(total_bytes);
    let line = format!("{} of {} ({percent}%)", text::size(done_bytes), text::size(total_bytes));
    let left_ms = (u128::from(total_bytes - done_bytes) * speed.time.as_millis()).checked_div(speed.bytes.into());
    match left_ms.and_then(|ms| i64::try_from(ms.div_ceil(1_000)).ok()) {
        Some(seconds @ 1..) if speed.time >= MIN_MEASUREMENT => format!("{line}, about {} left", age::human(seconds)),
        _ => line,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_needs_a_measured_speed() {
        for (done, total, bytes, ms, want) in [
            (100, 400, 100, 10_000, "100B of 400B (25%), about 30s left"),
            (100, 400, 0, 10_000, "100B of 400B (25%)"),
            (100, 400, 100, 10, "100B of 400B (25%)"),
            (500, 400, 500, 10_000, "500B so far"),
            (500, 500, 500, 10_000, "500B so far"),
            (0, 0, 0, 0, "0B so far"),
        ] {
            assert_eq!(line(done, total, Speed { bytes, time: Duration::from_millis(ms) }), want);
        }
    }
}
