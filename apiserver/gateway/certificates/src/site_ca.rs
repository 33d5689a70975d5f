//! The *site CA*, with which the cluster signs certificates for private Ingress and Gateway hostnames, and the key of
//! the cluster's ACME account.
//!
//! Users make their browsers trust this CA, so it is separate from the cluster CA that signs client certificates, and
//! name constraints limit it to private domains.
//!
//! Both private keys are stored next to the CA certificate in its ConfigMap, encrypted with a key derived from the
//! cluster CA's key, which only API servers have. The keys cannot be derived directly, because ring cannot build a
//! P-256 key from a given scalar.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use minipod_routing::certificate_names::CA_KEY;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints,
};
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    digest::{SHA256, digest},
    hmac,
    rand::{SystemRandom, generate},
};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use x509_parser::parse_x509_certificate;

use crate::{
    leaf::{self, CertificatePair, DAY, EARLIEST, Validity},
    text::hex,
};

/// The ConfigMap keys that hold the encrypted private keys.
const SEALED_CA: &str = "ca.key.sealed";
const SEALED_ACCOUNT: &str = "acme.key.sealed";
/// The ConfigMap key that holds an HMAC, which proves that an API server created the certificate, and for which
/// domains.
const PROOF: &str = "ca.crt.hmac";
/// Users install the CA's certificate by hand, so it is long-lived.
const CA_LIFETIME: i64 = 20 * 365 * DAY;
const LEAF_LIFETIME: i64 = 90 * DAY;

/// The site CA, with its key.
pub struct SiteCa {
    issuer: Issuer<'static, KeyPair>,
    id: String,
    account: KeyPair,
    end: i64,
    data: BTreeMap<String, String>,
}

impl SiteCa {
    /// The CA for these domains. It keeps whatever is intact and current in the stored data of its ConfigMap, and
    /// regenerates the rest. `cluster_key` is the PEM key of the cluster CA. A new certificate has the old key and
    /// name, so a browser with the old certificate still trusts the old domains.
    ///
    /// # Errors
    /// When `cluster_key` is invalid, or the random generator fails.
    pub fn restore(
        cluster_key: &str,
        stored: &BTreeMap<String, String>,
        domains: &[String],
        now: i64,
    ) -> Result<SiteCa, rcgen::Error> {
        let seal = Seal::new(cluster_key)?;
        let mut data = stored.clone();
        let key = seal.key_in(&mut data, SEALED_CA)?;
        let account = seal.key_in(&mut data, SEALED_ACCOUNT)?;
        let id = hex(&digest(&SHA256, key.public_key_raw()).as_ref()[..8]);
        let params = params(&id, domains, now)?;

        let claim = |certificate: &str| format!("{id} {} {certificate}", domains.join(","));
        let proven = data.get(CA_KEY).zip(data.get(PROOF)).filter(|(it, proof)| seal.proves(proof, &claim(it)));
        let end = match proven.and_then(|(certificate, _)| end_of(certificate)) {
            Some(end) if now < end => end,
            _ => {
                let certificate = params.self_signed(&key)?.pem();
                data.insert(PROOF.to_owned(), seal.proof(&claim(&certificate)));
                data.insert(CA_KEY.to_owned(), certificate);
                params.not_after.unix_timestamp()
            }
        };
        Ok(SiteCa { issuer: Issuer::new(params, key), id, account, end, data })
    }

    /// The ConfigMap's data. If it differs from the stored data, it must be stored before the CA is used.
    #[must_use]
    pub fn data(&self) -> &BTreeMap<String, String> {
        &self.data
    }

    /// A short name for the CA's key.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The time at which the CA's certificate expires.
    #[must_use]
    pub fn end(&self) -> i64 {
        self.end
    }

    /// The key of the ACME account, as PKCS #8.
    pub(crate) fn account_key(&self) -> &[u8] {
        self.account.serialized_der()
    }

    /// Signs for any host. Clients reject the certificate if the host is outside the CA's domains.
    pub(crate) fn issue(&self, host: &str, now: i64) -> Result<CertificatePair, rcgen::Error> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = leaf::params(host, now, LEAF_LIFETIME)?;
        params.use_authority_key_identifier_extension = true;
        Ok(CertificatePair { chain: params.signed_by(&key, &self.issuer)?.pem(), key: key.serialize_pem() })
    }
}

