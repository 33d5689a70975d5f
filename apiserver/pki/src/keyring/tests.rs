//! Tests of Secret encryption at rest, and of the key file format.

use minipod_proto::{Kind, v1::Object};

use super::*;
use crate::test_rng::TestRng;

#[test]
fn decryption_needs_an_unmodified_value_its_location_and_its_key() {
    let mut keys = Keyring::from(Key::derive("old"));
    assert!(keys.add(&Key::derive("new").into()) && !keys.add(&Key::derive("old").into()));
    for seed in 1..200 {
        let mut rng = TestRng(seed);
        let plain: Vec<u8> = (0..rng.roll(80)).map(|_| rng.roll(256) as u8).collect();
        let key = &keys.0[rng.roll(2) as usize];
        let value = key.encrypt(b"a", &plain).expect("encrypted");
        assert_ne!(key.encrypt(b"a", &plain).expect("encrypted"), value, "each value has its own nonce");
        assert!(is_encrypted(&value) && Object::decode_inner(Kind::Secret, &value).is_err());
        assert_eq!(keys.decrypt(b"a", &value), Some(plain), "seed {seed}");
        assert_eq!(keys.decrypt(b"b", &value).or(Key::derive("other").decrypt(b"a", &value)), None, "seed {seed}");

        for at in 0..value.len() {
            let mut changed = value.clone();
            changed[at] ^= 1 << rng.roll(8);
            assert_eq!(keys.decrypt(b"a", &changed).or(keys.decrypt(b"a", &value[..at])), None, "seed {seed}");
        }
    }
}

#[test]
fn a_file_is_read_as_it_was_written_and_a_damaged_line_is_named() {
    for seed in 1..500 {
        let mut rng = TestRng(seed);
        let keys = Keyring((0..=rng.roll(4)).map(|_| Key::new(std::array::from_fn(|_| rng.roll(256) as u8))).collect());
        let mut text = keys.to_text();
        assert_eq!(text.replace('\n', "\r\n\n").parse(), Ok(keys), "seed {seed}");
        let at = rng.roll(text.len() as u64) as usize;
        let line = text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1;
        text.insert(at, ['A', '=', 'ä', '\0'][rng.roll(4) as usize]);
        assert_eq!(text.parse::<Keyring>(), Err(KeyError::Line(line)), "seed {seed}");
    }
}
