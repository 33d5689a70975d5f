//! Signs the files of both architectures, and uploads them as a GitHub release. Neither step compiles third-party code,
//! so no build script runs on the machine that has the private key.

use super::{PUBLIC_KEY_FILE, SECRET_VARIABLE, VERSION, readiness, tag};
use crate::dist::checksums::{self, Publisher, SigningKey};
use crate::run;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];
/// The endings of each architecture's files.
const ENDINGS: [&str; 4] = [".deb", ".tar.gz", "_debug.tar.gz", ".cdx.json"];

/// Writes `install.sh`, the checksums and their signature into `dir`. `secret` and `public_key` are in PEM format.
///
/// # Errors
/// When a file of the release is missing, or the two keys are not a pair.
pub fn sign(dir: &Path, secret: &str, public_key: &str, repository_url: &str) -> Result<(), String> {
    existing(dir, built_files())?;

    let key_file = SecretFile::create(secret)?;
    let key = SigningKey::read(&key_file.0).map_err(|e| format!("{SECRET_VARIABLE}: {e}"))?;
    if checksums::public_key(public_key) != Some(key.public()) {
        return Err(format!("{SECRET_VARIABLE} does not belong to {PUBLIC_KEY_FILE}, so no machine would trust it"));
    }

    let url = format!("{repository_url}/releases/download/{}", tag());
    run::print(&checksums::write(dir, VERSION, &Publisher { key: Some(key), url: Some(url) })?);
    Ok(())
}

/// The command that creates the release. `gh` keeps it a draft until all files are uploaded.
///
/// # Errors
/// When a file or the changelog's section is missing.
pub fn upload_command(dir: &Path, repository_url: &str, changelog: &str) -> Result<Command, String> {
    let shared = checksums::SHARED_FILES.map(str::to_owned);
    let files = existing(dir, built_files().into_iter().chain(shared))?;

    // The changelog's links are relative to the root of the repository.
    let notes = readiness::release_notes(changelog, VERSION)?;
    let notes = notes.replace("](docs/", &format!("]({repository_url}/blob/{}/docs/", tag()));

    let mut gh = Command::new("gh");
    gh.args(["release", "create", &tag(), "--verify-tag", "--repo", repository_url]);
    gh.arg(format!("--title=minipod {VERSION}")).arg(format!("--notes={notes}")).args(files);
    Ok(gh)
}

fn built_files() -> Vec<String> {
    ARCHITECTURES.iter().flat_map(|arch| ENDINGS.map(|ending| format!("minipod_{VERSION}_{arch}{ending}"))).collect()
}

/// The paths of these files in `dir`, which must have them all.
fn existing(dir: &Path, names: impl IntoIterator<Item = String>) -> Result<Vec<PathBuf>, String> {
    let (present, missing): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| dir.join(name).is_file());
    if !missing.is_empty() {
        return Err(format!("{} lacks {}: build both architectures, and sign", dir.display(), missing.join(", ")));
    }

    Ok(present.iter().map(|name| dir.join(name)).collect())
}

/// A temporary file that only its owner can read, because openssl takes keys from files.
struct SecretFile(PathBuf);

impl SecretFile {
    fn create(content: &str) -> Result<SecretFile, String> {
        let path = std::env::temp_dir().join(format!("minipod-signing-key-{}", std::process::id()));
        let failure = |e| format!("write {}: {e}", path.display());

        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path).map_err(failure)?;
        let secret = SecretFile(path.clone());
        file.write_all(content.as_bytes()).map_err(failure)?;
        Ok(secret)
    }
}

impl Drop for SecretFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPOSITORY: &str = "https://forge.test/owner/name";

    fn shell(dir: &Path, script: &str) -> String {
        run::output(Command::new("sh").args(["-ec", script]).current_dir(dir)).expect(script)
    }

    #[test]
    fn only_a_complete_release_with_the_committed_key_is_signed_and_uploaded() {
        let dir = std::env::temp_dir().join(format!("xtask-publish-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("a directory");
        let secret = shell(&dir, "openssl genpkey -algorithm ed25519 | tee secret");
        let other_secret = shell(&dir, "openssl genpkey -algorithm ed25519");
        let public_key = shell(&dir, "openssl pkey -in secret -pubout | tee public");
        let changelog = format!("\n## [{VERSION}]\n[Read this](docs/guides/upgrade.md)\n");

        for name in built_files() {
            assert!(sign(&dir, &secret, &public_key, REPOSITORY).expect_err("incomplete").contains(&name));
            fs::write(dir.join(&name), &name).expect("written");
        }
        assert!(sign(&dir, &other_secret, &public_key, REPOSITORY).expect_err("other").contains("does not belong"));
        assert!(sign(&dir, &public_key, &public_key, REPOSITORY).expect_err("public").contains("private key"));
        assert!(upload_command(&dir, REPOSITORY, &changelog).expect_err("unsigned").contains("SHA256SUMS.sig"));

        sign(&dir, &secret, &public_key, REPOSITORY).expect("signed");
        shell(&dir, "openssl pkeyutl -verify -pubin -inkey public -rawin -in SHA256SUMS -sigfile SHA256SUMS.sig");
        assert_eq!(shell(&dir, "sha256sum --check --strict SHA256SUMS").lines().count(), 9);
        assert!(shell(&dir, "cat SHA256SUMS").starts_with(&format!("# version {VERSION}\n# levels ")));

        let embedded = shell(&dir, r#"eval "$(grep ^embedded_ install.sh)"; echo "$embedded_url $embedded_key""#);
        let key = checksums::public_key(&public_key).expect("a key");
        assert_eq!(embedded, format!("{REPOSITORY}/releases/download/v{VERSION} {key}\n"));

        let upload = run::shown(&upload_command(&dir, REPOSITORY, &changelog).expect("complete"));
        assert!(upload.contains(&format!("]({REPOSITORY}/blob/v{VERSION}/")), "{upload}");
        assert!(upload.contains("SHA256SUMS.sig") && !upload.contains("secret"), "{upload}");
        fs::remove_dir_all(&dir).expect("removed");
    }
}
