//! ServiceAccount tokens: JSON Web Tokens (RFC 7519) with Kubernetes' claims, signed with ES256.
//!
//! [`TokenKey`] signs and verifies tokens. A token can be *bound* to a pod, a Secret or a node, and is then valid only
//! while that object exists. The API server checks that the object and the service account exist; this module does not.

use minipod_proto::base64;
use rcgen::KeyPair;
use ring::{
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, UnparsedPublicKey,
    },
};
use rustls::pki_types::{PrivatePkcs8KeyDer, pem::PemObject};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::authority::CLOCK_SKEW;

/// The issuer of all tokens. It is also the audience of tokens that are meant for the API server. The value is
/// Kubernetes' default.
pub const API: &str = "https://kubernetes.default.svc.cluster.local";

/// The data key that holds the token in a ServiceAccount token Secret.
pub const SECRET_KEY: &str = "token";

/// A token's JWT claims.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The services that may accept the token.
    pub aud: Vec<String>,
    /// The expiry time, in Unix seconds. Tokens stored in a token Secret do not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exp: Option<i64>,
    /// The time of issue, seconds since 1970.
    pub iat: i64,
    /// The issuer, [`API`].
    pub iss: String,
    /// A random id of the token.
    pub jti: String,
    /// The service account, and the object that the token is bound to.
    #[serde(rename = "kubernetes.io")]
    pub kubernetes: BoundObjects,
    /// The time from which the token is valid ("not before"), seconds since 1970.
    pub nbf: i64,
    /// The user name of the service account: `system:serviceaccount:NAMESPACE:NAME`.
    pub sub: String,
}

/// The service account of a token, and the objects that the token is bound to.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs)]
pub struct BoundObjects {
    pub namespace: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<ObjectId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<ObjectId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<ObjectId>,
    pub serviceaccount: ObjectId,
    /// The id of the datastore's latest restore when the token was issued. Empty if there was none.
    #[serde(rename = "minipod.dev/restore", skip_serializing_if = "String::is_empty")]
    pub restore: String,
    /// For a non-expiring token, its SHA-256, added by the API server. The token is revoked once `secret` stops
    /// containing it.
    #[serde(skip)]
    pub digest: Option<[u8; 32]>,
}

/// The name and uid of an object.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct ObjectId {
    pub name: String,
    pub uid: String,
}

/// Why a token is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The string is not a token that this cluster has signed.
    #[error("the token is not one of this cluster")]
    Foreign,
    /// The token has expired.
    #[error("the token has expired; get a new one: minictl create token NAME")]
    Expired,
    /// The token was issued while the clock was ahead, or the clock is behind now.
    #[error("the token is not valid yet; correct the API server's clock, or get a new one: minictl create token NAME")]
    NotYetValid,
    /// The token is for a different audience.
    #[error("the token is for {0}, not for this service")]
    Audience(String),
}

/// The key file cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("the key for tokens of service accounts is no P-256 key in PEM (PKCS 8): {0}")]
pub struct TokenKeyError(String);

/// The key that signs the tokens of a cluster.
pub struct TokenKey {
    pair: EcdsaKeyPair,
    id: String,
}

impl TokenKey {
    /// Generates a new private key, and returns it as PEM.
    ///
    /// # Errors
    /// When the system's random number generator fails.
    pub fn generate() -> Result<String, TokenKeyError> {
        Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .map_err(|error| TokenKeyError(error.to_string()))?
            .serialize_pem())
    }

    /// Reads a key.
    ///
    /// # Errors
    /// When the text is not a P-256 key in PKCS #8 PEM.
    pub fn from_pem(pem: &str) -> Result<TokenKey, TokenKeyError> {
        let der =
            PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| TokenKeyError(error.to_string()))?;
        let pair =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, der.secret_pkcs8_der(), &SystemRandom::new());
        let pair = pair.map_err(|error| TokenKeyError(error.to_string()))?;
        let id = encode(&Sha256::digest(pair.public_key().as_ref()));
        Ok(TokenKey { pair, id })
    }

    /// Signs a token with these claims; `None` if the system's random number generator fails.
    #[must_use]
    pub fn sign(&self, claims: &Claims) -> Option<String> {
        let head = json!({"alg": "ES256", "kid": self.id, "typ": "JWT"}).to_string();
        let body = serde_json::to_string(claims).ok()?;
        let signed = format!("{}.{}", encode(head.as_bytes()), encode(body.as_bytes()));
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes()).ok()?;
        Some(format!("{signed}.{}", encode(signature.as_ref())))
    }

    /// Checks the signature and the expiry of a token, and that it is meant for one of `audiences`.
    ///
    /// # Errors
    /// When one of these checks fails.
    pub fn verify(&self, token: &str, audiences: &[&str], now_s: i64) -> Result<Claims, TokenError> {
        let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Foreign)?;
        let signature = decode(signature).ok_or(TokenError::Foreign)?;

        // Always verifies with ES256 and ignores the algorithm in the token's header, because the cluster signs only
        // with ES256.
        let public = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, self.pair.public_key().as_ref());
        public.verify(signed.as_bytes(), &signature).map_err(|_| TokenError::Foreign)?;
        let body = signed.split_once('.').and_then(|(_, body)| decode(body)).ok_or(TokenError::Foreign)?;
        let claims: Claims = serde_json::from_slice(&body).map_err(|_| TokenError::Foreign)?;
        if claims.exp.is_some_and(|exp| exp <= now_s) {
            return Err(TokenError::Expired);
        }

        // Such a token would last much longer than requested. A pod-bound token still becomes invalid when its pod is
        // deleted.
        if claims.exp.is_some() && claims.kubernetes.pod.is_none() && is_from_future(claims.nbf, now_s) {
            return Err(TokenError::NotYetValid);
        }
        if !claims.aud.iter().any(|own| audiences.contains(&own.as_str())) {
            return Err(TokenError::Audience(claims.aud.join(", ")));
        }

        Ok(claims)
    }

    /// The public key as a JSON Web Key Set (RFC 7517), with which other services can verify tokens themselves.
    #[must_use]
    pub fn public_keys(&self) -> serde_json::Value {
        // An uncompressed point: the byte 4, then both coordinates with 32 bytes each.
        let point = self.pair.public_key().as_ref();
        let coordinate = |range| encode(point.get(range).unwrap_or_default());
        json!({"keys": [{
            "use": "sig", "kty": "EC", "kid": self.id, "crv": "P-256", "alg": "ES256",
            "x": coordinate(1..33), "y": coordinate(33..65),
        }]})
    }
}

