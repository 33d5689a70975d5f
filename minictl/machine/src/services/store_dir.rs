//! The data directory of this machine's API server, which holds the embedded datastore and the cluster's keys.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use minictl_core::console::print_stderr;
use minictl_core::error::CliError;
use minictl_core::files::write_private;
use minipod_client::daemon::saved_machine_id;
use minipod_scrub::protected::ProtectedFile;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::DATA_DIR;
use super::options::OptionsFile;

/// The directory with the cluster's keys and kubeconfigs.
const KEYS: &str = "pki";
/// The datastore's files. The WAL comes first: without it a server refuses to start, rather than running on partial
/// data. A file's second copy comes before the file, which it would bring back.
const STORE: [&str; 9] = [
    "wal",
    "snap",
    "member.json.copy",
    "member.json",
    "others.json.copy",
    "others.json",
    "stands-for.copy",
    "stands-for",
    "wants-vote",
];

/// The data directory.
#[derive(Debug)]
pub struct StoreDir(pub PathBuf);

/// The datastore membership record of an API server that has joined others, or that others have joined.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MemberRecord {
    /// The URL at which the other members reach it.
    pub url: String,
    /// The members to which it sends its join request. Empty once it is a voting member.
    pub join_at: Vec<String>,
}

impl StoreDir {
    /// The directory of the API server with these options.
    pub fn of(options: &OptionsFile) -> StoreDir {
        StoreDir(options.get("MINIPOD_DATA_DIR").map_or_else(|| Path::new(DATA_DIR).join("store"), PathBuf::from))
    }

    /// The admin kubeconfig, which the API server writes.
    pub fn admin_kubeconfig(&self) -> PathBuf {
        self.0.join(KEYS).join("admin.conf")
    }

    /// The kubeconfig obtained with an API server's join token. The machine id that was used with the token is stored
    /// next to it.
    pub fn join_kubeconfig(&self) -> PathBuf {
        self.0.join(KEYS).join("join.conf")
    }

    /// Whether no API server has ever stored a cluster here.
    pub fn is_unused(&self) -> bool {
        STORE.into_iter().chain([KEYS]).all(|name| !self.0.join(name).exists())
    }

    /// The working directory for `minictl backup recover`.
    pub fn recovery(&self) -> PathBuf {
        self.0.join("recovery")
    }

    /// The member's record. `None` if the server has always been the only member.
    pub fn member(&self) -> Option<MemberRecord> {
        self.read("member.json")
    }

    /// The URLs of the other members when the server last ran.
    pub fn other_members(&self) -> Vec<String> {
        self.read("others.json").unwrap_or_default()
    }

    /// Falls back to the second copy of a damaged file, and leaves its repair to the server.
    fn read<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        let file = ProtectedFile::new(self.0.join(name));
        let mut versions = fs::read(file.path()).into_iter().chain(file.read_copy());
        versions.find_map(|content| serde_json::from_slice(&content).ok())
    }

    /// Acquires the lock that a running datastore holds, until the file is closed.
    pub fn lock(&self) -> Result<File, CliError> {
        let path = self.0.join("lock");
        let file = File::options().create(true).append(true).open(&path).map_err(CliError::file("open", &path))?;

        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => Err(CliError::usage(
                format!("{} is in use by another process", self.0.display()),
                "nothing was changed; stop its API server first",
            )),
            Err(TryLockError::Error(error)) => Err(CliError::file("lock", &path)(error)),
        }
    }

    /// Moves the datastore into a new directory within this one, which may be a mount point. `with_keys` moves the keys
    /// and the kubeconfigs too. Tells the user where they are. The server must be stopped.
    pub fn set_aside(&self, with_keys: bool) -> Result<(), CliError> {
        let names = STORE.into_iter().chain(with_keys.then_some(KEYS));
        let names: Vec<&str> = names.filter(|name| self.0.join(name).exists()).collect();
        if names.is_empty() {
            return Ok(());
        }

        let unix_ms = minipod_component_base::clock::wall_ms();
        let former = self.0.join(format!("former-{unix_ms}"));
        DirBuilder::new().mode(0o700).create(&former).map_err(CliError::file("create", &former))?;
        for name in names {
            let path = self.0.join(name);
            fs::rename(&path, former.join(name)).map_err(CliError::file("move", &path))?;
        }

        print_stderr!("this machine's former datastore is in {}; delete it when the cluster works", former.display());
        Ok(())
    }

    /// Sets the datastore and the keys aside, but keeps the machine's id, so that the server may use its token again.
    pub fn set_aside_to_join_again(&self) -> Result<(), CliError> {
        let keys = self.0.join(KEYS);
        let id_file = self.join_kubeconfig().with_extension("machine");
        let id = saved_machine_id(&self.join_kubeconfig()).ok_or(ErrorKind::NotFound.into());
        let id = id.map_err(CliError::file("read", &id_file))?;
        self.set_aside(true)?;
        DirBuilder::new().mode(0o700).create(&keys).map_err(CliError::file("create", &keys))?;
        Ok(write_private(&id_file, id.as_bytes())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_set_aside_without_the_backups() {
        let temporary = tempfile::tempdir().expect("a directory");
        let dir = StoreDir(temporary.path().to_owned());
        let entries = || fs::read_dir(&dir.0).expect("a directory").flatten().map(|entry| entry.path());
        dir.set_aside(true).expect("nothing");
        assert_eq!(entries().next(), None);
        assert!(dir.is_unused());

        for name in ["wal", "pki", "snapshots"] {
            fs::create_dir(dir.0.join(name)).expect("a directory");
        }

        fs::write(dir.0.join("member.json"), r#"{"name":"a","url":"https://a:1"}"#).expect("a file");
        assert_eq!(dir.member().expect("a record").url, "https://a:1");
        assert!(!dir.is_unused());

        dir.set_aside(true).expect("moved");
        let former = entries().find(|path| !path.ends_with("snapshots")).expect("a directory");
        assert!(dir.member().is_none() && !dir.0.join("pki").exists() && dir.0.join("snapshots").exists());
        assert!(["wal", "pki", "member.json"].iter().all(|name| former.join(name).exists()));
    }
}
