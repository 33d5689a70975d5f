//! Reads the header of basic authentication, and checks a password against the hashes that `htpasswd` writes.

use base64::{Engine, engine::general_purpose::STANDARD};
use md5::{Digest, Md5};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use subtle::ConstantTimeEq;

/// The highest cost of bcrypt. It takes about a second, and each step doubles that.
const BCRYPT_COST: u32 = 14;
/// The longest password. `htpasswd` allows 255 bytes, and the time of Apache's MD5 grows with the length.
const PASSWORD_BYTES: usize = 255;

/// The user and the password in a header `Authorization`.
pub fn credentials(header: &[u8]) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = header.split_at_checked(6)?;
    if !scheme.eq_ignore_ascii_case(b"basic ") {
        return None;
    }
    let mut user = STANDARD.decode(encoded.trim_ascii()).ok()?;
    let colon = user.iter().position(|byte| *byte == b':')?;
    let password = user.split_off(colon + 1);
    user.pop();
    Some((String::from_utf8(user).ok()?, password)).filter(|(_, password)| password.len() <= PASSWORD_BYTES)
}

/// Whether the password matches this hash. No password matches a hash of an unknown kind. The comparison takes constant
/// time.
pub fn verify(password: &[u8], hash: &str) -> bool {
    if let Some(encoded) = hash.strip_prefix("{SHA}") {
        let computed = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password));
        computed.as_bytes().ct_eq(encoded.as_bytes()).into()
    } else if let Some((salt, encoded)) = hash.strip_prefix("$apr1$").and_then(|rest| rest.split_once('$')) {
        salt.len() <= 8 && bool::from(apr1(password, salt.as_bytes()).ct_eq(encoded.as_bytes()))
    } else {
        let is_bcrypt = hash.is_ascii() && ["$2y$", "$2a$", "$2b$"].iter().any(|start| hash.starts_with(start));
        let cost = hash.get(4..6).and_then(|cost| cost.parse::<u32>().ok());
        is_bcrypt && cost.is_some_and(|cost| cost <= BCRYPT_COST) && bcrypt::verify(password, hash).unwrap_or(false)
    }
}

/// The 22 characters of Apache's variant of MD5-crypt.
fn apr1(password: &[u8], salt: &[u8]) -> Vec<u8> {
    const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mixed = Md5::digest([password, salt, password].concat());
    let mut first = [password, b"$apr1$", salt].concat();
    first.extend(mixed.iter().cycle().take(password.len()));
    let mut bits = password.len();
    while bits > 0 {
        first.push(if bits & 1 == 1 { 0 } else { password[0] });
        bits >>= 1;
    }

    let mut sum = Md5::digest(first);
    for round in 0..1_000 {
        let (start, end) = if round % 2 == 1 { (password, &sum[..]) } else { (&sum[..], password) };
        let salt = if round % 3 == 0 { &[] } else { salt };
        let middle = if round % 7 == 0 { &[] } else { password };
        sum = Md5::new().chain_update(start).chain_update(salt).chain_update(middle).chain_update(end).finalize();
    }

    let groups: [&[usize]; 6] = [&[0, 6, 12], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]];
    let mut encoded = Vec::new();
    for group in groups {
        let number = group.iter().fold(0, |number, index| number << 8 | usize::from(sum[*index]));
        encoded.extend((0..=group.len()).map(|digit| ALPHABET[number >> (6 * digit) & 63]));
    }

    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hashes of `open sesame, and be quick`, made by OpenSSL and by libcrypt.
    const HASHES: [&str; 3] = [
        "$apr1$Qx7/a.Zk$C1PSez/z./JyWtTCihG.X0",
        "{SHA}T2GswOlu9k6apSCXl1abwFJKF34=",
        "$2y$04$abcdefghijklmnopqrstuunSXrRtdevra2Ie8Y3UELXMxvQ3ifYGy",
    ];
    const PASSWORD: &[u8] = b"open sesame, and be quick";

    #[test]
    fn only_the_correct_password_matches_and_a_corrupt_hash_never_does() {
        let mut random = fastrand::Rng::with_seed(1);
        for hash in HASHES {
            assert!(verify(PASSWORD, hash), "{hash}");
            assert!(!verify(b"open sesame", hash) && !verify(b"", hash), "{hash}");
            for _ in 0..30 {
                let mut damaged = hash.to_owned();
                let at = random.usize(..hash.len());
                match random.u8(..3) {
                    0 => damaged.truncate(at),
                    1 => damaged.insert(at, ['$', 'ä', '9'][random.usize(..3)]),
                    _ => drop(damaged.remove(at)),
                }
                assert!(!verify(PASSWORD, &damaged), "{damaged}");
            }
        }

        assert!(!verify(PASSWORD, &HASHES[2].replace("$04$", "$31$")));
        assert!(!verify(b"plain", "plain"));
    }

    #[test]
    fn a_header_has_a_user_and_a_password() {
        let header = |text: &str| format!("bAsIc  {}", STANDARD.encode(text));
        assert_eq!(credentials(header("a:b:c").as_bytes()), Some(("a".to_owned(), b"b:c".to_vec())));
        for bad in [header("a"), header(&format!("a:{}", "b".repeat(256))), "Basic !".into(), "Bearer YTpi".into()] {
            assert_eq!(credentials(bad.as_bytes()), None, "{bad}");
        }
    }
}
