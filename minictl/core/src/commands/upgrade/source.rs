//! Reads a release from a folder or a URL. minictl checks the archives against the checksums, to fail early. Only the
//! machines can verify the signature, because the keys are theirs.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minipod_component_base::report;
use minipod_identity::tls::{self, TlsError, Trust};
use minipod_proto::v1::SignedChecksums;
use minipod_release::{CHECKSUMS_FILE, Checksums, SIGNATURE_FILE, Version, sha256};
use reqwest::StatusCode;

use crate::error::CliError;

const MAX_METADATA_BYTES: usize = 100_000;
const MAX_ARCHIVE_BYTES: usize = 1_000_000_000;
/// Timeout for a connection, and for each read.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const RELEASE_HINT: &str = "name the folder or URL with the files that `cargo xtask dist` makes";

/// A release, with the archives that have been loaded.
pub(super) struct Release {
    location: String,
    pub signed: SignedChecksums,
    pub checksums: Checksums,
    archives: BTreeMap<String, Bytes>,
}

impl Release {
    /// Reads the checksums and their signature.
    pub async fn open(location: &str) -> Result<Release, CliError> {
        let location = folder_or_url(location)?;
        let checksums = read(location, CHECKSUMS_FILE, MAX_METADATA_BYTES).await?;
        let checksums =
            checksums.ok_or_else(|| CliError::usage(format!("{location} has no {CHECKSUMS_FILE}"), RELEASE_HINT))?;
        let parsed = Checksums::parse(&checksums)
            .map_err(|error| CliError::usage(format!("{CHECKSUMS_FILE} of {location}: {error}"), RELEASE_HINT))?;

        let signature = read(location, SIGNATURE_FILE, MAX_METADATA_BYTES).await?.ok_or_else(|| {
            CliError::usage(
                format!("{location} has no {SIGNATURE_FILE}, and machines accept only signed releases"),
                "build it with `cargo xtask dist --sign KEY`, or run its install.sh on each machine",
            )
        })?;

        Ok(Release {
            location: location.to_owned(),
            signed: SignedChecksums { checksums, signature },
            checksums: parsed,
            archives: BTreeMap::new(),
        })
    }

    pub fn version(&self) -> &Version {
        &self.checksums.release.version
    }

    /// Reads and checks the archive for an architecture, unless it is loaded.
    pub async fn load_archive(&mut self, architecture: &str) -> Result<(), CliError> {
        if self.archives.contains_key(architecture) {
            return Ok(());
        }

        let name = self.checksums.archive_name(architecture);
        let missing = || CliError::failed(format!("{} has no {name}", self.location), RELEASE_HINT);
        let expected = self.checksums.archive_checksum(architecture).ok_or_else(missing)?;
        let archive = read(&self.location, &name, MAX_ARCHIVE_BYTES).await?.ok_or_else(missing)?;

        if sha256(&archive[..]).ok().as_deref() != Some(expected) {
            let message = format!("{name} of {} does not match {CHECKSUMS_FILE}", self.location);
            return Err(CliError::failed(message, "nothing has changed; download the release again"));
        }

        self.archives.insert(architecture.to_owned(), archive);
        Ok(())
    }

    /// The archive for an architecture. It is empty unless it has been loaded.
    pub fn archive(&self, architecture: &str) -> Bytes {
        self.archives.get(architecture).cloned().unwrap_or_default()
    }
}

fn is_url(location: &str) -> bool {
    location.starts_with("https://") || location.starts_with("http://")
}

/// Like `install.sh`, accepts a release's archive or package in place of its folder.
fn folder_or_url(location: &str) -> Result<&str, CliError> {
    let is_file = [".tar.gz", ".deb"].iter().any(|suffix| location.ends_with(suffix));
    if !is_url(location) && !Path::new(location).exists() {
        return Err(CliError::usage(
            format!("there is no folder {location:?}"),
            "name a release's folder or URL, or a subcommand: status, undo (to roll back), finish or notes",
        ));
    }

    Ok(if is_file { location.rsplit_once('/').map_or(".", |(folder, _)| folder) } else { location })
}

/// A file of the release, or `None` if it does not exist.
async fn read(location: &str, name: &str, max_bytes: usize) -> Result<Option<Bytes>, CliError> {
    if is_url(location) {
        let url = format!("{}/{name}", location.trim_end_matches('/'));
        let downloaded = download(&url, max_bytes).await;
        return downloaded
            .map_err(|error| CliError::failed(format!("get {url}: {}", report::chain(&error)), RELEASE_HINT));
    }

    let path = Path::new(location).join(name);
    match path.metadata() {
        Ok(file) if file.is_file() && file.len() <= max_bytes as u64 => {
            Ok(Some(std::fs::read(&path).map_err(CliError::file("read", &path))?.into()))
        }
        Ok(_) => {
            Err(CliError::usage(format!("{}: want a file of up to {max_bytes} bytes", path.display()), RELEASE_HINT))
        }
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => Err(CliError::file("read", &path)(error)),
        Err(_) => Ok(None),
    }
}

#[derive(Debug, thiserror::Error)]
enum DownloadError {
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("the file has more than {0} bytes")]
    TooLarge(usize),
}

async fn download(url: &str, max_bytes: usize) -> Result<Option<Bytes>, DownloadError> {
    // A download without TLS must work on a system without CA certificates.
    let tls = tls::client(&Trust::System, None).or_else(|error| {
        if url.starts_with("http://") { tls::client(&Trust::Fingerprint([0; 32]), None) } else { Err(error) }
    });
    let mut tls = Arc::unwrap_or_clone(tls?);
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];

    let client = reqwest::Client::builder().tls_backend_preconfigured(tls);
    let client = client.connect_timeout(IDLE_TIMEOUT).read_timeout(IDLE_TIMEOUT).build()?;

    let response = client.get(url).send().await.map_err(reqwest::Error::without_url)?;
    if response.status() == StatusCode::NOT_FOUND {
        return Ok(None);
    }

    let mut response = response.error_for_status().map_err(reqwest::Error::without_url)?;
    let mut content = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if content.len() + chunk.len() > max_bytes {
            return Err(DownloadError::TooLarge(max_bytes));
        }
        content.extend_from_slice(&chunk);
    }

    Ok(Some(content.into()))
}
