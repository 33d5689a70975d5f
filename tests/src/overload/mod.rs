//! An API server with little memory, and clients that try to exhaust it.

pub mod fills;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::cluster::bin_dir;
use crate::port::free_port;
use crate::rest::{JSON, RestClient};
use crate::target::Target;
use crate::wait;

/// An API server with the embedded datastore, in a cgroup of its own without swap.
pub struct LimitedServer {
    dir: TempDir,
    cgroup: PathBuf,
    /// The name of the cgroup's file with the memory limit.
    limit_file: &'static str,
    port: u16,
    process: Option<Child>,
}

impl LimitedServer {
    /// # Panics
    /// When the cgroup cannot be created, or the server does not start.
    pub async fn start(limit_mib: u64) -> LimitedServer {
        // A tmpfs would count as the server's memory.
        let dir = tempfile::Builder::new().prefix("minipod-limited-").tempdir_in("/var/tmp").expect("a directory");
        let v1 = Path::new("/sys/fs/cgroup/memory");
        let (root, limit_file, swap) = match v1.is_dir() {
            true => (v1, "memory.limit_in_bytes", "memory.swappiness"),
            false => (Path::new("/sys/fs/cgroup"), "memory.max", "memory.swap.max"),
        };

        let cgroup = root.join(dir.path().file_name().expect("a name"));
        fs::create_dir(&cgroup).expect("a cgroup");
        let mut server = LimitedServer { dir, cgroup, limit_file, port: free_port(), process: None };
        // A kernel without swap accounting lacks this file.
        let _ = fs::write(server.cgroup.join(swap), "0");

        server.restart_with(limit_mib).await;
        server
    }

    /// As [`LimitedServer::restart`], with another limit.
    ///
    /// # Panics
    /// When the server exits.
    pub async fn restart_with(&mut self, limit_mib: u64) {
        self.kill();
        fs::write(self.cgroup.join(self.limit_file), (limit_mib << 20).to_string()).expect("a memory limit");
        self.restart().await;
    }

    /// Kills the server, starts it again, and waits until it serves.
    ///
    /// # Panics
    /// When it exits.
    pub async fn restart(&mut self) {
        self.kill();
        let log = File::options().create(true).append(true).open(self.dir.path().join("log")).expect("a log");

        let mut command = Command::new("sh");
        command.args(["-c", "echo $$ >\"$0/cgroup.procs\" && exec \"$@\""]).arg(&self.cgroup);
        command.arg(bin_dir().join("minipod-apiserver")).args(["--store=embedded", "--secure-listen=off"]);
        command.arg(format!("--data-dir={}/store", self.dir.path().display()));
        command.arg(format!("--listen=127.0.0.1:{}", self.port));
        self.process = Some(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().expect("a shell"));

        let client = self.client();
        wait::until("the API server to serve", || {
            self.assert_alive("at its start");
            async {
                match client
                    .send("GET", "/api/v1/namespaces/default/serviceaccounts/default", JSON, String::new())
                    .await?
                {
                    (200, _) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            }
        })
        .await;
    }

    /// The address of its plaintext port.
    #[must_use]
    pub fn target(&self) -> Target {
        Target::plain(format!("http://127.0.0.1:{}", self.port))
    }

    /// A new connection of the administrator.
    ///
    /// # Panics
    /// Never: the address is valid.
    #[must_use]
    pub fn client(&self) -> RestClient {
        RestClient::to(&self.target()).expect("a valid address")
    }

    /// A new connection of another user with all permissions.
    #[must_use]
    pub fn client_of(&self, user: &str) -> RestClient {
        self.client().with_header("impersonate-user", user).with_header("impersonate-group", "system:masters")
    }

    /// The server's highest memory usage since its start, including its program.
    #[must_use]
    pub fn peak_mib(&self) -> u64 {
        self.process.as_ref().and_then(|process| crate::kernel::peak_rss_kb(process.id())).unwrap_or(0) >> 10
    }

    /// # Panics
    /// When the server has exited.
    pub fn assert_alive(&mut self, when: &str) {
        if let Some(status) = self.process.as_mut().and_then(|process| process.try_wait().expect("a child")) {
            let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
            panic!("the API server has ended {when} ({status}):\n{log}");
        }
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Drop for LimitedServer {
    fn drop(&mut self) {
        self.kill();
        let _ = fs::remove_dir(&self.cgroup);
    }
}
