//! The boot clock and the wall clock. Decisions use the boot clock, because it cannot be set. Timestamps shown to users
//! come from the wall clock.

use std::time::{Duration, UNIX_EPOCH};

use nix::time::{ClockId, clock_gettime};

#[cfg(target_os = "linux")]
const BOOT_CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;
/// On macOS, the monotonic clock keeps running while the machine sleeps.
#[cfg(not(target_os = "linux"))]
const BOOT_CLOCK: ClockId = ClockId::CLOCK_MONOTONIC;

/// Milliseconds since boot, including time spent suspended.
#[must_use]
pub fn boot_ms() -> u64 {
    let now = clock_gettime(BOOT_CLOCK).map(Duration::from).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// Milliseconds since 1970, by the wall clock.
#[must_use]
pub fn wall_ms() -> u64 {
    let now = minipod_clock::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// Microseconds since 1970, by the wall clock.
#[must_use]
pub fn wall_us() -> u64 {
    let now = minipod_clock::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_micros()).unwrap_or(u64::MAX)
}
