//! The ACME and DNS credentials in the Secret `minipod-gateway-acme`. No message may show them, so these types have no
//! `Debug`.

use base64::{
    Engine,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use hickory_proto::rr::{Name, rdata::tsig::TsigAlgorithm};
use ring::hmac;

/// The TSIG key that signs DNS updates (RFC 8945).
#[derive(Clone)]
pub(crate) struct TsigKey {
    pub name: Name,
    pub algorithm: TsigAlgorithm,
    pub key: hmac::Key,
}

impl TsigKey {
    /// Parses `ALGORITHM:NAME:BASE64`, the format of `nsupdate -y`.
    pub fn read(text: &str) -> Option<TsigKey> {
        let (algorithm, rest) = text.split_once(':')?;
        let (name, secret) = rest.split_once(':').filter(|(name, secret)| !name.is_empty() && !secret.is_empty())?;
        let (algorithm, hash) = match algorithm.to_ascii_lowercase().as_str() {
            "hmac-sha256" => (TsigAlgorithm::HmacSha256, hmac::HMAC_SHA256),
            "hmac-sha384" => (TsigAlgorithm::HmacSha384, hmac::HMAC_SHA384),
            "hmac-sha512" => (TsigAlgorithm::HmacSha512, hmac::HMAC_SHA512),
            _ => return None,
        };
        let key = hmac::Key::new(hash, &BASE64_STANDARD.decode(secret).ok()?);
        Some(TsigKey { name: Name::from_ascii(name).ok()?, algorithm, key })
    }
}

/// The customer's account at a CA, to which a new ACME account is bound (RFC 8555, section 7.3.4).
#[derive(Clone)]
pub(crate) struct ExternalAccount {
    pub id: String,
    pub key: hmac::Key,
}

impl ExternalAccount {
    /// Parses `ID:KEY`. CAs hand out the key in either base64 alphabet, with or without padding.
    pub fn read(text: &str) -> Option<ExternalAccount> {
        let (id, key) = text.rsplit_once(':').filter(|(id, key)| !id.is_empty() && !key.is_empty())?;
        let key = BASE64_URL_SAFE_NO_PAD.decode(key.trim_end_matches('=').replace('+', "-").replace('/', "_")).ok()?;
        Some(ExternalAccount { id: id.to_owned(), key: hmac::Key::new(hmac::HMAC_SHA256, &key) })
    }
}

/// A user name and password for HTTP basic authentication.
#[derive(Clone)]
pub(crate) struct BasicAuth {
    pub user: String,
    pub password: String,
}

impl BasicAuth {
    /// Parses `USER:PASSWORD`.
    pub fn read(text: &str) -> Option<BasicAuth> {
        text.split_once(':').map(|(user, password)| BasicAuth { user: user.to_owned(), password: password.to_owned() })
    }
}
