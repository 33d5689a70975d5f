//! Assigns IP addresses to pods (IPAM). The allocations are stored in `<data-dir>/ipam/<range>/`, with one small file
//! per assigned address.
//!
//! The address is the file's name, and the pod's uid is its content. The agent writes the file under a temporary name
//! and then hard-links it to the final name, which fails if the address is taken. So no file is ever incomplete, even
//! if another process uses the same directory. The agent does not flush the files to disk: after a power failure no pod
//! of this node runs, and an empty or unreadable file means a free address. Each file has a second copy, because
//! damage must not free the address of a running pod.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs;
use std::io::{ErrorKind, Write};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use minipod_fs::replace::Fsync;
use minipod_fs::{file_error, ignore_disk_failure, remove};
use minipod_scrub::protected::ProtectedFile;

use super::{Cidr, NetError};

/// Longest uid that is accepted. Those of Kubernetes have 36 bytes.
const MAX_UID_BYTES: usize = 128;
/// The prefix of a file's temporary name. The pod's uid follows.
const TEMP_PREFIX: &str = ".draft-";

/// The addresses in this node's pod CIDR.
#[derive(Debug)]
pub(super) struct Ipam {
    dir: PathBuf,
    cidr: Cidr,
    by_uid: BTreeMap<String, Ipv4Addr>,
    in_use: HashSet<Ipv4Addr>,
    /// Index of the address to try next. The search continues after the last assigned address and wraps around, so that
    /// a freed address stays unused as long as possible.
    cursor: u32,
}

impl Ipam {
    /// Reads the IPAM directory below `data_dir`, and removes the files that a crash has left incomplete.
    pub(super) fn open(data_dir: &Path, cidr: Cidr) -> Result<Self, NetError> {
        let dir = data_dir.join("ipam").join(format!("{}_{}", cidr.base, cidr.prefix));
        fs::create_dir_all(&dir).map_err(file_error("create directory", &dir))?;
        let mut ipam = Self { dir, cidr, by_uid: BTreeMap::new(), in_use: HashSet::new(), cursor: 0 };
        ipam.read()?;
        Ok(ipam)
    }

    /// The pod's address, if it has one.
    pub(super) fn get(&self, uid: &str) -> Option<Ipv4Addr> {
        self.by_uid.get(uid).copied()
    }

    /// The uid of the pod that has this address.
    pub(super) fn holder(&self, ip: Ipv4Addr) -> Option<&str> {
        self.by_uid.iter().find(|(_, own)| **own == ip).map(|(uid, _)| uid.as_str())
    }

    /// Whether no pod has an address.
    pub(super) fn is_empty(&self) -> bool {
        self.by_uid.is_empty()
    }

    /// Returns the pod's address, or reserves a new one.
    pub(super) fn reserve(&mut self, uid: &str) -> Result<Ipv4Addr, NetError> {
        self.reserve_except(uid, &BTreeSet::new())
    }

    /// As [`Ipam::reserve`], but never allocates an address in `avoided`.
    pub(super) fn reserve_except(&mut self, uid: &str, avoided: &BTreeSet<Ipv4Addr>) -> Result<Ipv4Addr, NetError> {
        check_uid(uid)?;
        if let Some(ip) = self.get(uid) {
            return Ok(ip);
        }

        // A deliberate bug that the chaos tests must find. Only a build with the feature `failpoints` has it.
        fail::fail_point!("bug:address-given-twice", |_| Ok(self.cidr.pod_address(0)));
        let size = self.cidr.pod_addresses();
        let temp_path = self.dir.join(format!("{TEMP_PREFIX}{uid}"));
        for step in 0..size {
            let number = (u64::from(self.cursor) + u64::from(step)) % u64::from(size);
            let number = u32::try_from(number).unwrap_or(0);
            let ip = self.cidr.pod_address(number);
            if !self.in_use.contains(&ip) && !avoided.contains(&ip) && self.claim(ip, uid, &temp_path)? {
                self.cursor = number + 1;
                return Ok(ip);
            }
        }

        Err(NetError::Exhausted { cidr: self.cidr.to_string(), size })
    }

    /// Frees the pod's address, if it has one.
    pub(super) fn release(&mut self, uid: &str) -> Result<(), NetError> {
        let Some(ip) = self.get(uid) else { return Ok(()) };
        // A file that stays only keeps the address unused until the agent restarts.
        let path = self.dir.join(ip.to_string());
        ignore_disk_failure(protected(&path).remove()).map_err(file_error("remove", &path))?;
        self.by_uid.remove(uid);
        self.in_use.remove(&ip);
        Ok(())
    }

