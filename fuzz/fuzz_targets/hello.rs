//! Fuzzes the parser of the hello packets with which node agents probe encrypted paths. No packet may make it panic,
//! and a relay that forwards one must not change its meaning.
#![no_main]

// The parser is private, and its crate would pull in the netlink libraries.
#[path = "../../nodeagent/network/src/encryption/paths/hello.rs"]
mod hello;

use hello::Hello;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|packet: &[u8]| {
    if let Some(hello) = Hello::parse(packet) {
        assert_eq!(Hello::parse(&hello.encode()), Some(hello));
    }
});
