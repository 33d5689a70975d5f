//! The fixture of the backup tests: a volume, a repository, and a tree comparison independent of the code under test.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_backup::{ClaimCopy, Manifest, PreCopy, Repository, SavedVolume, SharedStorage, SourceVolume, directory};
use minipod_tree_copy::SyncPoint;

pub const PASSWORD: &str = "0123456789abcdef";

pub struct Fixture {
    dir: tempfile::TempDir,
    pub repository: Repository,
}

impl Fixture {
    pub fn new() -> Fixture {
        // /tmp may be a tmpfs, where ctimes are never trusted for change detection.
        Fixture::inside(Path::new(env!("CARGO_TARGET_TMPDIR")))
    }

    pub fn inside(parent: &Path) -> Fixture {
        let dir = tempfile::tempdir_in(parent).unwrap();
        for name in ["volume", "scratch", "repository"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        let repository = Repository::open_or_create(directory(&dir.path().join("repository")), PASSWORD).unwrap();
        Fixture { dir, repository }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn storage(&self) -> SharedStorage {
        directory(&self.path("repository"))
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path("volume").join(name), content).unwrap();
    }

    /// The volume, after a sync that makes all its ctimes trusted.
    pub fn tree(&self, backup: &str) -> SourceVolume {
        let root = self.path("volume");
        let now = jiff::Timestamp::now();
        let now = minipod_tree_copy::Timestamp { seconds: now.as_second(), nanos: now.subsec_nanosecond() as u32 };
        let deadline = Instant::now() + Duration::from_secs(60);
        while !SyncPoint::now().trusts_ctime(now) {
            assert!(Instant::now() < deadline, "no sync vouches for an old file");
            std::thread::sleep(Duration::from_millis(20));
        }

        let sync = SyncPoint::make(&root).unwrap();
        let scratch = self.path("scratch");
        SourceVolume {
            entries: None,
            root,
            claim: "data".into(),
            backup: backup.into(),
            host: "node".into(),
            scratch,
            sync,
            exclude: Vec::new(),
            stop: Arc::default(),
        }
    }

    pub fn save(&self, backup: &str, parent: Option<&SavedVolume>) -> SavedVolume {
        self.repository
            .save_quiesced(&self.tree(backup), parent.map(|parent| &*parent.snapshot), Arc::default())
            .unwrap()
    }

    /// Creates a complete backup.
    pub fn back_up(&self, backup: &str, parent: Option<&SavedVolume>) -> SavedVolume {
        let saved = self.save(backup, parent);
        assert_eq!(self.finish(backup, &saved).left_out, [""; 0]);
        saved
    }

    pub fn save_capture(&self, pre_copy: PreCopy) -> SavedVolume {
        self.repository.save_capture(pre_copy.capture(later()).unwrap(), Arc::default()).unwrap()
    }

    pub fn pre_copy(&self, backup: &str, parent: Option<&SavedVolume>) -> PreCopy {
        self.repository
            .save_pre_copy(&self.tree(backup), parent.map(|parent| &*parent.snapshot), Arc::default())
            .unwrap()
    }

    pub fn finish(&self, backup: &str, saved: &SavedVolume) -> Manifest {
        let claim = ClaimCopy { name: "data".into(), snapshot: saved.snapshot.clone(), ..ClaimCopy::default() };
        let manifest =
            Manifest { format: 1, name: backup.into(), claims: vec![claim], objects_format: 6, ..Manifest::default() };
        self.repository.finish(&manifest, vec![("objects".into(), Box::new(&b"the objects"[..]))]).unwrap()
    }

    pub fn restore(&self, saved: &SavedVolume) -> PathBuf {
        let into = tempfile::tempdir_in(self.dir.path()).unwrap().keep();
        self.repository.restore_tree(&saved.snapshot, "data", &into, Arc::default()).unwrap();
        into
    }

    /// The names of the backups with known damage.
    pub fn damaged(&self) -> Vec<String> {
        let mut all = self.repository.backups().unwrap();
        all.retain(|backup| backup.damage.is_some() || backup.claims.iter().any(|claim| claim.damage.is_some()));
        all.into_iter().map(|backup| backup.name).collect()
    }

    /// The files in a repository directory, smallest first.
    pub fn files(&self, dir: &str) -> Vec<PathBuf> {
        let mut files = self.storage().list(dir).unwrap();
        files.sort_by_key(|(_, size)| *size);
        let top = self.path("repository").join(dir);
        files.iter().map(|(id, _)| if dir == "data" { top.join(&id[..2]).join(id) } else { top.join(id) }).collect()
    }

    pub fn restic(&self, arguments: &[&str]) -> String {
        let mut restic = Command::new("restic");
        restic.env("RESTIC_PASSWORD", PASSWORD).current_dir(self.dir.path());
        run(restic.args(["--no-cache", "--repo", "repository"]).args(arguments))
    }
}

/// Flips one bit. A second call flips it back.
pub fn flip(file: &Path, position: usize) {
    let mut content = fs::read(file).unwrap();
    content[position] ^= 1;
    fs::write(file, content).unwrap();
}

pub fn all_id_prefixes() -> Vec<u8> {
    (0..=255).collect()
}

pub fn later() -> Instant {
    Instant::now() + Duration::from_secs(600)
}

pub fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(seed).fill(&mut bytes);
    bytes
}

