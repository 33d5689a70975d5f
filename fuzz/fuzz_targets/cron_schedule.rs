//! Fuzzes the CronJob schedule parser. Neither parsing nor searching may panic, and the previous and next run must fall
//! before and after the current time.
#![no_main]

use libfuzzer_sys::fuzz_target;
use minipod_decisions::timetable::{Schedule, TimeZone};

fuzz_target!(|input: (u32, u32, &str)| {
    let now_s = i64::from(input.0);
    if let Ok(schedule) = Schedule::parse(input.2) {
        let around = schedule.around(now_s, i64::from(input.1), &TimeZone::UTC);
        assert!(around.last_s.is_none_or(|last_s| last_s <= now_s));
        assert!(around.next_s.is_none_or(|next_s| next_s > now_s));
    }
});
