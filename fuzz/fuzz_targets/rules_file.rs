//! Fuzzes the reader for the file in which a node persists its Services. No input may make it panic, and a corrupt tail
//! must not lose earlier changes.
#![no_main]

// This module's crate would pull in the DNS library.
#[path = "../../nodeagent/dns/src/rules_file.rs"]
mod rules_file;

use std::fs::{self, File};
use std::io::Write as _;

use libfuzzer_sys::fuzz_target;
use minipod_proto::v1::NetworkRules;
use rules_file::{RulesReader, RulesWriter};

fuzz_target!(|input: (Vec<String>, &[u8])| {
    let (keys, damage) = input;
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("rules");
    fs::write(&path, damage).expect("written");
    assert!(RulesReader::new(path.clone()).read_updates().first().is_none_or(|first| first.is_complete));

    let mut writer = RulesWriter::new(path.clone());
    writer.replace(std::iter::empty(), &NetworkRules::default()).expect("written");
    let mut follower = RulesReader::new(path.clone());
    assert_eq!(follower.read_updates().len(), 1);
    let mut written = Vec::new();
    for key in keys {
        let change = NetworkRules { removed_services: vec![key], ..NetworkRules::default() };
        writer.append(&change);
        if writer.is_current() {
            written.push(change);
        }
    }
    assert!(writer.verify(&fs::read(&path).expect("read")));

    File::options().append(true).open(&path).and_then(|mut file| file.write_all(damage)).expect("written");
    assert!(follower.read_updates().starts_with(&written));
    assert!(RulesReader::new(path).read_updates().get(1..).unwrap_or_default().starts_with(&written));
});
