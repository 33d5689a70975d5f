//! Fuzzes the header filter in front of the device plugin registration socket. No input may make it panic, and a second
//! pass must change nothing.
#![no_main]

// The filter is private, and its crate would pull in the whole node agent.
#[path = "../../nodeagent/src/devices/headers.rs"]
mod headers;

use std::pin::pin;
use std::task::{Context, Waker};

use libfuzzer_sys::fuzz_target;

fn filtered(bytes: &[u8]) -> Vec<u8> {
    let mut output = Vec::new();
    assert!(pin!(headers::replace(bytes, &mut output)).poll(&mut Context::from_waker(Waker::noop())).is_ready());
    output
}

fuzz_target!(|bytes: &[u8]| {
    let once = filtered(bytes);
    assert_eq!(filtered(&once), once);
});
