//! Seeded random tests of the parsers for restic's formats.

use std::num::NonZeroU32;

use fastrand::Rng;

use super::{
    blob::{BlobContent, MAX_CHUNK_BYTES},
    cipher::Cipher,
    directory::{Encoder, Nodes},
    id::Id,
    pack::{self, Key, Kind, Slot},
    quoting::{quote, unquote},
};

#[test]
fn a_header_is_read_as_it_was_written_or_refused() {
    for seed in 0..2000 {
        let mut random = Rng::with_seed(seed);
        let mut slots = Vec::new();
        let mut offset = 0;
        for _ in 0..random.usize(1..5) {
            let kind = [Kind::Data, Kind::Tree][random.usize(..2)];
            let length = random.u32(..1 << 29);
            let uncompressed_length = NonZeroU32::new(random.u32(..3));
            slots.push(Slot { id: Id([random.u8(..); 32]), kind, offset, length, uncompressed_length });
            offset += length;
        }

        let mut header = pack::encode_header(&slots);
        assert_eq!(pack::decode_header(&header), Some(slots), "seed {seed}");
        assert_eq!(pack::decode_header(&header[..header.len() - random.usize(1..37)]), None, "seed {seed}");

        let position = random.usize(..header.len());
        header[position] = random.u8(..);
        assert!(pack::decode_header(&header).is_none_or(|slots| pack::encode_header(&slots) == header), "seed {seed}");
    }
}

#[test]
fn any_name_survives_its_quoting() {
    let mut random = Rng::with_seed(1);
    for _ in 0..5000 {
        let name: Vec<u8> = (0..8).map(|_| *random.choice(b"\\\"\n\x07xu0a\xc3\xbc\xff").unwrap()).collect();
        assert_eq!(unquote(&quote(&name)), Some(name));
    }
    assert_eq!(unquote(r"\a\b\t\v\f\r\u00fc\U0001f600").unwrap(), "\x07\x08\t\x0b\x0c\r\u{fc}\u{1f600}".as_bytes());
    for wrong in ["\\", "\\x1", "\\q", "\\ud800", "\\\u{fc}", "\\x1\u{fc}"] {
        assert_eq!(unquote(wrong), None, "{wrong}");
    }
}

#[test]
fn a_large_directory_stays_compressed_and_is_read_whole() {
    let mut random = Rng::with_seed(1);
    let lengths = (0..3000).map(|number| if number == 1500 { MAX_CHUNK_BYTES / 2 } else { random.usize(..4000) });
    let written: Vec<_> = lengths.map(|length| (length, "]".repeat(length))).collect();
    let mut encoder = Encoder::new(true);
    written.iter().for_each(|node| encoder.push(node).unwrap());

    let (id, content) = encoder.finish().unwrap();
    let cipher = Cipher::new(&[1; 64]);
    let sealed = content.seal(Key(id, Kind::Tree), &cipher);
    let slot = Slot { id, kind: Kind::Tree, offset: 0, length: 0, uncompressed_length: sealed.uncompressed_length };
    assert!(BlobContent::open(&sealed.bytes, &Slot { id: Id([0; 32]), ..slot }, &cipher).is_none());
    assert!(
        BlobContent::open(&sealed.bytes, &Slot { uncompressed_length: NonZeroU32::new(9), ..slot }, &cipher).is_none()
    );

    let content = BlobContent::open(&sealed.bytes, &slot, &cipher).unwrap();
    assert!(content.held_bytes() < 100_000);
    let mut nodes = Nodes::new(content).unwrap();
    assert!(std::iter::from_fn(|| nodes.next::<(usize, String)>().unwrap()).eq(written));
}

#[test]
fn a_truncated_directory_is_reported_as_corrupt() {
    let json = br#"{"nodes":[{"a":1},{"a":[2]}"#;
    for length in 0..=json.len() {
        let read = Nodes::new(BlobContent::Plain(json[..length].to_vec())).and_then(|mut nodes| {
            while nodes.next::<serde::de::IgnoredAny>()?.is_some() {}
            Ok(())
        });
        assert!(read.is_err_and(|error| error.is_damage()), "{length}");
    }
}
