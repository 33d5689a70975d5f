//! Fuzzes the parser for packets that a node queues while their destination workload is asleep (paused or scaled to
//! zero). No packet may make it panic, and bytes that the kernel does not copy to user space must not affect the
//! result.
#![no_main]

// The parser is private, and its crate would pull in the netlink libraries.
#[path = "../../nodeagent/network/src/sleep/ip_header.rs"]
mod ip_header;

use ip_header::source_and_destination;
use libfuzzer_sys::fuzz_target;

const COPIED_BYTES: usize = 64;

fuzz_target!(|packet: &[u8]| {
    assert_eq!(source_and_destination(packet), source_and_destination(&packet[..packet.len().min(COPIED_BYTES)]));
});
