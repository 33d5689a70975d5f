//! A directory that has other content on `node-b` than on `node-a`, as on a second machine. The nodes of a local cluster
//! otherwise share all files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::wait;

/// The two versions of the directory. Both nodes know it by the path that it has on `node-a`.
pub struct Disks {
    of_a: TempDir,
    of_b: TempDir,
    /// Keeps the mount namespace of `node-b` while its agent restarts.
    holder: Child,
}

impl Disks {
    /// Creates the directories, and restarts the agent of `node-b` with its own.
    ///
    /// # Panics
    /// When the cluster has no such node, or the mount fails.
    pub fn separate(cluster: &mut Cluster) -> Disks {
        Disks::separate_onto(cluster, tempfile::tempdir().expect("a directory"))
    }

    /// As [`Disks::separate`], with a given directory for `node-b`, such as the mount point of a small disk.
    ///
    /// # Panics
    /// As [`Disks::separate`].
    pub fn separate_onto(cluster: &mut Cluster, of_b: TempDir) -> Disks {
        let of_a = tempfile::tempdir().expect("a directory");
        let script = r#"mount --bind "$0" "$1" && touch "$1/mounted" && exec cat"#;
        let mut unshare = Command::new("unshare");
        unshare.args(["--mount", "--propagation=slave", "sh", "-c", script]).args([of_b.path(), of_a.path()]);
        let holder = unshare.stdin(Stdio::piped()).spawn().expect("unshare starts");
        wait::blocking("the mount", || fs::remove_file(of_b.path().join("mounted")).map_err(|error| error.to_string()));

        let agent = cluster.local.daemon("node-b").expect("it runs").launch();
        let program = std::mem::replace(&mut agent.program, "nsenter".into());
        let prefix = [format!("--mount=/proc/{}/ns/mnt", holder.id()), "--".to_owned(), program.display().to_string()];
        agent.arguments.splice(..0, prefix);
        cluster.local.restart("node-b").expect("started again");

        Disks { of_a, of_b, holder }
    }

    /// The directory's path, as both nodes see it.
    #[must_use]
    pub fn root(&self) -> &Path {
        self.of_a.path()
    }

    /// Where the test finds what `node` has at `path` below the directory.
    #[must_use]
    pub fn on(&self, node: &str, path: &str) -> PathBuf {
        if node == "node-a" { &self.of_a } else { &self.of_b }.path().join(path)
    }

    /// Writes a file, and creates its parents.
    ///
    /// # Panics
    /// When that fails.
    pub fn write(&self, node: &str, path: &str, content: &str) {
        let file = self.on(node, path);
        fs::create_dir_all(file.parent().unwrap_or(Path::new("/"))).expect("created");
        fs::write(file, content).expect("written");
    }

    /// Reads a file.
    ///
    /// # Panics
    /// When that fails.
    #[must_use]
    pub fn read(&self, node: &str, path: &str) -> String {
        fs::read_to_string(self.on(node, path)).unwrap_or_else(|error| panic!("{path} on {node}: {error}"))
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
