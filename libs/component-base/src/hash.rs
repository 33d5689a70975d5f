//! A hash that is the same in every process and every release, which the standard library's hasher does not promise.
//! Its results are part of stored object names and file formats, so the algorithm must never change.

use std::hash::Hasher;

use fnv::FnvHasher;

/// The 64-bit FNV-1a hash of `bytes`. It is not collision-resistant.
#[must_use]
pub fn fnv1a(bytes: impl IntoIterator<Item = u8>) -> u64 {
    let mut hasher = FnvHasher::default();
    for byte in bytes {
        hasher.write_u8(byte);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_the_published_test_vectors() {
        assert_eq!(fnv1a("".bytes()), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv1a("a".bytes()), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(fnv1a("foobar".bytes()), 0x8594_4171_f739_67e8);
    }
}
