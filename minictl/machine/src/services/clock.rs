//! Detects an unset system clock. A board without an RTC battery boots with a date in the past, and certificates issued
//! then expire as soon as the clock is set.

use std::time::{Duration, SystemTime};

use minictl_core::error::CliError;

const DAY: Duration = Duration::from_secs(86_400);
/// The clock skew that certificates tolerate.
const ALLOWED_LAG: Duration = Duration::from_secs(2 * 86_400);

/// Fails if the clock shows a time long before this binary was built. Packages and archives keep that time as the
/// file's modification time.
pub fn require_set() -> Result<(), CliError> {
    match std::env::current_exe().and_then(|program| program.metadata()?.modified()) {
        Ok(built) => check(minipod_clock::now(), built),
        // Without the build date, there is no evidence that the clock is wrong.
        Err(_) => Ok(()),
    }
}

fn check(now: SystemTime, built: SystemTime) -> Result<(), CliError> {
    let lag = built.duration_since(now).unwrap_or_default();
    if lag <= ALLOWED_LAG {
        return Ok(());
    }

    let days = lag.as_secs() / DAY.as_secs();
    Err(CliError::failed(
        format!("this machine's clock is {days} days behind the date of minipod's program file"),
        "certificates need the right time: run `timedatectl set-ntp true` and wait until `date` is right, or set it \
         with `date --set`",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clock_long_before_the_build_is_refused() {
        let day = |number: u32| SystemTime::UNIX_EPOCH + DAY * number;
        assert_eq!(
            [0, 997, 998, 1_000, 5_000].map(|now| check(day(now), day(1_000)).is_ok()),
            [false, false, true, true, true]
        );
        let error = check(day(0), day(1_000)).expect_err("a clock of 1970").to_string();
        assert!(error.contains("1000 days behind"), "{error}");
    }
}