/// Whether a token's issue time is in the future by more than the allowed clock skew.
#[must_use]
pub fn is_from_future(issued_s: i64, now_s: i64) -> bool {
    issued_s > now_s.saturating_add_unsigned(CLOCK_SKEW.as_secs())
}

/// Encodes bytes as URL-safe base64, without padding.
#[must_use]
pub fn encode(bytes: &[u8]) -> String {
    base64::encode(bytes).trim_end_matches('=').replace('+', "-").replace('/', "_")
}

/// The reverse of [`encode`]; `None` for invalid input.
#[must_use]
pub fn decode(text: &str) -> Option<Vec<u8>> {
    if text.contains(['+', '/', '=', '\n', '\r']) {
        return None;
    }
    let padding = "=".repeat((4 - text.len() % 4) % 4);
    base64::decode(&(text.replace('-', "+").replace('_', "/") + &padding))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims() -> Claims {
        let id = |name: &str| ObjectId { name: name.into(), uid: "u".into() };
        let kubernetes = BoundObjects {
            namespace: "web".into(),
            serviceaccount: id("bot"),
            pod: Some(id("p")),
            ..BoundObjects::default()
        };
        Claims {
            aud: vec![API.into()],
            exp: Some(200),
            iat: 100,
            iss: API.into(),
            jti: "1".into(),
            kubernetes,
            nbf: 100,
            sub: "system:serviceaccount:web:bot".into(),
        }
    }

    #[test]
    fn a_token_is_valid_only_for_its_lifetime_and_audience() {
        let key = TokenKey::from_pem(&TokenKey::generate().unwrap()).unwrap();
        let token = key.sign(&claims()).unwrap();
        assert_eq!(key.verify(&token, &[API], 150), Ok(claims()));
        assert_eq!(key.verify(&token, &[API], 200), Err(TokenError::Expired));
        assert_eq!(key.verify(&token, &["vault"], 150), Err(TokenError::Audience(API.into())));

        let other = TokenKey::from_pem(&TokenKey::generate().unwrap()).unwrap();
        assert_eq!(other.verify(&token, &[API], 150), Err(TokenError::Foreign));
        let parts: Vec<&str> = token.split('.').collect();
        let longer = Claims { exp: None, ..claims() };
        let forged = encode(serde_json::to_string(&longer).unwrap().as_bytes());
        for bad in [
            "",
            "a.b.c",
            &format!("{}.{forged}.{}", parts[0], parts[2]),
            &format!("{}.{}.", encode(br#"{"alg":"none"}"#), parts[1]),
            &format!("{}.{}", parts[0], parts[1]),
            &format!("{token}="),
        ] {
            assert_eq!(key.verify(bad, &[API], 150), Err(TokenError::Foreign), "{bad}");
        }
    }

    #[test]
    fn the_public_key_has_the_form_of_rfc_7517() {
        let key = TokenKey::from_pem(&TokenKey::generate().unwrap()).unwrap();
        let keys = key.public_keys();
        let [x, y] = ["x", "y"].map(|name| decode(keys["keys"][0][name].as_str().unwrap()).unwrap());
        assert_eq!([&[4][..], &x, &y].concat(), key.pair.public_key().as_ref());
        assert!(TokenKey::from_pem("no key").is_err());
    }

    #[test]
    fn a_clock_that_was_ahead_gives_no_user_a_token_for_years() {
        let key = TokenKey::from_pem(&TokenKey::generate().unwrap()).unwrap();
        let of_pod = claims();
        let of_user = Claims { kubernetes: BoundObjects::default(), ..claims() };
        let of_secret = Claims { exp: None, ..of_user.clone() };
        let refusal =
            |claims, days_ahead: i64| key.verify(&key.sign(claims).unwrap(), &[API], -days_ahead * 86_400).err();
        assert_eq!(refusal(&of_user, 1), None);
        assert_eq!(refusal(&of_user, 400), Some(TokenError::NotYetValid));
        assert_eq!(refusal(&of_secret, 400), None);
        assert_eq!(refusal(&of_pod, 400), None);
    }
}
