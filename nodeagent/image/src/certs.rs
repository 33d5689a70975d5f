//! Reads the certificates that the node's operator has installed for registries: one directory for each registry, as
//! for docker and podman.
//!
//! In `DIR/HOST[:PORT]/`, each `*.crt` contains certificate authorities that the node agent trusts in addition to the
//! system's, or the registry's own certificate. `NAME.cert` and `NAME.key` are the node's client certificate for the
//! registry, and its key. The agent reads these files for each pull, so a change needs no restart.

use std::io;
use std::path::{Path, PathBuf};

use minipod_fs::{FileError, file_error};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The content of a registry's directory.
#[derive(Debug)]
pub struct Certs {
    /// Trusted certificates, each accepted as a CA and as the registry's own certificate.
    pub trusted: Vec<CertificateDer<'static>>,
    /// The node's client certificate for the registry, with the chain to its CA, and the private key.
    pub identity: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
}

/// A certificate directory cannot be used. The pull then fails, because the agent must trust neither more nor less than
/// the operator wants.
#[derive(Debug, thiserror::Error)]
pub enum CertsError {
    /// A file or directory cannot be read.
    #[error(transparent)]
    Read(#[from] FileError),
    /// A file does not contain the PEM data that its extension implies.
    #[error("{}: want {wanted} as PEM", path.display())]
    Pem {
        /// The file.
        path: PathBuf,
        /// The expected content.
        wanted: &'static str,
    },
    /// The node's certificate and its key do not match.
    #[error("{}: the node's certificate and its key", dir.display())]
    Identity {
        /// The registry's directory.
        dir: PathBuf,
        /// The error of the TLS library.
        #[source]
        source: rustls::Error,
    },
}

/// Reads the operator's certificates for the registry `host[:port]`. `None` if the registry has no directory in `dir`.
///
/// # Errors
/// See [`CertsError`].
pub fn read(dir: &Path, host: &str) -> Result<Option<Certs>, CertsError> {
    // Host names come from pods and from redirects, so they are untrusted. A name such as `..` must not be able to
    // escape `dir`.
    if matches!(host, "" | "." | "..") || host.contains(['/', '\0']) {
        return Ok(None);
    }

    let dir = dir.join(host);
    let entries = match std::fs::read_dir(&dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries.map_err(file_error("read", &dir))?,
    };
    let paths = entries.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<Vec<_>>>();
    let mut paths = paths.map_err(file_error("read", &dir))?;
    paths.sort();

    let mut certs = Certs { trusted: Vec::new(), identity: None };
    for path in paths {
        let content = |path: &Path| std::fs::read(path).map_err(file_error("read", path));
        match path.extension().and_then(|ending| ending.to_str()) {
            Some("crt") => {
                let found = certificates(&content(&path)?).filter(|found| found.iter().all(is_usable));
                certs.trusted.extend(found.ok_or(CertsError::Pem { path, wanted: "certificates" })?);
            }
            Some("cert") => {
                let key = path.with_extension("key");
                // Both files are concatenated, because some tools write the certificate and the key into one file.
                let both = [content(&path)?, b"\n".to_vec(), content(&key)?].concat();
                let identity = certificates(&both).zip(PrivateKeyDer::from_pem_slice(&both).ok());
                let wanted = "a certificate, and its key in the .key beside it,";
                certs.identity = Some(identity.ok_or(CertsError::Pem { path, wanted })?);
            }
            _ => {}
        }
    }

    Ok(Some(certs))
}

/// All certificates in PEM data. `None` if there is none, or one is malformed.
fn certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().ok()?;
    (!found.is_empty()).then_some(found)
}

fn is_usable(certificate: &CertificateDer<'static>) -> bool {
    RootCertStore::empty().add(certificate.clone()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_read_only_from_the_registrys_own_directory() {
        let dir = tempfile::tempdir().expect("a directory");
        for (host, files) in [
            ("empty.example", &[][..]),
            ("odd.example:5000", &[("README", "x"), ("old.crt.bak", "x")]),
            ("bad.example", &[("ca.crt", "nonsense")]),
            ("keyless.example", &[("client.cert", "x")]),
            ("wrong.example", &[("client.cert", "x"), ("client.key", "y")]),
        ] {
            std::fs::create_dir(dir.path().join(host)).expect("made");
            for (name, content) in files {
                std::fs::write(dir.path().join(host).join(name), content).expect("written");
            }
        }

        std::fs::write(dir.path().join("file.example"), "").expect("written");
        for (host, wanted) in [
            ("empty.example", "0 trusted"),
            ("odd.example:5000", "0 trusted"),
            ("odd.example", "none"),
            ("..", "none"),
            (".", "none"),
            ("", "none"),
            ("../empty.example", "none"),
            ("bad.example", "bad.example/ca.crt: want certificates as PEM"),
            ("keyless.example", "read DIR/keyless.example/client.key: No such file"),
            ("wrong.example", "wrong.example/client.cert: want a certificate, and its key"),
            ("file.example", "read DIR/file.example: Not a directory"),
        ] {
            let message = match read(dir.path(), host) {
                Ok(Some(certs)) => format!("{} trusted", certs.trusted.len()),
                Ok(None) => "none".to_owned(),
                Err(error) => {
                    minipod_component_base::report::chain(&error).replace(&*dir.path().to_string_lossy(), "DIR")
                }
            };
            assert!(message.contains(wanted), "{host}: {message}");
        }
    }
}
