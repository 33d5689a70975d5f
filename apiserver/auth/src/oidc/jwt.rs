//! Signed JSON Web Tokens (RFC 7515), and the public keys that verify them (RFC 7517). No I/O.

use minipod_identity::token::decode;
use ring::signature::{ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value as Json;

/// A token whose signature has not been verified yet.
pub struct Jwt<'a> {
    head: Json,
    pub claims: Json,
    signed: &'a str,
    signature: Vec<u8>,
}

/// A public key of the OpenID Connect provider that issues the tokens.
pub struct Key {
    id: Json,
    numbers: KeyMaterial,
}

enum KeyMaterial {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    P256(UnparsedPublicKey<Vec<u8>>),
}

impl Jwt<'_> {
    pub fn parse(token: &str) -> Option<Jwt<'_>> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (head, claims) = signed.split_once('.')?;
        let json = |part| serde_json::from_slice::<Json>(&decode(part)?).ok();
        Some(Jwt { head: json(head)?, claims: json(claims)?, signed, signature: decode(signature)? })
    }

    pub fn is_signed_by(&self, key: &Key) -> bool {
        // `crit` lists extensions that a verifier must understand. This code supports none, so it refuses such a token.
        if self.head.get("crit").is_some() || self.head.get("kid").is_some_and(|id| *id != key.id) {
            return false;
        }

        let signed = self.signed.as_bytes();
        let signature = &self.signature;
        match (self.head["alg"].as_str(), &key.numbers) {
            (Some("RS256"), KeyMaterial::Rsa(key)) => {
                key.verify(&RSA_PKCS1_2048_8192_SHA256, signed, signature).is_ok()
            }
            (Some("ES256"), KeyMaterial::P256(key)) => key.verify(signed, signature).is_ok(),
            _ => false,
        }
    }
}

impl Key {
    /// Parses a JSON Web Key; `None` if it is malformed, or is not for signatures with RS256 or ES256.
    pub fn parse(key: &Json) -> Option<Key> {
        let bytes = |name: &str| decode(key[name].as_str()?.trim_end_matches('='));
        // Some providers write numbers with a leading zero, which ring refuses.
        let number = |name| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());
        let numbers = match key["kty"].as_str()? {
            _ if key.get("use").is_some_and(|purpose| purpose != "sig") => return None,
            "RSA" => KeyMaterial::Rsa(RsaPublicKeyComponents { n: number("n")?, e: number("e")? }),
            "EC" if key["crv"] == "P-256" => {
                // An uncompressed point: the byte 4, then both coordinates.
                let point = [vec![4], bytes("x")?, bytes("y")?].concat();
                KeyMaterial::P256(UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point))
            }
            _ => return None,
        };
        Some(Key { id: key["kid"].clone(), numbers })
    }
}
