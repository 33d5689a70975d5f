//! Issues the certificates that users request with a CertificateSigningRequest.
//!
//! A certificate gets only the key, the user and the groups of its request. Requested extensions are ignored, so they
//! cannot turn it into a server or CA certificate.

use std::time::{Duration, SystemTime};

use minipod_proto::base64;
use rcgen::{SigningKey, SubjectPublicKeyInfo};
use rustls::pki_types::{CertificateSigningRequestDer, pem::PemObject};
use x509_parser::{certification_request::X509CertificationRequest, prelude::FromDer, x509::AttributeTypeAndValue};
use yasna::models::ObjectIdentifier;

use crate::authority::{self, CaError, CertificateAuthority, Subject, YEAR};

/// The prefix of all users and groups to which minipod itself grants permissions.
const RESERVED: &str = "system:";
/// Certificates are backdated by this much, as in Kubernetes.
const CLOCK_SKEW: Duration = Duration::from_secs(300);
/// The OIDs of distinguished name attributes (RFC 4519).
const COMMON_NAME: &[u64] = &[2, 5, 4, 3];
const ORGANIZATION: &[u64] = &[2, 5, 4, 10];
/// The position of the subject among the signed fields of a certificate (RFC 5280, section 4.1).
const SUBJECT_POSITION: usize = 5;

/// A certificate signing request with a valid signature and permitted user and group names.
pub struct UserRequest {
    user: String,
    groups: Vec<String>,
    key: SubjectPublicKeyInfo,
}

impl UserRequest {
    /// Parses and validates a PEM-encoded request.
    ///
    /// # Errors
    /// A message that tells the requester why no certificate is issued.
    pub fn parse(pem: &[u8]) -> Result<UserRequest, String> {
        let unreadable = || "it cannot be read: want the output of `openssl req -new`";
        let der = CertificateSigningRequestDer::from_pem_slice(pem).map_err(|_| unreadable())?;
        let (_, request) = X509CertificationRequest::from_der(&der).map_err(|_| unreadable())?;
        let info = &request.certification_request_info;
        let key =
            request.verify_signature().ok().and_then(|()| SubjectPublicKeyInfo::from_der(info.subject_pki.raw).ok());
        let key = key.ok_or(
            "its signature is wrong, or its key is not supported: want Ed25519, RSA with 2048 to 8192 bits, or P-256 \
             or P-384 with a signature by SHA-256 or SHA-384",
        )?;

        let users: Vec<String> = info.subject.iter_common_name().map(allowed_name).collect::<Result<_, _>>()?;
        let [user] = <[String; 1]>::try_from(users)
            .map_err(|users| format!("it has {} common names: want one, which names the user", users.len()))?;
        let groups = info.subject.iter_organization().map(allowed_name).collect::<Result<_, _>>()?;
        Ok(UserRequest { user, groups, key })
    }

