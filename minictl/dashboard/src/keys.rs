//! Authentication for the dashboard. The printed URL contains a single-use *key*. The browser exchanges it for a
//! session *token*, which it sends with every data request.

use std::cell::RefCell;

use minictl_core::error::CliError;
use ring::rand::{SecureRandom, SystemRandom};
use subtle::ConstantTimeEq;

/// How long a key is valid: long enough to set up an SSH tunnel.
pub const LIFETIME_MS: u64 = 15 * 60_000;
const SECRET_BYTES: usize = 16;

/// This process's session token, and the newest key.
pub struct AccessKeys {
    token: String,
    /// The unused key, and its expiry on the `boot_ms` clock.
    key: RefCell<Option<(String, u64)>>,
}

impl AccessKeys {
    pub fn new() -> Result<AccessKeys, CliError> {
        Ok(AccessKeys { token: secret()?, key: RefCell::default() })
    }

    /// Generates a key, which replaces the earlier one.
    pub fn renew(&self, now_ms: u64) -> Result<String, CliError> {
        let key = secret()?;
        self.key.replace(Some((key.clone(), now_ms + LIFETIME_MS)));
        Ok(key)
    }

    /// Exchanges the correct key for the token. A wrong key does not consume the correct one.
    pub fn exchange(&self, offered: &[u8], now_ms: u64) -> Option<&str> {
        let used = self.key.borrow_mut().take_if(|(key, end_ms)| is_equal(key, offered) && now_ms < *end_ms);
        used.map(|_| self.token.as_str())
    }

    pub fn is_token(&self, offered: &[u8]) -> bool {
        is_equal(&self.token, offered)
    }
}

fn is_equal(secret: &str, offered: &[u8]) -> bool {
    secret.as_bytes().ct_eq(offered).into()
}

fn secret() -> Result<String, CliError> {
    let mut bytes = [0; SECRET_BYTES];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| CliError::FailedWithoutHint("make a key: the kernel gives no random numbers".to_owned()))?;
    Ok(hex::encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_key_works_once_and_in_time() {
        let keys = AccessKeys::new().expect("keys");
        assert_eq!(keys.exchange(b"", 0), None);
        let [replaced, newest] = [0, 5].map(|now_ms| keys.renew(now_ms).expect("a key"));
        for (wrong, now_ms) in [(replaced.as_str(), 5), (&newest[1..], 5), (&keys.token, 5), (&newest, 5 + LIFETIME_MS)]
        {
            assert_eq!(keys.exchange(wrong.as_bytes(), now_ms), None, "{wrong} at {now_ms}");
        }

        let token = keys.exchange(newest.as_bytes(), LIFETIME_MS).expect("a token");
        assert!(keys.is_token(token.as_bytes()) && !keys.is_token(newest.as_bytes()) && !keys.is_token(b""));
        assert_eq!(keys.exchange(newest.as_bytes(), 5), None);
    }
}
