//! Generates the files for mutual TLS between datastore members: a certificate authority (CA), and a certificate and
//! key for each member. Also generates the keys that API servers share.
//!
//! The members' CA is separate from the CA that issues node certificates. The datastore accepts every certificate
//! signed by its CA, so a shared CA would give every node read and write access.

use crate::members::{Members, host_and_port};
use minipod_identity::{cluster_keys, tls::TlsError};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// The subdirectory of the certificate directory that holds the API servers' shared keys.
pub const CLUSTER_KEYS: &str = "cluster";

const DAY: Duration = Duration::from_secs(86_400);
/// The CA's name. This name and the key are enough to issue more certificates later.
const CA_NAME: &str = "minipod store members";
/// Validity of the CA's certificate, in days (100 years), so that it outlasts the members' certificates.
const CA_VALIDITY_DAYS: u32 = 36_500;

/// Why certificates could not be created.
#[derive(Debug, thiserror::Error)]
pub enum CertsError {
    /// A file cannot be read or written. A member's existing files are never replaced.
    #[error("{operation} {}", file.display())]
    File {
        /// The failed operation.
        operation: &'static str,
        /// The file.
        file: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// A key or a name cannot be used for a certificate.
    #[error("make a certificate for {subject}")]
    Generate {
        /// The member, or the CA.
        subject: String,
        /// The cause.
        #[source]
        source: rcgen::Error,
    },
    /// The API servers' keys cannot be generated.
    #[error(transparent)]
    Keys(#[from] TlsError),
    /// A member's name cannot be used for its files.
    #[error(
        "member {name:?}: its files are named after it, so it must be letters, digits, '-', '_' and '.', and not \"ca\""
    )]
    Name {
        /// The name.
        name: String,
    },
}

/// Creates `ca.pem`, `ca-key.pem` and, for every member, `NAME.pem` and `NAME-key.pem` in `dir`. A member's certificate
/// is valid for the hosts of its addresses, and expires after `days`. If `dir` already has a CA, the existing CA issues
/// the certificates, so that members can be added later. Together with a new CA, this function creates the API servers'
/// keys in the subdirectory [`CLUSTER_KEYS`].
///
/// # Errors
/// When a file already exists or cannot be written, or when a name cannot be used. No new file is left behind, so the
/// call can be retried.
pub fn generate(dir: &Path, members: &Members, days: u32) -> Result<(), CertsError> {
    for name in members.keys() {
        let is_plain = name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter));
        if !is_plain || name.starts_with('.') || name == "ca" || name == "ca-key" {
            return Err(CertsError::Name { name: name.clone() });
        }
    }

    std::fs::create_dir_all(dir).map_err(|source| file_error("make", dir, source))?;
    let mut files = Vec::new();
    let issuer = load_or_create_ca(dir, &mut files)?;
    for (name, urls) in members {
        let failed = |source| CertsError::Generate { subject: format!("member {name}"), source };
        let hosts: Vec<String> =
            urls.iter().filter_map(|url| host_and_port(url)).map(|(host, _)| host.to_owned()).collect();
        let mut params = CertificateParams::new(hosts).map_err(failed)?;
        params.distinguished_name = distinguished_name(name);

        // Members connect to each other, so each is a server and a client.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, days);

        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let certificate = params.signed_by(&key, &issuer).map_err(failed)?;
        files.push(NewFile { path: dir.join(format!("{name}-key.pem")), text: key.serialize_pem(), mode: 0o600 });
        files.push(NewFile { path: dir.join(format!("{name}.pem")), text: certificate.pem(), mode: 0o644 });
    }

    write_all(&files)
}

/// A file that [`generate`] has to create.
struct NewFile {
    path: PathBuf,
    text: String,
    mode: u32,
}

/// Loads the CA from a directory. If the directory has none, creates one and adds its files to `files`.
fn load_or_create_ca(dir: &Path, files: &mut Vec<NewFile>) -> Result<Issuer<'static, KeyPair>, CertsError> {
    let failed = |source| CertsError::Generate { subject: "the authority".to_owned(), source };
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(CA_NAME);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut params, CA_VALIDITY_DAYS);

    let key_file = dir.join("ca-key.pem");
    match std::fs::read_to_string(&key_file) {
        Ok(pem) => Ok(Issuer::new(params, KeyPair::from_pem(&pem).map_err(failed)?)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
            let certificate = params.self_signed(&key).map_err(failed)?;
            files.extend(new_cluster_keys(&dir.join(CLUSTER_KEYS))?);
            // The key comes last: if it exists, the next run assumes that the CA is complete.
            files.push(NewFile { path: dir.join("ca.pem"), text: certificate.pem(), mode: 0o644 });
            files.push(NewFile { path: key_file, text: key.serialize_pem(), mode: 0o600 });
            Ok(Issuer::new(params, key))
        }
        Err(source) => Err(file_error("read", &key_file, source)),
    }
}

/// Generates the key files that API servers share. Returns none if the directory already has them.
fn new_cluster_keys(dir: &Path) -> Result<Vec<NewFile>, CertsError> {
    if dir.join(cluster_keys::CA_CERTIFICATE).exists() {
        return Ok(Vec::new());
    }
    std::fs::create_dir_all(dir).map_err(|source| file_error("make", dir, source))?;
    let keys = cluster_keys::generate(minipod_clock::now())?;
    let file = |(name, text): (&str, &str)| NewFile { path: dir.join(name), text: text.to_owned(), mode: 0o600 };
    Ok(cluster_keys::files(&keys).map(file).into())
}

fn distinguished_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

/// Sets the validity period. It starts in 1970 to tolerate clock skew, and ends `days` from now. If `days` is 0, the
/// certificate expired yesterday.
fn set_validity(params: &mut CertificateParams, days: u32) {
    let now = minipod_clock::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch;
    params.not_after = if days == 0 { epoch + now.saturating_sub(DAY) } else { epoch + now + DAY * days };
}

/// Creates all files, or none.
fn write_all(files: &[NewFile]) -> Result<(), CertsError> {
    let mut created = Vec::new();
    let written = files.iter().try_for_each(|NewFile { path, text, mode }| {
        let failed = |source| file_error("write", path, source);
        let mut file = OpenOptions::new().write(true).create_new(true).mode(*mode).open(path).map_err(failed)?;
        created.push(path);
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(failed)
    });
    if written.is_err() {
        // Report the original write error, and ignore cleanup errors.
        created.into_iter().for_each(|path| drop(std::fs::remove_file(path)));
    }

    written
}

fn file_error(operation: &'static str, file: &Path, source: std::io::Error) -> CertsError {
    CertsError::File { operation, file: file.to_owned(), source }
}
