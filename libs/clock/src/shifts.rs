//! Test support: offsets this process's wall clock as specified in the file that [`SHIFTS_VARIABLE`] points to.

use std::ffi::OsString;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};
use std::{env, fs};

use crate::SHIFTS_VARIABLE;

static FILE: LazyLock<Option<OsString>> = LazyLock::new(|| env::var_os(SHIFTS_VARIABLE));
static COMMAND_LINE: LazyLock<String> =
    LazyLock::new(|| env::args_os().map(|word| format!("{} ", word.display())).collect());

pub(crate) fn apply(time: SystemTime) -> SystemTime {
    let shifts = FILE.as_ref().and_then(|file| fs::read_to_string(file).ok());
    let seconds = shifts.and_then(|shifts| seconds_for(&shifts, &COMMAND_LINE)).unwrap_or(0);
    let shift = Duration::from_secs(seconds.unsigned_abs());
    if seconds < 0 { time - shift } else { time + shift }
}

fn seconds_for(shifts: &str, command_line: &str) -> Option<i64> {
    let mut lines = shifts.lines().map(|line| line.split_once(' ').unwrap_or((line, "")));
    lines.find(|(_, text)| command_line.contains(text))?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_takes_the_first_line_that_fits_its_command_line() {
        let shifts = "-60 --name node-1\n7\n9 agent";
        assert_eq!(seconds_for(shifts, "agent --name node-1"), Some(-60));
        assert_eq!(seconds_for(shifts, "agent --name node-2"), Some(7));
        assert_eq!(seconds_for("9 agent", "scheduler"), None);
    }
}
