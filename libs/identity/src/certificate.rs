//! Parses X.509 certificates to find the user that they identify and their validity period.

use std::time::{Duration, SystemTime};

use rustls::pki_types::{CertificateDer, pem::PemObject};
use sha2::{Digest, Sha256};
use x509_parser::{certificate::X509Certificate, prelude::FromDer, time::ASN1Time};

use crate::User;

/// The identity and validity period of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The user. The name is the certificate's common name, the groups are its organizations.
    pub user: User,
    /// The time at which the certificate becomes valid.
    pub not_before: SystemTime,
    /// The time at which the certificate expires.
    pub not_after: SystemTime,
    /// The time of issue, which the cluster's CA encodes in the serial number. It only orders certificates and
    /// revocations, and can be in the future. It has no meaning in certificates issued by other tools.
    pub issued: SystemTime,
    /// The SHA-256 of the public key.
    pub key_hash: [u8; 32],
}

/// Why a certificate cannot be read.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("this is no X.509 certificate: {0}")]
pub struct CertificateError(String);

impl Certificate {
    /// Reads a certificate in the binary DER encoding, which TLS connections use.
    ///
    /// # Errors
    /// When the bytes are not a certificate, or the certificate has no common name.
    pub fn from_der(der: &[u8]) -> Result<Certificate, CertificateError> {
        let (_, parsed) = X509Certificate::from_der(der).map_err(|error| CertificateError(error.to_string()))?;
        let subject = parsed.subject();
        let name = subject.iter_common_name().next().and_then(|name| name.as_str().ok()).unwrap_or_default();
        if name.is_empty() {
            return Err(CertificateError("its common name, which names the user, is missing".to_owned()));
        }

        let groups = subject.iter_organization().filter_map(|group| group.as_str().ok()).map(str::to_owned);
        Ok(Certificate {
            user: User::new(name, groups),
            not_before: time(parsed.validity().not_before),
            not_after: time(parsed.validity().not_after),
            issued: issue_time(parsed.raw_serial()),
            key_hash: Sha256::digest(parsed.public_key().raw).into(),
        })
    }

    /// Reads the first certificate in a PEM string.
    ///
    /// # Errors
    /// As [`Certificate::from_der`].
    pub fn from_pem(pem: &str) -> Result<Certificate, CertificateError> {
        let der =
            CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|error| CertificateError(error.to_string()))?;
        Certificate::from_der(&der)
    }

    /// The time at which the certificate's owner should renew it: when two thirds of its lifetime have passed.
    #[must_use]
    pub fn renew_at(&self) -> SystemTime {
        self.not_after - self.not_after.duration_since(self.not_before).unwrap_or_default() / 3
    }

    /// Whether the certificate is due for renewal, because it is old or was issued while the clock was ahead.
    #[must_use]
    pub fn is_due(&self, now: SystemTime) -> bool {
        !(self.not_before..self.renew_at()).contains(&now)
    }

    /// Whether this time is within the certificate's validity period.
    #[must_use]
    pub fn is_valid_at(&self, now: SystemTime) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }

    /// [`Certificate::issued`] in microseconds since 1970.
    #[must_use]
    pub fn issued_us(&self) -> i64 {
        let issued = self.issued.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        i64::try_from(issued.as_micros()).unwrap_or(i64::MAX)
    }
}

fn time(time: ASN1Time) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(time.timestamp()).unwrap_or(0))
}

/// Reads the time of issue from a serial number. The cluster's CA writes microseconds since 1970, followed by 8 random
/// bytes.
fn issue_time(serial: &[u8]) -> SystemTime {
    let micros = serial.len().checked_sub(8).and_then(|end| serial.get(..end)).unwrap_or_default();
    let micros = micros.iter().fold(0_u64, |sum, byte| sum.wrapping_shl(8) | u64::from(*byte));
    // Other tools use random serial numbers, so adding `micros` to the epoch may overflow.
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_micros(micros)).unwrap_or(SystemTime::UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::{CertificateAuthority, MONTH, Subject, signing_request};

    fn subject(name: &str, group: &str, hosts: &[&str]) -> Subject {
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        Subject { name: name.to_owned(), group: group.to_owned(), hosts, lifetime: MONTH }
    }

    #[test]
    fn a_certificate_names_its_user() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_micros(1_790_000_000_123_456);
        let ca = CertificateAuthority::create(now).expect("an authority");
        let issued = ca.issue(&subject("system:node:a", "system:nodes", &[]), now).expect("a certificate");
        let read = Certificate::from_pem(&issued.certificate).expect("it can be read");
        assert_eq!(read.user, User::node("a"));
        assert_eq!(read.issued, now);
        assert!(read.not_before < now && read.not_after > now + MONTH - Duration::from_secs(2));
        assert!(read.renew_at() > now + MONTH / 2 && read.renew_at() < read.not_after);
    }

    #[test]
    fn the_ca_and_not_the_request_determines_the_names() {
        let now = SystemTime::now();
        let ca = CertificateAuthority::create(now).expect("an authority");
        let again = CertificateAuthority::from_pem(ca.certificate(), &ca.key()).expect("its files");
        let (_, request) = signing_request().expect("a request");
        let signed = again.sign(&request, &subject("eve", "", &["10.0.0.1", "eve"]), now).expect("a certificate");
        let read = Certificate::from_pem(&signed).expect("it can be read");
        assert_eq!(read.user, User::new("eve", []));

        for wrong in ["", "x", "-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----\n"] {
            let error = ca.sign(wrong, &subject("eve", "", &[]), now).expect_err("refused").to_string();
            assert!(error.starts_with("the certificate signing request is invalid: "), "{error}");
        }
    }

    #[test]
    fn invalid_strings_are_rejected_as_certificates() {
        for text in ["", "x", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"] {
            assert!(Certificate::from_pem(text).is_err(), "{text}");
        }
        assert_eq!(issue_time(&[]), SystemTime::UNIX_EPOCH);
        assert!(issue_time(&[0xff; 20]) > SystemTime::UNIX_EPOCH);
    }

    #[test]
    fn a_ca_that_a_wrong_clock_has_dated_is_valid() {
        let now = SystemTime::now();
        for wrong in [SystemTime::UNIX_EPOCH, now - MONTH, now + MONTH, now + 600 * MONTH] {
            let ca = CertificateAuthority::create(wrong).expect("an authority");
            assert!(Certificate::from_pem(ca.certificate()).expect("PEM").is_valid_at(now), "{wrong:?}");
        }
    }
}