pub fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{command:?}: {stdout}{}", String::from_utf8_lossy(&output.stderr));
    stdout.into_owned()
}

pub fn python(dir: &Path, script: &str) -> String {
    run(Command::new("python3").args(["-c", script]).current_dir(dir))
}

/// Describes a tree with one line per entry. restic 0.14 does not restore symlink timestamps.
pub fn describe(root: &Path) -> Vec<String> {
    let script = "
import hashlib, os, stat
first_names = {}
def show(path):
    s = os.lstat(path)
    is_link = stat.S_ISLNK(s.st_mode)
    content = hashlib.sha256(open(path, 'rb').read()).hexdigest() if stat.S_ISREG(s.st_mode) else ''
    xattrs = [] if is_link else sorted((name, os.getxattr(path, name)) for name in os.listxattr(path))
    print(path, oct(s.st_mode), s.st_uid, s.st_gid, s.st_rdev, os.readlink(path) if is_link else s.st_mtime_ns,
          first_names.setdefault(s.st_ino, path), content, xattrs)
    if stat.S_ISDIR(s.st_mode):
        for name in sorted(os.listdir(path)):
            show(path + b'/' + name)
show(b'.')
";
    python(root, script).lines().map(str::to_owned).collect()
}

/// Fills a volume with every kind of entry that restic 0.14 restores.
pub fn fill(fixture: &Fixture) {
    fixture.write("large", noise(1, 2_500_000));
    let script = r#"
import os, stat
os.makedirs('a/b/empty')
for name in [b'a/b/c', b'a.b', b'a-b', b'new\nline', b'\xff\xfe', b'back\\slash "q"',
             'gr\u00fc\u00df'.encode(), b'setuid']:
    open(name, 'wb').write(name)
open('nothing', 'w')
with open('sparse', 'wb') as sparse:
    sparse.seek(700000); sparse.write(b'x'); sparse.truncate(1300000)
os.link('a/b/c', 'hard')
os.symlink('/no/such/file', 'link')
os.lchown('link', 7, 8)
os.mkfifo('pipe')
os.mknod('null', 0o600 | stat.S_IFCHR, os.makedev(1, 3))
os.chown('setuid', 1234, 5678); os.chmod('setuid', 0o6751)
os.chmod('a', 0o1777)
os.setxattr('a.b', 'user.bytes', b'\x00\xff'); os.setxattr('a', 'user.dir', b'1')
os.utime('a-b', ns=(0, -1500000000))
os.chown('.', 12, 34); os.chmod('.', 0o2750)
"#;
    python(&fixture.path("volume"), script);
}