    /// Issues the client certificate, as PEM. It is valid for `lifetime`, and for a year at most.
    ///
    /// # Errors
    /// When the CA's key cannot sign.
    pub fn sign(&self, ca: &CertificateAuthority, lifetime: Duration, now: SystemTime) -> Result<String, CaError> {
        let failed = |source| CaError::Make { whom: self.user.clone(), source };
        let lifetime = lifetime.min(YEAR - CLOCK_SKEW);
        let subject = Subject { name: self.user.clone(), group: String::new(), hosts: Vec::new(), lifetime };
        let mut params = authority::params(&subject, now).map_err(failed)?;
        params.not_before = params.not_after - lifetime - CLOCK_SKEW;

        let draft = params.signed_by(&self.key, &ca.issuer).map_err(failed)?;
        let der = with_subject(draft.der(), &self.subject(), ca.issuer.key()).map_err(failed)?;

        // 48 bytes encode to one 64-character line (RFC 7468).
        let lines: Vec<String> = der.chunks(48).map(base64::encode).collect();
        Ok(format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n")))
    }

    /// The groups and the user, as a DER-encoded distinguished name.
    fn subject(&self) -> Vec<u8> {
        let attributes = self.groups.iter().map(|group| (ORGANIZATION, group)).chain([(COMMON_NAME, &self.user)]);
        sequence(attributes.map(|(oid, value)| {
            yasna::construct_der(|writer| {
                writer.write_set(|set| {
                    set.next().write_sequence(|pair| {
                        pair.next().write_oid(&ObjectIdentifier::from_slice(oid));
                        pair.next().write_utf8_string(value);
                    });
                });
            })
        }))
    }
}

fn allowed_name(attribute: &AttributeTypeAndValue) -> Result<String, String> {
    let name = attribute.as_str().map_err(|_| "a name has an unusual encoding: want UTF-8")?;
    let shown = format!("{name:.200}");
    if name.starts_with(RESERVED) {
        return Err(format!("found the name {shown:?}: want no user or group that begins with {RESERVED:?}"));
    }

    // Aggregated API servers receive the names in HTTP headers, which drop leading and trailing whitespace.
    if name.is_empty() || name.trim() != name || name.contains(char::is_control) {
        return Err(format!("found the name {shown:?}: want a text without control characters or blanks at its ends"));
    }
    Ok(name.to_owned())
}

/// Replaces the subject of a certificate, and signs it again. rcgen itself cannot write several organizations.
fn with_subject(certificate: &[u8], subject: &[u8], key: &impl SigningKey) -> Result<Vec<u8>, rcgen::Error> {
    let malformed = || rcgen::Error::CouldNotParseCertificate;
    let elements = |der: &[u8]| {
        yasna::parse_der(der, |reader| reader.collect_sequence_of(|element| element.read_der()))
            .map_err(|_| malformed())
    };
    let [signed, algorithm, _] = <[Vec<u8>; 3]>::try_from(elements(certificate)?).map_err(|_| malformed())?;
    let mut fields = elements(&signed)?;
    *fields.get_mut(SUBJECT_POSITION).ok_or_else(malformed)? = subject.to_vec();

    let signed = sequence(fields);
    let signature = key.sign(&signed)?;
    let signature = yasna::construct_der(|writer| writer.write_bitvec_bytes(&signature, signature.len() * 8));
    Ok(sequence([signed, algorithm, signature]))
}

fn sequence(elements: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|sequence| {
            for element in elements {
                sequence.next().write_der(&element);
            }
        });
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    };
    use x509_parser::pem::parse_x509_pem;

    use super::*;
    use crate::{Certificate, User, rbac};

    /// A request with up to two users and two groups. It also requests server and CA extensions.
    fn request(users: &[&str], groups: &[&str]) -> String {
        let mut params = CertificateParams::new(["kubernetes.default.svc".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.distinguished_name = DistinguishedName::new();
        for (oid, names) in [(COMMON_NAME, users), (ORGANIZATION, groups)] {
            for (kind, name) in [DnType::from_oid(oid), DnType::CustomDnType(oid.into())].into_iter().zip(names) {
                params.distinguished_name.push(kind, *name);
            }
        }

        params
            .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem()
            .unwrap()
    }

    fn refusal(pem: &str) -> String {
        UserRequest::parse(pem.as_bytes()).err().expect("a refusal")
    }

    #[test]
    fn a_certificate_is_for_a_client_and_for_a_year_at_most() {
        let now = SystemTime::now();
        let ca = CertificateAuthority::create(now).unwrap();
        let request = UserRequest::parse(request(&["ann"], &["dev", "ops"]).as_bytes()).unwrap();
        let hour = Duration::from_secs(3_600);
        for (lifetime, want) in [(hour, hour + CLOCK_SKEW), (YEAR, YEAR), (Duration::MAX, YEAR)] {
            let pem = request.sign(&ca, lifetime, now).unwrap();
            let read = Certificate::from_pem(&pem).unwrap();
            assert_eq!(read.user, User::new("ann", ["dev".into(), "ops".into()]));
            assert_eq!(read.not_after.duration_since(read.not_before).unwrap(), want);

            let [own, issuer] = [pem.as_str(), ca.certificate()].map(|pem| parse_x509_pem(pem.as_bytes()).unwrap().1);
            let own = own.parse_x509().unwrap();
            own.verify_signature(Some(issuer.parse_x509().unwrap().public_key())).unwrap();
            let uses = own.extended_key_usage().unwrap().unwrap().value;
            assert!(uses.client_auth && !uses.server_auth && !own.is_ca());
            assert!(own.subject_alternative_name().unwrap().is_none());
        }
    }

    #[test]
    fn reserved_and_unclear_names_are_refused() {
        for (users, groups, why) in [
            (&["system:node:a"][..], &[][..], "begins with"),
            (&["ann"], &["dev", "system:masters"], "begins with"),
            (&["ann"], &[" system:masters"], "blanks"),
            (&["ann\nbob"], &[], "control"),
            (&["ann", "bob"], &[], "2 common names"),
            (&[], &["dev"], "0 common names"),
        ] {
            let refusal = refusal(&request(users, groups));
            assert!(refusal.contains(why), "{users:?} {groups:?}: {refusal}");
        }

        for subject in rbac::defaults().bindings.iter().flat_map(|binding| &binding.subjects) {
            assert!(refusal(&request(&[&subject.name], &[])).contains("begins with"), "{subject:?}");
        }
    }

    #[test]
    fn a_request_with_a_changed_name_is_refused() {
        let mut der = CertificateSigningRequestDer::from_pem_slice(request(&["ann"], &[]).as_bytes()).unwrap().to_vec();
        let name = der.windows(3).position(|bytes| bytes == b"ann").unwrap();
        der[name] = b'A';
        let body = base64::encode(&der);
        let pem = format!("-----BEGIN CERTIFICATE REQUEST-----\n{body}\n-----END CERTIFICATE REQUEST-----\n");
        assert!(refusal(&pem).contains("signature"));
        assert!(refusal("ann").contains("cannot be read"));
    }
}
