//! Fuzzes the parsers for kernel counters. No input may cause a panic, and parsed counters must survive a round trip
//! through formatting.
#![no_main]

// Depending on the parsers' crate would pull in the whole node agent.
#[path = "../../nodeagent/src/node/kernel_tables.rs"]
mod kernel_tables;

use kernel_tables::{DeviceIo, Traffic, device_io, interface, numbers};
use libfuzzer_sys::fuzz_target;

fn printed(traffic: Traffic) -> String {
    format!("{} {} {} {} 0 0 0 0", traffic.bytes, traffic.packets, traffic.errors, traffic.dropped)
}

fuzz_target!(|text: &str| {
    let [a, b] = numbers(text, ["a", "b"]);
    assert_eq!(numbers(&format!("b {b}\na {a}"), ["a", "b"]), [a, b]);
    if let Some((name, found)) = interface(text) {
        let line = format!("{name}: {} {}", printed(found.receive), printed(found.transmit));
        assert_eq!(interface(&line), Some((name, found)));
    }
    if let Some(io) = device_io(&format!("{text} rbytes=1 wbytes=2 rios=3 wios=4")) {
        let DeviceIo { major, minor, read_bytes, written_bytes, reads, writes } = io;
        let line = format!("{major}:{minor} rbytes={read_bytes} wbytes={written_bytes} rios={reads} wios={writes}");
        assert_eq!(device_io(&line), Some(io));
    }
});
