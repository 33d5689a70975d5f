//! Fuzzes a backup's exclude patterns. Matching must not panic or take long, and a pattern without a leading slash must
//! match at any depth.
#![no_main]

#[path = "../../libs/backup/src/save/volume/exclude.rs"]
mod exclude;

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (&str, &[u8])| {
    let (pattern, path) = input;
    let exclusions = exclude::Exclusions::new(&[pattern.to_owned()]);
    if exclusions.has(path) && !pattern.starts_with('/') {
        assert!(exclusions.has(&[b"above/", path].concat()));
    }
});
