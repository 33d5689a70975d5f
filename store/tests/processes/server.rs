//! Runs real `minipod-store` processes for tests, and kills them when the test finishes.
#![allow(dead_code, reason = "each test file uses a part")]

use etcd_client::Client;
use std::io::Read as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::common::TEST_TIMEOUT;

pub fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, crate::port::free_port()).into()
}

/// A `minipod-store` process that can be restarted on the same data directory.
pub struct Server {
    pub name: String,
    pub dir: PathBuf,
    pub client: SocketAddr,
    pub peer: SocketAddr,
    pub args: Vec<String>,
    /// Additional environment variables.
    pub environment: Vec<(String, String)>,
    /// The network namespace of the process, if it is not that of the test.
    pub network: Option<std::fs::File>,
    child: Option<Child>,
}

impl Server {
    pub fn new(root: &Path, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            dir: root.join(name),
            client: free_address(),
            peer: free_address(),
            args: Vec::new(),
            environment: Vec::new(),
            network: None,
            child: None,
        }
    }

    fn command(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_minipod-store"));
        command.args(["--name", &self.name, "--listen-client", &self.client.to_string()]);
        command.args(["--listen-peer", &self.peer.to_string()]).arg("--data-dir").arg(&self.dir).args(&self.args);
        command.envs(self.environment.iter().cloned());
        command
    }

    pub fn start(&mut self) {
        assert!(self.child.is_none(), "{} runs already", self.name);
        let log = std::fs::OpenOptions::new().create(true).append(true).open(self.dir.with_extension("log"));
        let log = log.expect("the log file");
        let mut command = self.command();
        command.stderr(log).stdout(Stdio::null());
        self.child = Some(spawn_in(self.network.as_ref(), &mut command));
    }

    /// Whether the process has exited on its own. If so, it can be started again.
    pub fn has_exited(&mut self) -> bool {
        let Some(child) = &mut self.child else { return true };
        let ended = child.try_wait().expect("wait").is_some();
        if ended {
            self.child = None;
        }
        ended
    }

    pub fn signal(&self, signal: nix::sys::signal::Signal) {
        let child = self.child.as_ref().expect("it runs");
        let pid = nix::unistd::Pid::from_raw(i32::try_from(child.id()).expect("a pid"));
        nix::sys::signal::kill(pid, signal).expect("signal");
    }

    /// Starts the process and expects it to exit with an error. Returns its output.
    pub fn start_refused(&self) -> String {
        let mut child =
            self.command().stderr(Stdio::piped()).stdout(Stdio::null()).spawn().expect("start minipod-store");
        let deadline = Instant::now() + TEST_TIMEOUT;
        loop {
            if let Some(status) = child.try_wait().expect("wait") {
                let mut text = String::new();
                child.stderr.take().expect("stderr").read_to_string(&mut text).expect("read");
                assert!(!status.success(), "it ended well: {text}");
                return text;
            }

            if Instant::now() > deadline {
                let _ = child.kill();
                let _ = child.wait();
                panic!("{} did not refuse to start", self.name);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("kill");
            child.wait().expect("wait");
        }
    }

    /// Sends SIGTERM and waits for the process to exit. Returns how long that took.
    pub fn terminate(&mut self) -> Duration {
        let mut child = self.child.take().expect("it runs");
        let started_at = Instant::now();
        let pid = nix::unistd::Pid::from_raw(i32::try_from(child.id()).expect("a pid"));
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).expect("signal");
        let deadline = started_at + Duration::from_secs(20);

        while child.try_wait().expect("wait").is_none() {
            if Instant::now() > deadline {
                let _ = child.kill();
                let _ = child.wait();
                panic!("{} does not end", self.name);
            }
            std::thread::sleep(Duration::from_millis(5));
        }

        started_at.elapsed()
    }

    /// Waits until the server responds, and returns a client.
    pub async fn client(&self) -> Client {
        let endpoint = format!("http://{}", self.client);
        let deadline = Instant::now() + TEST_TIMEOUT;
        let mut last = String::new();
        while Instant::now() < deadline {
            match Client::connect([&endpoint], None).await {
                Ok(mut client) => match client.get("x", None).await {
                    Ok(_) => return client,
                    Err(error) => last = error.to_string(),
                },
                Err(error) => last = error.to_string(),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }

        panic!("{} does not respond: {last}; its log: {}", self.name, self.log());
    }

    /// The completed snapshot files, oldest first.
    pub fn snapshots(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.dir.join("snap")).expect("snapshots");
        let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
        paths.retain(|path| path.extension().is_some_and(|end| end == "snap"));
        paths.sort();
        paths
    }

    /// Writes seven keys under `prefix` repeatedly, until two snapshots have replaced the initial one.
    pub async fn write_until_two_snapshots(&mut self, prefix: &str) {
        const INITIAL: &str = "0000000000000001-0000000000000001.snap";
        let mut client = self.client().await;
        let deadline = Instant::now() + Duration::from_secs(120);
        let mut number = 0;
        while !matches!(&self.snapshots()[..], [oldest, _, ..] if !oldest.ends_with(INITIAL)) {
            assert!(Instant::now() < deadline, "no snapshots: {}", self.log());
            client.put(format!("{prefix}/{}", number % 7), number.to_string(), None).await.expect("put");
            number += 1;
        }
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.with_extension("log")).unwrap_or_default()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Starts a process in a network namespace. A thread enters the namespace first, and its child processes inherit it.
fn spawn_in(network: Option<&std::fs::File>, command: &mut Command) -> Child {
    std::thread::scope(|scope| {
        let spawner = scope.spawn(|| {
            if let Some(network) = network {
                nix::sched::setns(network, nix::sched::CloneFlags::CLONE_NEWNET).expect("enter the namespace (root?)");
            }
            command.spawn().expect("start minipod-store")
        });
        spawner.join().expect("the thread")
    })
}

/// Configures a new three-member cluster without starting it.
pub fn unstarted_cluster(root: &Path) -> Vec<Server> {
    let mut servers: Vec<Server> = ["a", "b", "c"].iter().map(|name| Server::new(root, name)).collect();
    let members: Vec<String> = servers.iter().map(|server| format!("{}=http://{}", server.name, server.peer)).collect();
    for server in &mut servers {
        server.args = ["--initial-cluster", &members.join(","), "--snapshot-count", "100"].map(str::to_owned).to_vec();
    }
    servers
}

/// Starts a new three-member cluster.
pub fn cluster(root: &Path) -> Vec<Server> {
    let mut servers = unstarted_cluster(root);
    servers.iter_mut().for_each(Server::start);
    servers
}

/// Waits until `check` returns a value. After a timeout it panics with the last error.
pub async fn until<T>(what: &str, mut check: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        match check().await {
            Ok(value) => return value,
            Err(state) if Instant::now() > deadline => panic!("{what}: {state}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}
