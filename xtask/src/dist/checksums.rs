//! Writes the files that all architectures of a release share: `install.sh`, `SHA256SUMS` and its signature.

use crate::{images, run};
use std::path::{Path, PathBuf};
use std::process::Command;

#[path = "../../../proto/src/level_numbers.rs"]
mod level_numbers;

const SCRIPT: &str = "install.sh";
const CHECKSUMS: &str = "SHA256SUMS";
const SIGNATURE: &str = "SHA256SUMS.sig";
/// The files that [`write()`] creates for a signed release.
pub const SHARED_FILES: [&str; 3] = [SCRIPT, CHECKSUMS, SIGNATURE];
/// The base64 that every Ed25519 public key starts with (RFC 8410, section 4).
const ED25519_PREFIX: &str = "MCowBQYDK2VwAyEA";

/// An Ed25519 key pair.
#[derive(Debug)]
pub struct SigningKey {
    private_file: PathBuf,
    /// The line of base64 in the public key's PEM file.
    public: String,
}

impl SigningKey {
    /// Reads a private key in PEM format.
    ///
    /// # Errors
    /// When the file has no unencrypted Ed25519 key.
    pub fn read(file: &Path) -> Result<SigningKey, String> {
        let wanted = "want an unencrypted Ed25519 private key, as `openssl genpkey -algorithm ed25519` writes it";
        let mut openssl = Command::new("openssl");
        openssl.args(["pkey", "-pubout", "-passin", "pass:", "-in"]).arg(file);
        let pem = run::output(&mut openssl).map_err(|e| format!("{}: {wanted}\n{e}", file.display()))?;

        match public_key(&pem) {
            Some(public) => Ok(SigningKey { private_file: file.to_owned(), public: public.to_owned() }),
            None => Err(format!("{}: {wanted}", file.display())),
        }
    }

    /// The public key in base64.
    pub fn public(&self) -> &str {
        &self.public
    }

    fn sign(&self, file: &Path, signature: &Path) -> Result<(), String> {
        let mut openssl = Command::new("openssl");
        openssl.args(["pkeyutl", "-sign", "-rawin", "-inkey"]).arg(&self.private_file);
        run::output(openssl.arg("-in").arg(file).arg("-out").arg(signature)).map(drop)
    }
}

/// The line of base64 in the PEM file of an Ed25519 public key.
pub fn public_key(pem: &str) -> Option<&str> {
    pem.lines().find(|line| line.starts_with(ED25519_PREFIX))
}

/// Who publishes a release, and where. A local build has neither.
#[derive(Debug, Default)]
pub struct Publisher {
    pub key: Option<SigningKey>,
    /// The URL of the directory with the release's files.
    pub url: Option<String>,
}

/// Checks that `text` is a URL that can stand between single quotes in `install.sh`.
///
/// # Errors
/// When it is not.
pub fn parse_url(text: &str) -> Result<String, String> {
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")).unwrap_or_default();
    let is_safe = rest.chars().all(|sign| sign.is_ascii_graphic() && !"'?#".contains(sign));
    if rest.is_empty() || !is_safe {
        return Err(format!("found URL {text:?}: want https://HOST/PATH without spaces, quotes or a query"));
    }

    Ok(text.trim_end_matches('/').to_owned())
}

/// The lines that identify a release. `libs/release` parses them.
pub fn header(version: &str) -> String {
    format!("# version {version}\n# levels {} {}\n", level_numbers::LOWEST, level_numbers::HIGHEST)
}

/// Writes the shared files into `dir`, and returns the checksums. They cover this version's files for all
/// architectures, so that one directory can serve a mixed-architecture cluster.
///
/// # Errors
/// When a file cannot be written or signed.
pub fn write(dir: &Path, version: &str, publisher: &Publisher) -> Result<String, String> {
    let template = run::root().join("deploy/package").join(SCRIPT);
    // The copy sets the mode.
    images::copy(&template, &dir.join(SCRIPT))?;
    images::write(&dir.join(SCRIPT), &embed(&run::read(&template)?, publisher))?;

    let mut sha256sum = Command::new("sha256sum");
    sha256sum.args(files_of_version(dir, version)?).arg(SCRIPT).current_dir(dir);
    let checksums = header(version) + &run::output(&mut sha256sum)?;
    images::write(&dir.join(CHECKSUMS), &checksums)?;

    // An earlier run may have left a signature.
    let _ = std::fs::remove_file(dir.join(SIGNATURE));
    if let Some(key) = &publisher.key {
        key.sign(&dir.join(CHECKSUMS), &dir.join(SIGNATURE))?;
    }

    Ok(checksums)
}

fn embed(script: &str, publisher: &Publisher) -> String {
    let url = publisher.url.as_deref().unwrap_or_default();
    let key = publisher.key.as_ref().map_or("", |key| &key.public);

    script.replacen("\nembedded_url=''\n", &format!("\nembedded_url='{url}'\n"), 1).replacen(
        "\nembedded_key=''\n",
        &format!("\nembedded_key='{key}'\n"),
        1,
    )
}

fn files_of_version(dir: &Path, version: &str) -> Result<Vec<String>, String> {
    let start = format!("minipod_{version}_");
    let entries = run::entries(dir)?;
    let names = entries.iter().filter_map(|file| file.file_name()?.to_str());

    let mut names: Vec<String> = names.filter(|name| name.starts_with(&start)).map(str::to_owned).collect();
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_cannot_leave_its_quotes_in_the_script() {
        assert_eq!(parse_url("https://host.test/$(a)/"), Ok("https://host.test/$(a)".to_owned()));
        for text in ["", "https://", "host.test", "ftp://host.test", "https://a'b", "https://a b", "https://a\nb"] {
            assert!(parse_url(text).is_err(), "{text:?}");
        }
    }
}
