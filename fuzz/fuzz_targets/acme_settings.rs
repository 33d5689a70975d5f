//! Fuzzes the parsers for ACME settings and credentials. Each validation error must be one short line.
#![no_main]

use libfuzzer_sys::fuzz_target;
use minipod_apiserver_certificates::Settings;

fuzz_target!(|text: &str| {
    for unset in ["acme-dns-server", "acme-dns-url"] {
        let value = |key: &str| (key != unset).then_some(if key == "acme-challenge" { "dns-01" } else { text });
        for problem in Settings::read(&value, &value).problems {
            assert!(problem.len() < 300 && !problem.contains(char::is_control));
        }
    }
});
