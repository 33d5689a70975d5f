//! The wall clock. All of minipod reads it through this crate, so that tests can skew a process's time without setting
//! the host's clock. `docs/design/time.md` has the rules for stored and signed timestamps.
//!
//! The module `timers` has timers that tolerate clock jumps, and `shifts` applies the test offsets.
#![forbid(unsafe_code)]

#[cfg(feature = "shifts")]
mod shifts;
mod timers;

use std::time::SystemTime;

pub use timers::Timers;

/// The environment variable that points to a file of clock offsets. Only test builds read it.
///
/// Each line is `SECONDS` or `SECONDS TEXT`, such as `-86400 minipod-scheduler`. A process uses the first line whose
/// text is part of its command line. It reads the file whenever it reads the clock, so replace the file by renaming.
pub const SHIFTS_VARIABLE: &str = "MINIPOD_CLOCK_SHIFTS";

/// The wall clock time. It may be wrong by years, and it may jump in both directions.
#[must_use]
pub fn now() -> SystemTime {
    let now = SystemTime::now();
    #[cfg(feature = "shifts")]
    let now = shifts::apply(now);
    now
}
