//! Finds the release that `--ssh` installs, and packs the files that one machine needs.

use std::fs::{self, File};
use std::io::{self, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use minipod_release::{CHECKSUMS_FILE, Checksums, SIGNATURE_FILE, Version, sha256};
use tempfile::TempDir;

use crate::commands::upgrade::keys::read_key;
use crate::console::print_note;
use crate::error::CliError;

const INSTALL_SCRIPT: &str = "install.sh";
/// The name of the `--key` file on the machine.
pub const KEY_FILE: &str = "release-key.pem";
const SOURCE_HINT: &str = "--from must name a folder or URL with the files that `cargo xtask dist` makes";

/// A release whose metadata is in a local folder.
pub struct Release {
    dir: PathBuf,
    /// Set if `dir` is filled from a URL.
    download: Option<Download>,
    key: Option<PathBuf>,
    checksums: Checksums,
}

struct Download {
    url: String,
    dir: TempDir,
}

impl Release {
    /// The release at `from`, or else the one beside minictl, if there is one.
    ///
    /// The machine runs `install.sh` as root, so that script cannot vouch for itself. With a `key`, this function
    /// verifies it first.
    pub async fn find(from: Option<&str>, key: Option<&Path>) -> Result<Option<Release>, CliError> {
        let mut download = None;
        let dir = match from {
            Some(url) if url.contains("://") => {
                download.insert(Download::begin(url, key.is_some()).await?).dir.path().to_owned()
            }
            Some(folder) => PathBuf::from(folder),
            None => match std::env::current_exe().ok().and_then(|minictl| folder_beside(&minictl)) {
                Some(folder) => folder,
                None if key.is_some() => return Err(CliError::usage("--key needs a release", "add --from FOLDER|URL")),
                None => return Ok(None),
            },
        };

        let sums = read(&dir, CHECKSUMS_FILE)?;
        let script = read(&dir, INSTALL_SCRIPT)?;
        let checksums = Checksums::parse(&sums)
            .map_err(|error| CliError::usage(format!("the release's {CHECKSUMS_FILE}: {error}"), SOURCE_HINT))?;
        if let Some(key) = key {
            verify(key, &sums, &read(&dir, SIGNATURE_FILE)?, &script)?;
        }

        Ok(Some(Release { dir, download, key: key.map(Path::to_owned), checksums }))
    }

    pub fn version(&self) -> &Version {
        &self.checksums.release.version
    }

    /// The version, and where the release comes from.
    pub fn description(&self) -> String {
        let source = self.download.as_ref().map_or_else(|| self.dir.display().to_string(), |from| from.url.clone());
        format!("minipod {} from {source}", self.checksums.release.version)
    }

    /// A tar file with everything that `install.sh` needs on a machine of this architecture. It has both the Debian
    /// package and the archive, because the script chooses between them.
    pub async fn pack(&self, architecture: &str) -> Result<File, CliError> {
        if self.checksums.archive_checksum(architecture).is_none() {
            return Err(CliError::failed(
                format!("{} has no files for the machine's architecture {architecture:.40?}", self.description()),
                "minipod runs on amd64 and arm64; name a release for the machine with --from",
            ));
        }

        let archive = self.checksums.archive_name(architecture);
        let package = format!("{}.deb", archive.trim_end_matches(".tar.gz"));
        if let Some(download) = &self.download {
            download.fetch(&archive).await?;
            download.fetch(&package).await?;
        }
        if ![&archive, &package].iter().any(|name| self.dir.join(name).exists()) {
            let message = format!("{} has neither {archive} nor {package}", self.description());
            return Err(CliError::usage(message, SOURCE_HINT));
        }

        self.write_tar(&[INSTALL_SCRIPT, CHECKSUMS_FILE, SIGNATURE_FILE, &archive, &package])
            .map_err(CliError::file("pack the release in", &self.dir))
    }

    /// Leaves out the names that the release lacks.
    fn write_tar(&self, names: &[&str]) -> io::Result<File> {
        let mut tar = tar::Builder::new(tempfile::tempfile()?);
        // Otherwise the files would belong to whoever has the laptop's user ID on the machine.
        tar.mode(tar::HeaderMode::Deterministic);
        for name in names.iter().filter(|name| self.dir.join(name).exists()) {
            tar.append_path_with_name(self.dir.join(name), name)?;
        }
        if let Some(key) = &self.key {
            tar.append_path_with_name(key, KEY_FILE)?;
        }

        let mut file = tar.into_inner()?;
        file.rewind()?;
        Ok(file)
    }
}

impl Download {
    /// Downloads the small files of a release. It must be signed.
    async fn begin(url: &str, has_key: bool) -> Result<Download, CliError> {
        if !(url.starts_with("https://") || has_key && url.starts_with("http://")) {
            return Err(CliError::usage(
                format!("--from {url:?}: nothing would prove where the release comes from"),
                "use an https:// URL, or an http:// URL with --key FILE",
            ));
        }

        if !has_key {
            print_note!("only TLS vouches for the install.sh of {url}; --key FILE verifies its signature first");
        }

        let dir = tempfile::tempdir().map_err(CliError::file("make a directory in", std::env::temp_dir()))?;
        let download = Download { url: url.trim_end_matches('/').to_owned(), dir };
        for name in [CHECKSUMS_FILE, SIGNATURE_FILE, INSTALL_SCRIPT] {
            download.fetch(name).await?;
        }
        Ok(download)
    }

    /// Uses curl, which knows the user's proxy and certificate settings.
    async fn fetch(&self, name: &str) -> Result<(), CliError> {
        let url = format!("{}/{name}", self.url);
        let protocols = if url.starts_with("https://") { "=https" } else { "=http,https" };
        let status = tokio::process::Command::new("curl")
            .args(["--fail", "--silent", "--show-error", "--location", "--globoff", "--proto", protocols])
            .args(["--connect-timeout", "30", "--speed-time", "60", "--output"])
            .arg(self.dir.path().join(name))
            .args(["--url", &url])
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .status()
            .await
            .map_err(|error| {
                CliError::failed(format!("run curl: {error}"), "install curl, or download the release to a folder")
            })?;

        if status.success() { Ok(()) } else { Err(CliError::failed(format!("cannot download {url}"), SOURCE_HINT)) }
    }
}

fn read(dir: &Path, name: &str) -> Result<Vec<u8>, CliError> {
    let path = dir.join(name);
    fs::read(&path).map_err(|error| CliError::usage(format!("read {}: {error}", path.display()), SOURCE_HINT))
}

/// Checks that the key in the file `key` has signed `sums`, and that `sums` lists `script`.
fn verify(key: &Path, sums: &[u8], signature: &[u8], script: &[u8]) -> Result<(), CliError> {
    let public_key = read_key(key)?;

    let hint = "nothing was installed; check the key, and get the release again";
    if !public_key.verifies(sums, signature) {
        return Err(CliError::failed(format!("{CHECKSUMS_FILE} is not signed by the key {}", key.display()), hint));
    }

    let checksum = sha256(script).map_err(CliError::file("read", INSTALL_SCRIPT))?;
    let expected = format!("{checksum}  {INSTALL_SCRIPT}");
    if !String::from_utf8_lossy(sums).lines().any(|line| line == expected) {
        return Err(CliError::failed(format!("{INSTALL_SCRIPT} does not have the checksum in {CHECKSUMS_FILE}"), hint));
    }
    Ok(())
}

/// The release in the folder `release` beside `minictl`, in minictl's own folder, or in the folder where its archive
/// was unpacked. The release must have the same owner as minictl, because anyone can put one into `/tmp`.
fn folder_beside(minictl: &Path) -> Option<PathBuf> {
    let owner = fs::metadata(minictl).ok()?.uid();
    let dir = minictl.parent()?;
    let above_archive = if dir.ends_with("bin") { dir.ancestors().nth(2) } else { None };

    let is_owned = |path: PathBuf| fs::symlink_metadata(path).is_ok_and(|file| file.uid() == owner);
    [dir.join("release"), dir.to_owned()]
        .into_iter()
        .chain(above_archive.map(Path::to_owned))
        .find(|folder| is_owned(folder.join(INSTALL_SCRIPT)) && is_owned(folder.join(CHECKSUMS_FILE)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_release_is_beside_minictl() {
        for (minictl, release, is_found) in [
            ("a/minictl", "a/release", true),
            ("a/minictl", "a", true),
            ("a/minipod_1.0.0_amd64/bin/minictl", "a", true),
            ("a/b/c/minictl", "a", false),
            ("a/minictl", "release", false),
        ] {
            let top = tempfile::tempdir().expect("a directory");
            let minictl = top.path().join(minictl);
            let release = top.path().join(release);
            for file in [minictl.clone(), release.join(INSTALL_SCRIPT), release.join(CHECKSUMS_FILE)] {
                fs::create_dir_all(file.parent().expect("a parent")).expect("a directory");
                fs::write(file, "").expect("a file");
            }

            assert_eq!(folder_beside(&minictl), is_found.then_some(release), "{}", minictl.display());
        }
    }
}