fn params(id: &str, domains: &[String], now: i64) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("minipod gateway CA {id}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];

    // A name type that the constraints do not mention is allowed, so IP addresses must be excluded.
    let addresses = [CidrSubnet::from_v4_prefix([0; 4], 0), CidrSubnet::from_v6_prefix([0; 16], 0)];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: domains.iter().cloned().map(GeneralSubtree::DnsName).collect(),
        excluded_subtrees: addresses.map(GeneralSubtree::IpAddress).into(),
    });

    // Firefox rejects two certificates with the same issuer and serial number.
    params.serial_number = Some([&[1], &random::<16>()?[..]].concat().into());

    // With a fixed start, the certificate stays valid after a clock that was ahead has been set back.
    leaf::set_validity(&mut params, Validity { start: EARLIEST - DAY, end: now.max(EARLIEST) + CA_LIFETIME });
    Ok(params)
}

fn end_of(certificate: &str) -> Option<i64> {
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).ok()?;
    Some(parse_x509_certificate(&der).ok()?.1.validity().not_after.timestamp())
}

fn random<const N: usize>() -> Result<[u8; N], rcgen::Error>
where
    [u8; N]: ring::rand::RandomlyConstructable,
{
    Ok(generate(&SystemRandom::new()).map_err(|_| rcgen::Error::RingUnspecified)?.expose())
}

/// Encrypts and authenticates with keys that all API servers of one cluster have.
struct Seal {
    cipher: LessSafeKey,
    mac: hmac::Key,
}

