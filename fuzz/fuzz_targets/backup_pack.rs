//! Fuzzes the parsers for pack file headers and file names, both of which nodes write to a backup repository. Each
//! accepted value must survive a round trip through its encoder.
#![no_main]
#![allow(dead_code, reason = "the included files have more than their parsers")]

#[path = "../../libs/backup/src/format/id.rs"]
mod id;
#[path = "../../libs/backup/src/format/pack.rs"]
mod pack;
#[path = "../../libs/backup/src/format/quoting.rs"]
mod quoting;

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let header = pack::sealed_header(bytes).unwrap_or(bytes);
    if let Some(slots) = pack::decode_header(header) {
        assert_eq!(pack::encode_header(&slots), header);
        assert!(slots.iter().all(|slot| (slot.range().end as u64) < pack::size(&slots)));
    }
    let name = quoting::unquote(&String::from_utf8_lossy(bytes)).unwrap_or_else(|| bytes.to_vec());
    assert_eq!(quoting::unquote(&quoting::quote(&name)), Some(name));
});