    /// Frees the addresses of all pods that are not in `live`; returns the uids of those pods.
    pub(super) fn reconcile(&mut self, live: &HashSet<String>) -> Result<Vec<String>, NetError> {
        let stale: Vec<String> = self.by_uid.keys().filter(|uid| !live.contains(*uid)).cloned().collect();
        for uid in &stale {
            self.release(uid)?;
        }
        Ok(stale)
    }

    /// Writes the file of the address. Returns `false` if another process has taken the address.
    fn claim(&mut self, ip: Ipv4Addr, uid: &str, temp_path: &Path) -> Result<bool, NetError> {
        let file = self.dir.join(ip.to_string());
        fs::File::create(temp_path)
            .and_then(|mut f| f.write_all(uid.as_bytes()))
            .map_err(file_error("write", temp_path))?;
        let linked = match fs::hard_link(temp_path, &file) {
            Ok(()) => true,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => false,
            Err(error) => return Err(file_error("create", &file)(error).into()),
        };

        remove::file(temp_path)?;
        self.in_use.insert(ip);
        if linked {
            // The first read makes the copy.
            let _ = protected(&file).read();
            self.by_uid.insert(uid.to_owned(), ip);
        }
        Ok(linked)
    }

    fn read(&mut self) -> Result<(), NetError> {
        let mut newest = None;
        for path in ProtectedFile::list(&self.dir).map_err(file_error("list", &self.dir))? {
            let address = path.file_name().and_then(|name| name.to_str()?.parse().ok());
            let number = address.and_then(|ip| self.cidr.pod_number(ip));
            let uid = String::from_utf8(protected(&path).read().unwrap_or_default()).unwrap_or_default();
            let Some(number) = number.filter(|_| check_uid(&uid).is_ok() && !self.by_uid.contains_key(&uid)) else {
                tracing::warn!(path = %path.display(), "remove a broken entry of the address book");
                ignore_disk_failure(protected(&path).remove()).map_err(file_error("remove", &path))?;
                continue;
            };

            let ip = self.cidr.pod_address(number);
            self.by_uid.insert(uid, ip);
            self.in_use.insert(ip);
            let mtime = path.metadata().and_then(|m| m.modified()).ok();
            newest = newest.max(Some((mtime, number)));
        }

        self.cursor = newest.map_or(0, |(_, number)| number + 1);
        Ok(())
    }
}

/// The file of a pod's address or ports.
pub(super) fn protected(path: &Path) -> ProtectedFile {
    ProtectedFile::new(path).with_fsync(Fsync::Nothing)
}

