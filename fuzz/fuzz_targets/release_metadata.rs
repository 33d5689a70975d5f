//! Fuzzes the parsers of a release's checksums, versions and public keys. No input may make them panic, or name a file
//! outside of the release. The order of two versions must not depend on the side from which they are compared.
#![no_main]

use libfuzzer_sys::fuzz_target;
use minipod_release::{Checksums, PublicKey, Version};

fuzz_target!(|input: (&str, &str, &[u8])| {
    let (first, second, file) = input;
    if let Ok(checksums) = Checksums::parse(file) {
        assert!(!checksums.archive_name("amd64").contains('/'));
    }
    let _ = PublicKey::from_pem(&String::from_utf8_lossy(file));

    if let (Ok(first), Ok(second)) = (first.parse::<Version>(), second.parse::<Version>()) {
        assert_eq!(first.cmp(&second), second.cmp(&first).reverse());
    }
});