impl Seal {
    fn new(cluster_key: &str) -> Result<Seal, rcgen::Error> {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, KeyPair::from_pem(cluster_key)?.serialized_der());
        // Servers of all versions must agree on these two strings.
        let cipher = hmac::sign(&secret, b"minipod gateway keys");
        let mac = hmac::sign(&secret, b"minipod gateway certificate");
        let cipher = UnboundKey::new(&CHACHA20_POLY1305, cipher.as_ref()).map_err(|_| rcgen::Error::RingUnspecified)?;
        Ok(Seal { cipher: LessSafeKey::new(cipher), mac: hmac::Key::new(hmac::HMAC_SHA256, mac.as_ref()) })
    }

    /// The key stored in `data` under this name. If it is missing or damaged, a new one is generated and stored there.
    fn key_in(&self, data: &mut BTreeMap<String, String>, name: &str) -> Result<KeyPair, rcgen::Error> {
        if let Some(key) = data.get(name).and_then(|sealed| self.open(sealed, name)) {
            return Ok(key);
        }

        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let random = random::<16>()?;
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&random[..NONCE_LEN]);
        let mut sealed = key.serialize_der();
        self.cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(name), &mut sealed)
            .map_err(|_| rcgen::Error::RingUnspecified)?;
        data.insert(name.to_owned(), BASE64_STANDARD.encode([&nonce[..], &sealed].concat()));
        Ok(key)
    }

    fn open(&self, sealed: &str, name: &str) -> Option<KeyPair> {
        let mut bytes = BASE64_STANDARD.decode(sealed).ok()?;
        let (nonce, rest) = bytes.split_first_chunk_mut()?;
        let der = self.cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(name), rest).ok()?;
        KeyPair::try_from(&*der).ok()
    }

    fn proof(&self, claim: &str) -> String {
        BASE64_STANDARD.encode(hmac::sign(&self.mac, claim.as_bytes()))
    }

    fn proves(&self, proof: &str, claim: &str) -> bool {
        BASE64_STANDARD.decode(proof).is_ok_and(|proof| hmac::verify(&self.mac, claim.as_bytes(), &proof).is_ok())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use rustls::pki_types::{ServerName, UnixTime};
    use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

    use super::*;
    use crate::settings::tests::settings;

    pub(crate) const NOW: i64 = EARLIEST + 1_000 * DAY;

    fn cluster_key() -> String {
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key").serialize_pem()
    }

    fn restore(cluster_key: &str, stored: &BTreeMap<String, String>, domains: &str, now: i64) -> SiteCa {
        let domains = settings(&[("private-domains", domains)]).private_domains;
        SiteCa::restore(cluster_key, stored, &domains, now).expect("a CA")
    }

    pub(crate) fn authority() -> SiteCa {
        restore(&cluster_key(), &BTreeMap::new(), "", NOW)
    }

    /// Verifies a certificate as a client that trusts `authority` would.
    fn verify(authority: &SiteCa, chain: &str, name: &str) -> Result<(), webpki::Error> {
        let read = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM");
        let root = read(&authority.data[CA_KEY]);
        let leaf = read(chain);
        let roots = [anchor_from_trusted_cert(&root)?];
        let leaf = EndEntityCert::try_from(&leaf)?;
        let time = UnixTime::since_unix_epoch(Duration::from_secs(NOW.unsigned_abs()));
        let algorithms = [webpki::ring::ECDSA_P256_SHA256];
        leaf.verify_for_usage(&algorithms, &roots, &[], time, KeyUsage::server_auth(), None, None)?;
        leaf.verify_is_valid_for_subject_name(&ServerName::try_from(name).expect("a name"))
    }

    #[test]
    fn clients_trust_the_ca_only_within_its_domains() {
        let ca = restore(&cluster_key(), &BTreeMap::new(), "corp.example.org", NOW);
        let check = |host: &str| verify(&ca, &ca.issue(host, NOW).expect("issued").chain, &host.replace('*', "a"));
        for host in ["localhost", "shop.localhost", "*.shop.internal", "a.home.arpa", "a.corp.example.org"] {
            assert_eq!(check(host), Ok(()), "{host}");
        }
        for host in ["bank.example.org", "mycorp.example.org", "*.example.org", "internal.example.org"] {
            assert_eq!(check(host), Err(webpki::Error::NameConstraintViolation), "{host}");
        }

        for address in ["192.0.2.1", "2001:db8::1"] {
            let mut params = leaf::params("localhost", NOW, LEAF_LIFETIME).expect("valid");
            params.subject_alt_names = vec![rcgen::SanType::IpAddress(address.parse().expect("an address"))];
            let leaf = params
                .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"), &ca.issuer)
                .expect("issued");
            assert_eq!(verify(&ca, &leaf.pem(), address), Err(webpki::Error::NameConstraintViolation), "{address}");
        }
    }

    #[test]
    fn the_certificate_changes_only_with_the_domains_or_when_it_expires() {
        let key = cluster_key();
        let first = restore(&key, &BTreeMap::new(), "", NOW);
        for now in [0, NOW, first.end() - 1] {
            assert_eq!(restore(&key, &first.data, "", now).data, first.data, "{now}");
        }

        for next in [restore(&key, &first.data, "lan", NOW), restore(&key, &first.data, "", first.end())] {
            assert_ne!(next.data[CA_KEY], first.data[CA_KEY]);
            assert_eq!((next.id(), next.account_key()), (first.id(), first.account_key()));
            let leaf = next.issue("a.internal", NOW).expect("issued");
            assert_eq!(verify(&first, &leaf.chain, "a.internal"), Ok(()));
        }
    }

    #[test]
    fn a_ca_from_a_wrong_clock_is_valid_and_stays() {
        for wrong in [0, NOW - DAY, NOW + DAY, NOW + 30 * 365 * DAY] {
            let key = cluster_key();
            let first = restore(&key, &BTreeMap::new(), "", wrong);
            assert_eq!(restore(&key, &first.data, "", NOW).data, first.data, "{wrong}");
            let der = CertificateDer::from_pem_slice(first.data[CA_KEY].as_bytes()).expect("PEM");
            let start = parse_x509_certificate(&der).expect("a certificate").1.validity().not_before.timestamp();
            assert!(start < NOW && first.end() > NOW + 10 * 365 * DAY, "{wrong}");
        }
    }

    #[test]
    fn unexpected_config_map_contents_are_replaced() {
        let key = cluster_key();
        let ours = restore(&key, &BTreeMap::new(), "", NOW);
        let theirs = authority();
        let with =
            |name: &str, value: String| ours.data.clone().into_iter().chain([(name.to_owned(), value)]).collect();
        for certificate in [theirs.data[CA_KEY].clone(), ours.data[CA_KEY].clone() + &theirs.data[CA_KEY]] {
            let fixed = restore(&key, &with(CA_KEY, certificate), "", NOW);
            assert!(fixed.id() == ours.id() && !fixed.data[CA_KEY].contains(&theirs.data[CA_KEY]));
        }

        // Another cluster cannot read the keys, and the account's key cannot become that of the CA.
        let copied = restore(&key, &theirs.data, "", NOW);
        assert!(copied.id() != theirs.id() && copied.account_key() != theirs.account_key());

        let swapped = restore(&key, &with(SEALED_CA, ours.data[SEALED_ACCOUNT].clone()), "", NOW);
        assert_ne!(swapped.issuer.key().serialized_der(), ours.account_key());
        assert_ne!(swapped.data[CA_KEY], ours.data[CA_KEY]);
    }
}
