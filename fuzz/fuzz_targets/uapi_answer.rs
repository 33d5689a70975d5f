//! Fuzzes the parser of wireguard-go's UAPI responses. It must not panic, each CIDR must be valid, and a truncated
//! response must not parse as a different one.
#![no_main]

// The parser is private, and its crate would pull in the netlink libraries.
#[path = "../../nodeagent/network/src/encryption/device/uapi_answer.rs"]
mod uapi_answer;

use libfuzzer_sys::fuzz_target;
use uapi_answer::parse_response;

fuzz_target!(|text: &str| {
    // Also embed the input in a valid response, so that the fuzzer reaches the peer parser.
    let peer = format!("public_key={}\n", "ab".repeat(32));
    for start in ["", &peer, &format!("{peer}allowed_ip="), &format!("{peer}endpoint=")] {
        let whole = format!("{start}{text}\nerrno=0\n");
        let Ok(answer) = parse_response(&whole) else { continue };
        assert!(answer.peers.iter().flat_map(|peer| &peer.allowed).all(|(_, prefix)| *prefix <= 32));
        if let Ok(cut) = parse_response(&whole[..whole.len() - 1]) {
            assert_eq!(cut, answer);
        }
    }
});
