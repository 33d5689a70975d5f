//! Fuzzes the parser of the packets that a node holds for a sleeping workload. No packet may make it panic, and the
//! bytes that the kernel does not copy must not matter.
#![no_main]

// The parser is private, and its crate would bring the libraries for netlink along.
#[path = "../../nodeagent/network/src/sleep/ip_header.rs"]
mod ip_header;

use ip_header::source_and_destination;
use libfuzzer_sys::fuzz_target;

const COPIED_BYTES: usize = 64;

fuzz_target!(|packet: &[u8]| {
    assert_eq!(source_and_destination(packet), source_and_destination(&packet[..packet.len().min(COPIED_BYTES)]));
});
