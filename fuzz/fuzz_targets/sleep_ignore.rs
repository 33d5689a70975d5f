//! Fuzzes the annotations that list traffic to ignore when deciding whether a workload is idle. The parser must not
//! panic, and an accepted CIDR must contain its own address.
#![no_main]

use std::net::IpAddr;

use libfuzzer_sys::fuzz_target;
use minipod_proto::sleep_ignore::{CLIENTS, Client, Ignored, PATHS, PORTS};
use minipod_proto::v1::ObjectMeta;

fuzz_target!(|text: &str| {
    let annotations = [PORTS, PATHS, CLIENTS].map(|name| (name.to_owned(), text.to_owned())).into();
    for entry in Ignored::of(&ObjectMeta { annotations, ..ObjectMeta::default() }).clients {
        let client = Client::parse(&entry).expect("an accepted entry");
        if let Client::Range(IpAddr::V4(address), _) = &client {
            assert!(client.addresses().is_some_and(|range| range.contains(address)));
        }
    }
});
