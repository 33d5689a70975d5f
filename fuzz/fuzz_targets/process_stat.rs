//! Fuzzes the parser for `/proc/PID/stat`. No text may cause a panic, and no process name may change the result.
#![no_main]

use libfuzzer_sys::fuzz_target;
use minipod_component_base::process_activity::{ProcessActivity, RunState};

fuzz_target!(|text: &str| {
    std::hint::black_box(ProcessActivity::from_stat(text));

    let stat = format!("1 ({text}) T 4 5 6 7 8 9 10 11 12 13 14 15");
    assert_eq!(ProcessActivity::from_stat(&stat), Some(ProcessActivity { state: RunState::Stopped, cpu_ms: 140 }));
});
