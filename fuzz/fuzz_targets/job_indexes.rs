//! Fuzzes the parser of the index sets in a Job's status. No input may make the parser panic. Formatting a parsed set
//! and parsing it again must give the same set.
#![no_main]

use libfuzzer_sys::fuzz_target;
use minipod_controllers::job_indexes::{format, parse};

fuzz_target!(|input: (u16, &str)| {
    let end = i64::from(input.0);
    let set = parse(input.1, end);
    assert!(set.iter().all(|index| (0..end).contains(index)));
    assert_eq!(parse(&format(&set), end), set);
});