/// Checks that a uid can be part of a file name and of a network interface's alias.
pub(super) fn check_uid(uid: &str) -> Result<(), NetError> {
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    let good = !uid.is_empty() && uid.len() <= MAX_UID_BYTES && uid.bytes().all(plain);
    good.then_some(()).ok_or_else(|| NetError::BadUid(uid.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    fn cidr(text: &str) -> Cidr {
        text.parse().expect("a range")
    }

    fn files(ipam: &Ipam) -> Vec<String> {
        let paths = ProtectedFile::list(&ipam.dir).expect("the book's directory");
        paths.iter().map(|path| path.file_name().expect("a name").to_string_lossy().into_owned()).collect()
    }

    #[test]
    fn same_uid_same_address_also_after_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let range = cidr("10.9.0.0/24");
        let mut ipam = Ipam::open(dir.path(), range).expect("open");
        let a = ipam.reserve("a").expect("reserve");
        let b = ipam.reserve("b").expect("reserve");
        assert_eq!((a.to_string(), b.to_string()), ("10.9.0.2".into(), "10.9.0.3".into()));
        assert_eq!(ipam.reserve("a").expect("again"), a);

        let mut ipam = Ipam::open(dir.path(), range).expect("reopen");
        assert_eq!(ipam.reserve("b").expect("again"), b);
        assert_eq!(ipam.get("a"), Some(a));
        assert_eq!(files(&ipam), ["10.9.0.2", "10.9.0.3"]);
    }

    #[test]
    fn damage_does_not_free_an_address() {
        let dir = tempfile::tempdir().expect("a directory");
        let open = || Ipam::open(dir.path(), cidr("10.9.0.0/24")).expect("open");
        let address = open().reserve("a").expect("reserve");
        let file = open().dir.join(address.to_string());

        fs::write(&file, "c").expect("a changed bit");
        assert_eq!(open().holder(address), Some("a"));
        fs::remove_file(&file).expect("removed");
        assert_eq!(open().holder(address), Some("a"));
    }

    #[test]
    fn freed_addresses_are_reused_last() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut ipam = Ipam::open(dir.path(), cidr("10.9.0.0/29")).expect("open");
        let first = ipam.reserve("a").expect("reserve");
        ipam.release("a").expect("release");
        ipam.release("a").expect("release twice");
        ipam.release("never").expect("release of an unknown pod");
        for uid in ["b", "c", "d", "e"] {
            assert_ne!(ipam.reserve(uid).expect("reserve"), first, "{uid} got the address that was just freed");
        }

        assert_eq!(ipam.reserve("f").expect("the last one"), first);
    }

    #[test]
    fn address_exhaustion_is_reported_and_recovers() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut ipam = Ipam::open(dir.path(), cidr("10.9.0.0/30")).expect("open");
        let only = ipam.reserve("a").expect("reserve");
        let error = ipam.reserve("b").expect_err("there is one address");
        assert_eq!(error.to_string(), "no free address in 10.9.0.0/30: all 1 are taken");
        ipam.release("a").expect("release");
        assert_eq!(ipam.reserve("b").expect("reserve"), only);
        let mut none = Ipam::open(dir.path(), cidr("10.9.0.0/32")).expect("open");
        assert!(matches!(none.reserve("a"), Err(NetError::Exhausted { size: 0, .. })));
    }

    #[test]
    fn a_crash_leaves_no_stale_allocation() {
        let dir = tempfile::tempdir().expect("a directory");
        let range = cidr("10.9.0.0/24");
        let mut ipam = Ipam::open(dir.path(), range).expect("open");
        let a = ipam.reserve("a").expect("reserve");

        // In this order: a crash after the link and one before it, an empty file after a power failure, a second
        // address of a pod, an address that no pod may have, and an unknown file.
        for (name, text) in [
            (".draft-a", "a"),
            (".draft-b", "b"),
            ("10.9.0.77", ""),
            ("10.9.0.78", "a"),
            ("10.9.0.1", "gateway"),
            ("notes", "x"),
        ] {
            fs::write(ipam.dir.join(name), text).expect("write");
        }

        let mut ipam = Ipam::open(dir.path(), range).expect("reopen");
        let now = ipam.get("a").expect("still there");
        assert_eq!(files(&ipam), [now.to_string()]);
        assert!(now == a || now.to_string() == "10.9.0.78", "one of the two that it had");
        assert_ne!(ipam.reserve("b").expect("reserve"), now);
    }

    #[test]
    fn allocations_of_another_process_are_respected() {
        let dir = tempfile::tempdir().expect("a directory");
        let range = cidr("10.9.0.0/24");
        let mut one = Ipam::open(dir.path(), range).expect("open");
        let mut two = Ipam::open(dir.path(), range).expect("open");
        let a = one.reserve("a").expect("reserve");
        let b = two.reserve("b").expect("reserve");
        assert_ne!(a, b);
    }

    #[test]
    fn reconcile_frees_the_addresses_of_deleted_pods() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut ipam = Ipam::open(dir.path(), cidr("10.9.0.0/24")).expect("open");
        for uid in ["a", "b", "c"] {
            ipam.reserve(uid).expect("reserve");
        }
        let live = HashSet::from(["b".to_owned(), "unknown".to_owned()]);
        assert_eq!(ipam.reconcile(&live).expect("reconcile"), ["a", "c"]);
        assert_eq!(ipam.reconcile(&live).expect("reconcile"), [""; 0]);
        assert_eq!(files(&ipam), ["10.9.0.3"]);
    }

    #[test]
    fn rejects_uids_with_path_traversal() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut ipam = Ipam::open(dir.path(), cidr("10.9.0.0/24")).expect("open");
        for uid in ["", "../x", "a/b", "a b", "a\n", "ü", &"x".repeat(129)] {
            assert!(matches!(ipam.reserve(uid), Err(NetError::BadUid(_))), "{uid:?}");
        }
        assert!(files(&ipam).is_empty());
    }

    #[test]
    fn concurrent_allocations_get_distinct_addresses() {
        let dir = tempfile::tempdir().expect("a directory");
        let ipam = Mutex::new(Ipam::open(dir.path(), cidr("10.9.0.0/24")).expect("open"));
        let all: Vec<Ipv4Addr> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..8)
                .map(|t| {
                    let ipam = &ipam;
                    scope.spawn(move || -> Vec<Ipv4Addr> {
                        (0..30)
                            .map(|n| ipam.lock().expect("lock").reserve(&format!("{t}-{n}")).expect("reserve"))
                            .collect()
                    })
                })
                .collect();
            threads.into_iter().flat_map(|t| t.join().expect("join")).collect()
        });
        let distinct: HashSet<_> = all.iter().collect();
        assert_eq!(distinct.len(), 240);
    }
}
