//! Starts API servers as real processes on loopback, and runs minictl against them.
#![allow(dead_code, reason = "each test program uses a part")]

pub mod planted;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use minipod_tests::cluster::{bin_dir, text};
use minipod_tests::plane::http_get;
use minipod_tests::port::free_port;
use minipod_tests::wait::WAIT_TIMEOUT;
pub use minipod_tests::wait::blocking as until;
use tempfile::TempDir;

/// A process that is killed when the test finishes, even if it fails.
pub struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    pub fn start(program: &Path, arguments: &[String], log: PathBuf) -> Process {
        let out = File::options().create(true).append(true).open(&log).expect("the log");
        let child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(out)
            .spawn()
            .unwrap_or_else(|error| {
                panic!("{} does not start ({error}): cargo build --workspace --bins", program.display())
            });
        Process { child, log }
    }

    /// Sends a signal, such as `-STOP`.
    pub fn signal(&self, signal: &str) {
        assert!(
            Command::new("kill").args([signal, &self.child.id().to_string()]).status().expect("kill runs").success()
        );
    }

    /// Sends SIGTERM and waits until the process has exited.
    pub fn terminate(mut self) {
        self.signal("-TERM");
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while self.child.try_wait().expect("it is ours").is_none() {
            assert!(Instant::now() < deadline, "it does not end; {}", self.log_text());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub fn log_text(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// An API server that the test can restart at the same addresses.
pub struct Server {
    pub api: u16,
    pub store: u16,
    metrics: u16,
    pub dir: PathBuf,
    pub process: Option<Process>,
}

impl Server {
    pub fn new(root: &TempDir, name: &str) -> Server {
        let dir = root.path().join(name);
        Server { api: free_port(), store: free_port(), metrics: free_port(), dir, process: None }
    }

    pub fn start(&mut self, store: &[&str]) {
        self.spawn(store);
        self.await_health();
    }

    /// Starts the server without waiting until it is healthy. With a replicated datastore, it becomes healthy only when
    /// there is a quorum.
    pub fn spawn(&mut self, store: &[&str]) {
        self.spawn_from(&bin_dir(), store);
    }

    /// As [`Server::spawn`], with the binary in the directory `bin`.
    pub fn spawn_from(&mut self, bin: &Path, store: &[&str]) {
        let mut arguments =
            vec![format!("--listen=127.0.0.1:{}", self.api), format!("--metrics-listen=127.0.0.1:{}", self.metrics)];
        arguments.extend(store.iter().map(|&flag| flag.to_owned()));
        self.process = Some(Process::start(&bin.join("minipod-apiserver"), &arguments, self.dir.with_extension("log")));
    }

    pub fn await_health(&self) {
        until("the API server is healthy", || {
            let answer = self.http("/healthz");
            if answer.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(format!("{answer}; {}", self.log())) }
        });
    }

    /// Starts the server with the embedded datastore, which listens on loopback.
    pub fn start_embedded(&mut self, more: &[&str]) {
        let dir = format!("--data-dir={}", self.dir.display());
        let store = format!("--store-listen={}", self.endpoint());
        self.start(&[&["--store=embedded", &dir, &store], more].concat());
    }

    pub fn stop(&mut self) {
        self.process.take().expect("it runs").terminate();
    }

    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.store)
    }

    pub fn log(&self) -> String {
        self.process.as_ref().map(Process::log_text).unwrap_or_default()
    }

    pub fn http(&self, path: &str) -> String {
        http_get(("127.0.0.1", self.metrics), path).unwrap_or_else(|error| error.to_string())
    }

    pub fn minictl(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(bin_dir().join("minictl"));
        command.env_clear().env("MINIPOD_SERVER", format!("http://127.0.0.1:{}", self.api));
        command.args(arguments).stdin(Stdio::null()).output().expect("minictl starts: cargo build --workspace --bins")
    }

    /// Runs minictl and returns its standard output. minictl must succeed.
    pub fn stdout_of(&self, arguments: &[&str]) -> String {
        let output = self.minictl(arguments);
        let out = text(&output.stdout);
        let errors = text(&output.stderr);
        assert!(output.status.success(), "minictl {arguments:?}: {out}{errors}; the server: {}", self.log());
        out
    }

    /// Runs minictl and returns its standard error. minictl must fail.
    pub fn refused(&self, arguments: &[&str]) -> String {
        let output = self.minictl(arguments);
        assert!(!output.status.success(), "minictl {arguments:?} succeeded: {}", text(&output.stdout));
        text(&output.stderr)
    }
}

/// Starts an etcd with its data in the directory `etcd`. Returns its address too.
pub fn start_etcd(root: &TempDir) -> (Process, String) {
    let client = format!("127.0.0.1:{}", free_port());
    let peer = format!("http://127.0.0.1:{}", free_port());
    let arguments = [
        format!("--data-dir={}", root.path().join("etcd").display()),
        format!("--listen-client-urls=http://{client}"),
        format!("--advertise-client-urls=http://{client}"),
        format!("--listen-peer-urls={peer}"),
        "--quota-backend-bytes=1073741824".to_owned(),
    ];
    let etcd = Process::start(Path::new("etcd"), &arguments, root.path().join("etcd.log"));
    (etcd, client)
}

pub fn temporary() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}
