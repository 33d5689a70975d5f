//! The Rabin fingerprint for content-defined chunking: a 64-byte window, read as a polynomial over GF(2), modulo the
//! repository's polynomial.
//!
//! A chunk may end where the low 20 bits of the fingerprint are zero.

use crate::format::cipher::random;

pub(crate) const WINDOW_BYTES: usize = 64;
const DEGREE: u32 = 53;
const BOUNDARY_MASK: u64 = (1 << 20) - 1;
/// Each fingerprint depends on the previous one, so searching four lanes of a block at once keeps the CPU pipeline
/// busy.
const LANE_BYTES: usize = 16 << 10;
/// The search is fastest on one window plus this many bytes.
pub(crate) const BLOCK_BYTES: usize = 4 * LANE_BYTES;

/// Each bit is a coefficient.
#[derive(Clone, Copy)]
pub(crate) struct Polynomial(pub u64);

impl Polynomial {
    pub(crate) fn parse(hexadecimal: &str) -> Option<Polynomial> {
        u64::from_str_radix(hexadecimal, 16).ok().filter(|bits| bits >> DEGREE == 1).map(Polynomial)
    }

    pub(crate) fn random() -> Polynomial {
        loop {
            let candidate = Polynomial(u64::from_le_bytes(random()) >> (64 - DEGREE) | 1 << DEGREE | 1);
            if candidate.is_irreducible() {
                return candidate;
            }
        }
    }

    /// 53 is prime. So the factors of x^(2^53) - x are x, x + 1 and the irreducible polynomials of that degree.
    fn is_irreducible(self) -> bool {
        const X: u64 = 0b10;
        (0..DEGREE).fold(X, |power, _| self.multiply(power, power)) == X
    }

    /// Multiplies a remainder by x to the power of `bits`.
    fn shift(self, remainder: u64, bits: u32) -> u64 {
        (0..bits).fold(remainder, |remainder, _| (remainder << 1) ^ ((remainder >> (DEGREE - 1)) * self.0))
    }

    fn multiply(self, a: u64, b: u64) -> u64 {
        (0..DEGREE).rev().fold(0, |product, bit| self.shift(product, 1) ^ ((b >> bit & 1) * a))
    }
}

pub(crate) struct Rabin {
    /// Replaces the byte that a shift moves beyond the degree by its remainder.
    overflow: [u64; 256],
    /// Removes the byte that has just left the window.
    leaving: [u64; 256],
}

impl Rabin {
    pub(crate) fn new(polynomial: Polynomial) -> Rabin {
        Rabin {
            overflow: std::array::from_fn(|byte| polynomial.shift(byte as u64, DEGREE) | (byte as u64) << DEGREE),
            leaving: std::array::from_fn(|byte| polynomial.shift(byte as u64, WINDOW_BYTES as u32 * 8)),
        }
    }

    #[inline(always)]
    fn slide(&self, fingerprint: u64, old: u8, new: u8) -> u64 {
        (fingerprint << 8 | u64::from(new))
            ^ self.leaving[usize::from(old)]
            ^ self.overflow[usize::from((fingerprint >> (DEGREE - 8)) as u8)]
    }

    fn first_fingerprint(&self, bytes: &[u8]) -> u64 {
        bytes[..WINDOW_BYTES].iter().fold(0, |fingerprint, byte| self.slide(fingerprint, 0, *byte))
    }

    /// The start of the first window that ends a chunk. The last window does not count: it begins the next search.
    pub(crate) fn find_boundary(&self, bytes: &[u8]) -> Option<usize> {
        if bytes.try_into().is_ok_and(|block| !self.has_boundary(block)) {
            return None;
        }
        let mut fingerprint = self.first_fingerprint(bytes);
        bytes.iter().zip(&bytes[WINDOW_BYTES..]).position(|(old, new)| {
            let is_boundary = fingerprint & BOUNDARY_MASK == 0;
            fingerprint = self.slide(fingerprint, *old, *new);
            is_boundary
        })
    }

    fn has_boundary(&self, block: &[u8; WINDOW_BYTES + BLOCK_BYTES]) -> bool {
        let mut fingerprints = [0, 1, 2, 3].map(|lane| self.first_fingerprint(&block[lane * LANE_BYTES..]));
        for step in 0..LANE_BYTES {
            for (lane, fingerprint) in fingerprints.iter_mut().enumerate() {
                if *fingerprint & BOUNDARY_MASK == 0 {
                    return true;
                }
                let start = lane * LANE_BYTES + step;
                *fingerprint = self.slide(*fingerprint, block[start], block[start + WINDOW_BYTES]);
            }
        }

        false
    }
}
