//! Fuzzes the parsers for the kernel's socket tables. No line may cause a panic, and a parsed socket must survive a
//! round trip through formatting.
#![no_main]

// The parsers are private, and their crate would pull in the netlink libraries.
#[path = "../../nodeagent/network/src/services/socket_tables.rs"]
mod socket_tables;

use std::net::IpAddr;

use libfuzzer_sys::fuzz_target;
use socket_tables::{Bound, TCP_LISTENS, UDP_LISTENS, parse_sctp, parse_socket};

fn socket_line(local: &str, state: &str, inode: u32) -> String {
    format!("0: {local} 00000000:0000 {state} 00000000:00000000 00:00000000 00000000 0 0 {inode}")
}

fn printed(socket: &Bound, state: &str) -> String {
    let bytes = match socket.address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let (words, _) = bytes.as_chunks::<4>();
    let hex = words.iter().fold(String::new(), |hex, word| format!("{hex}{:08X}", u32::from_ne_bytes(*word)));
    socket_line(&format!("{hex}:{:04X}", socket.port), state, socket.inode)
}

fuzz_target!(|text: &str| {
    // Also embed the input in a valid line, so that the fuzzer reaches the address parser.
    for state in [TCP_LISTENS, UDP_LISTENS] {
        for line in [text.to_owned(), socket_line(text, state, 1)] {
            if let Some(socket) = parse_socket(&line, state) {
                assert_eq!(parse_socket(&printed(&socket, state), state), Some(socket));
            }
        }
    }
    for line in [text.to_owned(), format!("0 0 2 10 29 {text}")] {
        for (address, port) in parse_sctp(&line) {
            assert_eq!(parse_sctp(&format!("0 0 2 10 29 {port} 0 41 {address}")), [(address, port)]);
        }
    }
});
