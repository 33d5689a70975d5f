//! Join tokens: a single string with which a new machine finds the cluster, verifies its identity, and proves that it
//! may join.
//!
//! The format is `ID.SECRET:FINGERPRINT@HOST:PORT[,HOST:PORT…]`. The part `ID.SECRET` is a *bootstrap token*, as in
//! Kubernetes. `FINGERPRINT` is the SHA-256 of the cluster CA certificate.

use std::{fmt, str::FromStr};

use ring::rand::{SecureRandom, SystemRandom};

/// The characters allowed in a bootstrap token's ID and secret, as in Kubernetes.
const ALPHABET: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
const ID_LENGTH: usize = 6;
const SECRET_LENGTH: usize = 16;

/// A bootstrap token. The id may be shown, the secret may not.
#[derive(Clone, PartialEq, Eq)]
pub struct BootstrapToken {
    /// Identifies the token in lists.
    pub id: String,
    /// Proves that the caller has the token.
    pub secret: String,
}

/// Everything that a machine needs to join a cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// Proves that the machine may join.
    pub bootstrap: BootstrapToken,
    /// The SHA-256 of the cluster CA certificate. The machine sends the secret only to a server whose CA has this
    /// fingerprint.
    pub authority: [u8; 32],
    /// Addresses of API servers, `HOST:PORT`, at least one.
    pub servers: Vec<String>,
}

/// Why a string is not a valid token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text is not a join token.
    #[error("this is no join token: {0}; `minictl token create` prints one")]
    Join(&'static str),
    /// The text is not a bootstrap token.
    #[error("this is no bootstrap token: want 6 characters, a dot and 16 characters, such as abcdef.0123456789abcdef")]
    Bootstrap,
}

impl BootstrapToken {
    /// Generates a new token; `None` if the system's random number generator fails.
    #[must_use]
    pub fn generate() -> Option<BootstrapToken> {
        let random = SystemRandom::new();
        let mut letters = String::with_capacity(ID_LENGTH + SECRET_LENGTH);
        while letters.len() < ID_LENGTH + SECRET_LENGTH {
            let mut bytes = [0; 32];
            random.fill(&mut bytes).ok()?;
            // Avoid modulo bias by using only byte values below 252, which is a multiple of 36.
            let indices = bytes.iter().filter(|byte| **byte < 252).map(|byte| usize::from(*byte) % ALPHABET.len());
            letters.extend(indices.filter_map(|index| ALPHABET.get(index)).map(|letter| char::from(*letter)));
        }

        let (id, rest) = letters.split_at(ID_LENGTH);
        Some(BootstrapToken { id: id.to_owned(), secret: rest.chars().take(SECRET_LENGTH).collect() })
    }
}

impl fmt::Display for BootstrapToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.id, self.secret)
    }
}

impl fmt::Debug for BootstrapToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BootstrapToken({})", self.id)
    }
}

impl FromStr for BootstrapToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<BootstrapToken, TokenError> {
        let is_part = |part: &str, length| part.len() == length && part.bytes().all(|byte| ALPHABET.contains(&byte));
        match text.split_once('.') {
            Some((id, secret)) if is_part(id, ID_LENGTH) && is_part(secret, SECRET_LENGTH) => {
                Ok(BootstrapToken { id: id.to_owned(), secret: secret.to_owned() })
            }
            _ => Err(TokenError::Bootstrap),
        }
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}@{}", self.bootstrap, hex::encode(self.authority), self.servers.join(","))
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({})", self.bootstrap.id)
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<JoinToken, TokenError> {
        let (secret, servers) = text.trim().split_once('@').ok_or(TokenError::Join("the part after @ is missing"))?;
        let (bootstrap, authority) = secret.split_once(':').ok_or(TokenError::Join("there is no ':'"))?;
        let authority = hex::FromHex::from_hex(authority)
            .map_err(|_| TokenError::Join("the CA's fingerprint has not 64 hexadecimal digits"))?;
        let servers: Vec<String> = servers.split(',').map(str::to_owned).collect();
        let is_address = |server: &String| {
            let port =
                server.rsplit_once(':').and_then(|(host, port)| port.parse::<u16>().ok().filter(|_| !host.is_empty()));
            port.is_some_and(|port| port > 0)
        };
        if !servers.iter().all(is_address) {
            return Err(TokenError::Join("a server is not HOST:PORT"));
        }

        Ok(JoinToken { bootstrap: bootstrap.parse()?, authority, servers })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_tokens_round_trip() {
        for _ in 0..100 {
            let bootstrap = BootstrapToken::generate().expect("randomness");
            assert_eq!(bootstrap.to_string().parse(), Ok(bootstrap.clone()));
            let token = JoinToken {
                bootstrap,
                authority: [0xa5; 32],
                servers: vec!["10.0.0.1:6443".to_owned(), "[fe80::1]:6443".to_owned()],
            };
            assert_eq!(token.to_string().parse(), Ok(token.clone()));
            assert!(!format!("{token:?}").contains(&token.bootstrap.secret));
        }
    }

    #[test]
    fn an_invalid_token_error_gives_the_reason() {
        let secret = "abcdef.0123456789abcdef";
        let digits = "00".repeat(32);
        for (text, why) in [
            (String::new(), "after @"),
            (secret.to_owned(), "after @"),
            (format!("{secret}@a:1"), "no ':'"),
            (format!("{secret}:{}@a:1", "0".repeat(63)), "64 hexadecimal"),
            (format!("{secret}:{}@a:1", "é".repeat(32)), "64 hexadecimal"),
            (format!("{secret}:{}@a:1", "+1".repeat(32)), "64 hexadecimal"),
            (format!("{secret}:{digits}@a"), "HOST:PORT"),
            (format!("{secret}:{digits}@a:0"), "HOST:PORT"),
            (format!("{secret}:{digits}@a:1,"), "HOST:PORT"),
            (format!("ABCDEF.0123456789abcdef:{digits}@a:1"), "no bootstrap token"),
            (format!("abcdef.0123456789abcde:{digits}@a:1"), "no bootstrap token"),
        ] {
            let said = text.parse::<JoinToken>().expect_err(&text).to_string();
            assert!(said.contains(why), "{text:?}: {said}");
        }
    }
}
