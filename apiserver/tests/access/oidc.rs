//! Tests of OpenID Connect authentication, against a provider that the test serves on loopback.

use std::{
    sync::{Arc, Mutex},
    time::SystemTime,
};

use minipod_apiserver_auth::oidc::{self, OidcArgs};
use minipod_client::Query;
use minipod_identity::{
    authority::{CertificateAuthority, MONTH, Subject},
    tls::{self, ClientCertificates, OwnCertificate},
    token::encode,
};
use minipod_proto::{Kind, v1::Time};
use ring::{
    rand::SystemRandom,
    signature::{self, EcdsaKeyPair, KeyPair, RsaKeyPair, RsaPublicKeyComponents},
};
use serde_json::{Value as Json, json};
use tempfile::NamedTempFile;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

use super::{binding, refused, reviews};
use crate::{
    identity::SecureCluster,
    support::{TestRng, eventually},
};

/// A provider with two signing keys. The id of each key is the name of its algorithm, such as `RS256`.
struct Provider {
    issuer: String,
    ca_file: NamedTempFile,
    published: Arc<Mutex<Json>>,
    rsa: RsaKeyPair,
    p256: EcdsaKeyPair,
}

impl Provider {
    async fn start() -> Provider {
        let ca = CertificateAuthority::create(SystemTime::now()).expect("a CA");
        let subject =
            Subject { name: "provider".into(), group: String::new(), hosts: vec!["127.0.0.1".into()], lifetime: MONTH };
        let own = OwnCertificate::new(&ca.issue(&subject, SystemTime::now()).expect("issued")).expect("good");
        let tls = tls::server(own, ClientCertificates::of(ca.certificate()).expect("a CA")).expect("TLS");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let curve = &signature::ECDSA_P256_SHA256_FIXED_SIGNING;
        let random = SystemRandom::new();
        let p256 = EcdsaKeyPair::generate_pkcs8(curve, &random).expect("a key");
        let provider = Provider {
            issuer: format!("https://{}/realm", listener.local_addr().expect("an address")),
            ca_file: NamedTempFile::new().expect("a file"),
            published: Arc::default(),
            // The ring crate cannot generate RSA keys, so the key comes from a file. It is only for tests and not a
            // secret.
            rsa: RsaKeyPair::from_pkcs8(include_bytes!("../../testdata/test-provider-rsa.der")).expect("a key"),
            p256: EcdsaKeyPair::from_pkcs8(curve, p256.as_ref(), &random).expect("a key"),
        };
        std::fs::write(&provider.ca_file, ca.certificate()).expect("written");
        provider.publish("RS256");
        tokio::spawn(serve(listener, tls.into(), provider.issuer.clone(), Arc::clone(&provider.published)));
        provider
    }

    fn args(&self) -> OidcArgs {
        let oidc_issuer = Some(self.issuer.clone());
        let oidc_ca_file = Some(self.ca_file.path().to_owned());
        OidcArgs { oidc_issuer, oidc_ca_file, oidc_client_id: Some("minipod".into()), ..OidcArgs::default() }
    }

    /// Makes the key `id` the only one that the provider publishes.
    fn publish(&self, id: &str) {
        let RsaPublicKeyComponents::<Vec<u8>> { n, e } = self.rsa.public().into();
        let (x, y) = self.p256.public_key().as_ref()[1..].split_at(32);
        *self.published.lock().expect("a lock") = match id {
            "RS256" => json!({"kid": id, "kty": "RSA", "n": encode(&n), "e": encode(&e)}),
            _ => json!({"kid": id, "kty": "EC", "crv": "P-256", "x": encode(x), "y": encode(y)}),
        };
    }

    /// Creates a token with valid claims, except that the fields of `changes` replace or extend them.
    fn token(&self, algorithm: &str, changes: Json) -> String {
        let end = Time::from(SystemTime::now()).seconds + 600;
        let mut claims =
            json!({"iss": self.issuer, "aud": "minipod", "exp": end, "sub": "7", "email": "a@b", "org": "x"});
        claims.as_object_mut().expect("claims").extend(changes.as_object().cloned().expect("changes"));
        let parts = [json!({"alg": algorithm, "kid": algorithm.replace("none", "RS256")}), claims];
        let signed = parts.map(|part| encode(part.to_string().as_bytes())).join(".");
        let random = SystemRandom::new();
        let mut proof = vec![0; self.rsa.public().modulus_len()];

        match algorithm {
            "RS256" => {
                self.rsa.sign(&signature::RSA_PKCS1_SHA256, &random, signed.as_bytes(), &mut proof).expect("signed")
            }
            "ES256" => proof = self.p256.sign(&random, signed.as_bytes()).expect("signed").as_ref().to_vec(),
            _ => proof.clear(),
        }

        format!("{signed}.{}", encode(&proof))
    }
}

