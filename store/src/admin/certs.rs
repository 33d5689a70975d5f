//! Creates the files for TLS between the members of a store: a certificate authority, and a certificate and a key for
//! each member. Also creates the keys that API servers share.
//!
//! The members' authority is separate from the authority that issues the certificates of nodes. The store accepts every
//! certificate that its authority has issued. So with a shared authority, every node could read and write the store.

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

/// The directory with the keys of the API servers, inside the directory of the certificates.
pub const CLUSTER_KEYS: &str = "cluster";

const DAY: Duration = Duration::from_secs(86_400);
/// The authority's name. This name and the key are enough to issue more certificates later.
const AUTHORITY: &str = "minipod store members";
/// Validity of the authority's certificate, in days (100 years), so that it outlasts the members' certificates.
const AUTHORITY_DAYS: u32 = 36_500;

/// Why certificates could not be created.
#[derive(Debug, thiserror::Error)]
pub enum CertsError {
    /// A file cannot be read or written. Existing files of a member are never replaced.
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
    #[error("make a certificate for {whom}")]
    Make {
        /// The member, or the authority.
        whom: String,
        /// The cause.
        #[source]
        source: rcgen::Error,
    },
    /// The keys of the API servers cannot be made.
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
/// is valid for the hosts of its addresses, and expires after `days`. If `dir` already has an authority, the existing
/// authority issues the certificates, so that members can be added later. Together with a new authority, this function
/// creates the API servers' keys in the subdirectory [`CLUSTER_KEYS`].
///
/// # Errors
/// When a file already exists or cannot be written, or when a name cannot be used.
pub fn make(dir: &Path, members: &Members, days: u32) -> Result<(), CertsError> {
    for name in members.keys() {
        let is_plain = name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter));
        if !is_plain || name.starts_with('.') || name == "ca" || name == "ca-key" {
            return Err(CertsError::Name { name: name.clone() });
        }
    }
    std::fs::create_dir_all(dir).map_err(|source| file_error("make", dir, source))?;
    let issuer = load_or_create_authority(dir)?;
    for (name, urls) in members {
        let failed = |source| CertsError::Make { whom: format!("member {name}"), source };
        let hosts: Vec<String> =
            urls.iter().filter_map(|url| host_and_port(url)).map(|(host, _)| host.to_owned()).collect();
        let mut params = CertificateParams::new(hosts).map_err(failed)?;
        params.distinguished_name = distinguished_name(name);
        // Members connect to each other, so each is a server and a client.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, days);
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = params.signed_by(&key, &issuer).map_err(failed)?;
        write(&dir.join(format!("{name}-key.pem")), &key.serialize_pem(), 0o600)?;
        write(&dir.join(format!("{name}.pem")), &certificate.pem(), 0o644)?;
    }
    Ok(())
}

/// Loads the authority from a directory, or creates it if the directory has none.
fn load_or_create_authority(dir: &Path) -> Result<Issuer<'static, KeyPair>, CertsError> {
    let failed = |source| CertsError::Make { whom: "the authority".to_owned(), source };
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(AUTHORITY);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut params, AUTHORITY_DAYS);
    let key_file = dir.join("ca-key.pem");
    match std::fs::read_to_string(&key_file) {
        Ok(pem) => Ok(Issuer::new(params, KeyPair::from_pem(&pem).map_err(failed)?)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let key = KeyPair::generate().map_err(failed)?;
            let certificate = params.self_signed(&key).map_err(failed)?;
            // Write the certificate before the key: if the key exists, the next run assumes that the authority is
            // complete.
            write(&dir.join("ca.pem"), &certificate.pem(), 0o644)?;
            write(&key_file, &key.serialize_pem(), 0o600)?;
            make_cluster_keys(&dir.join(CLUSTER_KEYS))?;
            Ok(Issuer::new(params, key))
        }
        Err(source) => Err(file_error("read", &key_file, source)),
    }
}

/// Creates the keys that API servers share, unless the directory has them.
fn make_cluster_keys(dir: &Path) -> Result<(), CertsError> {
    if dir.join(cluster_keys::AUTHORITY_CERTIFICATE).exists() {
        return Ok(());
    }
    std::fs::create_dir_all(dir).map_err(|source| file_error("make", dir, source))?;
    let keys = cluster_keys::generate(SystemTime::now())?;
    cluster_keys::files(&keys).into_iter().try_for_each(|(name, text)| write(&dir.join(name), text, 0o600))
}

fn distinguished_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

/// Sets the validity period. It starts two days ago, to allow for clock skew, and ends `days` from now. With `days` 0,
/// it ended yesterday.
fn set_validity(params: &mut CertificateParams, days: u32) {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + now.saturating_sub(DAY * 2);
    params.not_after = if days == 0 { epoch + now.saturating_sub(DAY) } else { epoch + now + DAY * days };
}

fn write(file: &Path, text: &str, mode: u32) -> Result<(), CertsError> {
    let write = || {
        let mut opened = OpenOptions::new().write(true).create_new(true).mode(mode).open(file)?;
        opened.write_all(text.as_bytes())?;
        opened.sync_all()
    };
    write().map_err(|source| file_error("write", file, source))
}

fn file_error(operation: &'static str, file: &Path, source: std::io::Error) -> CertsError {
    CertsError::File { operation, file: file.to_owned(), source }
}