async fn serve(listener: TcpListener, tls: TlsAcceptor, issuer: String, key: Arc<Mutex<Json>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let Ok(stream) = tls.accept(stream).await else { continue };
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while stream.read_line(&mut head).await.is_ok_and(|bytes| bytes > 2) {}
        let body = match head.split(' ').nth(1) {
            Some("/realm/.well-known/openid-configuration") => {
                json!({"issuer": issuer, "jwks_uri": format!("{issuer}/keys")})
            }
            Some("/realm/keys") => json!({"keys": [{"kty": "OKP"}, *key.lock().expect("a lock")]}),
            _ => Json::Null,
        };
        let _ = stream.write_all(format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}").as_bytes()).await;
        let _ = stream.shutdown().await;
    }
}

#[tokio::test]
async fn token_claims_determine_the_authentication_result() {
    let provider = Provider::start().await;
    let args = OidcArgs {
        oidc_username_claim: Some("email".into()),
        oidc_groups_claim: Some("teams".into()),
        oidc_required_claim: vec![("org".into(), "x".into())],
        ..provider.args()
    };
    let secure = SecureCluster::with_config(|config| config.oidc = args).await;
    let good = provider.token("RS256", json!({"aud": ["other", "minipod"], "teams": ["dev", "system:masters"]}));
    secure.add(binding("", "a@b", "view")).await;
    secure.bearer(&good).list_objects(Kind::Pod, &Query::all()).await.expect("the user's role counts");
    let service = reviews::delegator(&secure).await;
    let (_, status) = reviews::post(&secure, &service, reviews::TOKEN, json!({"token": good})).await;
    assert_eq!(status["user"]["groups"], json!(["dev", "system:authenticated"]));
    for (changes, why) in [
        (json!({"aud": "other"}), "claim aud: found \"other\": want minipod"),
        (json!({"iss": "another"}), "not one of this cluster"),
        (json!({"exp": 1}), "has expired"),
        (json!({"exp": null}), "claim exp"),
        (json!({"nbf": 1_i64 << 40}), "not valid yet"),
        (json!({"email_verified": false}), "claim email_verified"),
        (json!({"email": ""}), "the user's name"),
        (json!({"email": "system:kube-scheduler"}), "does not begin with system:"),
        (json!({"teams": [1]}), "claim teams"),
        (json!({"_claim_names": {"teams": "source"}}), "found only a reference in _claim_names"),
        (json!({"org": "y"}), "claim org"),
    ] {
        refused(secure.bearer(&provider.token("RS256", changes)).who_am_i().await, why);
    }
    let teams: Vec<String> = (0..4_000).map(|number| format!("{number:036}")).collect();
    let many = provider.token("RS256", json!({"teams": teams, "_claim_names": {"other": "source"}}));
    assert_eq!(secure.bearer(&many).who_am_i().await.expect("a large token").groups.len(), 4_001);
    refused(secure.bearer(&provider.token("none", json!({}))).who_am_i().await, "no key of");

    // The server must refuse a token in which any character is changed. The test leaves the last character alone,
    // because base64 does not use all of its bits.
    for seed in 1..=60 {
        let mut rng = TestRng(seed);
        let mut changed = good.clone();
        let at = rng.roll(good.len() - 1);
        changed.replace_range(at..=at, ["", ".", "A", "_", "=", "é", "e30"][rng.roll(7)]);
        assert_eq!(secure.bearer(&changed).who_am_i().await.is_ok(), changed == good, "seed {seed}");
    }
}

#[tokio::test]
async fn new_keys_replace_the_old_ones() {
    let provider = Provider::start().await;
    let args =
        OidcArgs { oidc_groups_claim: Some("org".into()), oidc_groups_prefix: Some("sso:".into()), ..provider.args() };
    let secure = SecureCluster::with_config(|config| config.oidc = args).await;
    let [old, new] = ["RS256", "ES256"].map(|algorithm| secure.bearer(&provider.token(algorithm, json!({}))));
    let who = old.who_am_i().await.expect("a login");
    assert_eq!((who.user, who.groups[0].as_str()), (format!("{}#7", provider.issuer), "sso:x"));

    refused(new.who_am_i().await, "no key of");
    provider.publish("ES256");
    eventually("the new key counts", || async { new.who_am_i().await.map_err(|error| error.to_string()) }).await;
    refused(old.who_am_i().await, "no key of");
}

#[tokio::test]
async fn keys_come_only_from_a_trusted_provider() {
    let provider = Provider::start().await;
    let other = Provider::start().await;
    let plain = OidcArgs { oidc_issuer: Some(provider.issuer.replace("https", "http")), ..provider.args() };
    assert!(oidc::Provider::new(&plain).is_err_and(|error| error.to_string().contains("want https://")));
    let args = OidcArgs { oidc_ca_file: other.args().oidc_ca_file, ..provider.args() };
    let secure = SecureCluster::with_config(|config| config.oidc = args).await;
    refused(secure.bearer(&provider.token("RS256", json!({}))).who_am_i().await, "invalid peer certificate");
}
