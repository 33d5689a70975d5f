//! Starts a control plane without nodes: datastore, API server and scheduler, each as a process that listens on
//! loopback.

mod kubernetes;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use minictl_machine::local::{LocalPki, Store};
use minipod_identity::user::{MASTERS, SCHEDULER};

use crate::cluster::bin_dir;
use crate::kernel;
use crate::port::free_port;
use crate::target::Target;

/// How long a process may take to start serving.
const START: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The cluster's pod CIDR. It is large enough to give a /24 to each of 65,536 nodes.
const CIDR: &str = "--cluster-cidr=10.0.0.0/8";
/// The API server marks a node as not ready when it has heard nothing from it for this duration. The time is long
/// because the heartbeats of simulated nodes, due every five seconds, can be late on a busy machine.
const GRACE: &str = "--node-grace=60s";
/// Clock ticks per second in /proc: sysconf(_SC_CLK_TCK) is 100 on every Linux that we support.
const TICKS_PER_S: f64 = 100.0;

/// The user name with which [`ControlPlane::user`] authenticates when the clients use TLS.
pub const USER: &str = "developer";

/// The port of the API server that all clients use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// The plaintext port, without authentication.
    Plain,
    /// The port with TLS, where each client has a certificate.
    Secure,
}

/// The running processes. Dropping this value stops them and removes their data.
pub struct ControlPlane {
    processes: Vec<(&'static str, Child)>,
    dir: PathBuf,
    admin: Target,
    user: Target,
    /// The address of the scheduler's metrics endpoint.
    metrics: String,
    /// The API server's command-line arguments.
    apiserver_arguments: Vec<String>,
    /// Issues the clients' certificates; `None` if the clients use the plaintext port.
    local_pki: Option<LocalPki>,
}

impl ControlPlane {
    /// Starts all processes, with a new data directory below `parent`. `parent` should be on a real disk, because the
    /// datastore flushes its writes.
    ///
    /// # Errors
    /// When a process cannot be started. The error contains the process's log.
    pub fn start(store: Store, port: Port, parent: &Path) -> Result<ControlPlane, String> {
        ControlPlane::start_with(store, port, parent, &[GRACE])
    }

    /// As [`ControlPlane::start`], but the API server gets `flags` instead of `GRACE`.
    ///
    /// # Errors
    /// As [`ControlPlane::start`].
    pub fn start_with(store: Store, port: Port, parent: &Path, flags: &[&str]) -> Result<ControlPlane, String> {
        let mut plane = ControlPlane::empty(parent)?;
        let store = match store {
            Store::Etcd => vec![format!("--store=etcd://{}", plane.start_etcd()?), plane.flag("data-dir", "apiserver")],
            Store::Embedded => vec!["--store=embedded".to_owned(), plane.flag("data-dir", "store")],
        };

        let port_file = plane.dir.join("port");
        let (mut arguments, server) = plane.configure_port(port)?;
        arguments.extend(store);
        arguments.extend([plane.flag("port-file", "port"), CIDR.to_owned()]);
        arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        plane.spawn("apiserver", &bin_dir().join("minipod-apiserver"), &arguments)?;
        plane.apiserver_arguments = arguments;
        plane.wait("apiserver", || port_file.exists().then_some(()))?;

        let metrics = format!("--metrics-listen={}", plane.metrics);
        plane.spawn("scheduler", &bin_dir().join("minipod-scheduler"), &[server, metrics])?;
        Ok(plane)
    }

    fn empty(parent: &Path) -> Result<ControlPlane, String> {
        let dir = parent.join(format!("e2e-{}-{}", std::process::id(), free_port()));
        fs::create_dir_all(&dir).map_err(|error| format!("create {}: {error}", dir.display()))?;
        let metrics = format!("127.0.0.1:{}", free_port());
        Ok(ControlPlane {
            processes: Vec::new(),
            dir,
            admin: Target::default(),
            user: Target::default(),
            metrics,
            apiserver_arguments: Vec::new(),
            local_pki: None,
        })
    }

    /// Chooses the API server's address and, for the secure port, writes the clients' kubeconfig files. Returns the
    /// flags with which the API server listens there, and the flag with which the scheduler connects.
    fn configure_port(&mut self, port: Port) -> Result<(Vec<String>, String), String> {
        let address = format!("127.0.0.1:{}", free_port());
        if port == Port::Plain {
            self.admin = Target::plain(format!("http://{address}"));
            self.user = self.admin.clone();
            return Ok((vec![format!("--listen={address}")], format!("--server=http://{address}")));
        }

        let local_pki =
            LocalPki::create(&self.dir.join("certs"), &Default::default(), vec![format!("https://{address}")]);
        let local_pki = local_pki.map_err(|error| error.to_string())?;
        let mut flags = vec!["--listen=off".to_owned(), format!("--secure-listen={address}")];
        flags.extend(local_pki.apiserver_flags());
        self.local_pki = Some(local_pki);
        self.login(SCHEDULER, "")?;
        (self.admin, self.user) = (self.login("admin", MASTERS)?, self.login(USER, "")?);
        Ok((flags, self.flag("kubeconfig", &format!("{SCHEDULER}.conf"))))
    }

    /// Issues a certificate for a user, and returns the API server's address with those credentials. `group` may be
    /// empty.
    ///
    /// # Errors
    /// When the API server has no secure port, or the kubeconfig file cannot be written.
    pub fn login(&self, user: &str, group: &str) -> Result<Target, String> {
        let file = self.dir.join(format!("{user}.conf"));
        let local_pki = self.local_pki.as_ref().ok_or("the unencrypted port has no logins")?;
        local_pki.write(&file, user, group).map_err(|error| error.to_string())?;
        Target::read(&file)
    }

    /// The process id of the API server.
    pub fn apiserver_pid(&self) -> u32 {
        self.processes.iter().find(|(name, _)| *name == "apiserver").map_or(0, |(_, child)| child.id())
    }

    /// Kills the API server with SIGKILL and starts it again, without waiting until it serves.
    ///
    /// # Errors
    /// When the process cannot be killed or started.
    pub fn restart_apiserver(&mut self) -> Result<(), String> {
        let at = self.processes.iter().position(|(name, _)| *name == "apiserver").ok_or("no API server")?;
        let (_, mut old) = self.processes.remove(at);
        old.kill().and_then(|()| old.wait()).map_err(|error| format!("kill the API server: {error}"))?;
        self.spawn("apiserver", &bin_dir().join("minipod-apiserver"), &self.apiserver_arguments.clone())
    }

    /// The API server's address, with an administrator's credentials.
    pub fn admin(&self) -> &Target {
        &self.admin
    }

    /// The API server's address, with the credentials of [`USER`]. At the secure port, this user needs a role binding
    /// to get permissions.
    pub fn user(&self) -> &Target {
        &self.user
    }

    /// The value of a scheduler metric that has no labels.
    ///
    /// # Errors
    /// When the scheduler does not respond or has no such metric.
    pub fn scheduler_count(&self, name: &str) -> Result<f64, String> {
        let text = http_get(&self.metrics, "/metrics");
        let text = text.map_err(|error| format!("the scheduler's metrics at {}: {error}", self.metrics))?;
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        value.ok_or_else(|| format!("{name} is not among the scheduler's metrics"))
    }

    /// The administrator's kubeconfig file, if the API server has a secure port.
    pub fn admin_kubeconfig(&self) -> PathBuf {
        self.dir.join("admin.conf")
    }

    /// The resident memory of all processes, in MB.
    pub fn resident_mb(&self) -> f64 {
        self.total_mb(kernel::rss_kb)
    }

    /// The proportional set size (PSS) of all processes, in MB. A page that they share counts once.
    pub fn pss_mb(&self) -> f64 {
        self.total_mb(kernel::pss_kb)
    }

    /// The anonymous memory of all processes, in MB.
    pub fn anonymous_mb(&self) -> f64 {
        self.total_mb(kernel::anonymous_kb)
    }

    fn total_mb(&self, process_kb: fn(u32) -> Option<u64>) -> f64 {
        self.processes.iter().filter_map(|(_, child)| process_kb(child.id())).sum::<u64>() as f64 / 1024.0
    }

    /// The CPU time of every process until now, in seconds. The last entry, `load`, is this process.
    pub fn cpu_seconds(&self) -> Vec<(&'static str, f64)> {
        let pids = self.processes.iter().map(|(name, child)| (*name, child.id()));
        let all = pids.chain([("load", std::process::id())]);
        all.map(|(name, pid)| (name, kernel::cpu_ticks(pid).unwrap_or(0) as f64 / TICKS_PER_S)).collect()
    }

    /// Starts etcd, and returns its address.
    fn start_etcd(&mut self) -> Result<String, String> {
        let client = free_port();
        let peer = free_port();
        let client = format!("127.0.0.1:{client}");
        let peer = format!("127.0.0.1:{peer}");
        let arguments = [
            self.flag("data-dir", "etcd"),
            format!("--listen-client-urls=http://{client}"),
            format!("--advertise-client-urls=http://{client}"),
            format!("--listen-peer-urls=http://{peer}"),
            format!("--initial-advertise-peer-urls=http://{peer}"),
            format!("--initial-cluster=default=http://{peer}"),
            "--quota-backend-bytes=8589934592".to_owned(),
            "--logger=zap".to_owned(),
            "--log-level=error".to_owned(),
        ];
        self.spawn("etcd", Path::new("etcd"), &arguments)?;
        self.wait("etcd", || TcpStream::connect(&client).ok())?;
        Ok(client)
    }

    fn flag(&self, name: &str, file: &str) -> String {
        format!("--{name}={}", self.dir.join(file).display())
    }

    /// Starts an additional process, which is stopped with the others. Its output goes to `NAME.log` in the data
    /// directory.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub fn spawn(&mut self, name: &'static str, program: &Path, arguments: &[String]) -> Result<(), String> {
        let log = self.dir.join(format!("{name}.log"));
        let output = File::create(&log).map_err(|error| format!("create {}: {error}", log.display()))?;
        let errors = output.try_clone().map_err(|error| format!("open {}: {error}", log.display()))?;
        let mut command = Command::new(program);
        command.args(arguments).env("RUST_LOG", "warn").stdin(Stdio::null()).stdout(output).stderr(errors);

        let child = command.spawn().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => format!("{} is missing: cargo xtask setup, or build it", program.display()),
            _ => format!("start {}: {error}", program.display()),
        })?;
        self.processes.push((name, child));
        Ok(())
    }

    fn wait<T>(&mut self, name: &str, ready: impl Fn() -> Option<T>) -> Result<T, String> {
        let start = Instant::now();
        while start.elapsed() < START {
            if let Some(ready) = ready() {
                return Ok(ready);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        let log = fs::read_to_string(self.dir.join(format!("{name}.log"))).unwrap_or_default();
        Err(format!("{name} does not serve after {} s; its log: {log}", START.as_secs()))
    }
}

/// Fetches a path from a daemon's monitoring endpoint. Returns the whole response, headers and body.
///
/// # Errors
/// When the connection fails, or the response is not text.
pub fn http_get(address: impl ToSocketAddrs, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response).map(|_| response)
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        // Stops the processes in reverse order, so that each one exits before its dependencies. Errors are ignored:
        // they mean that the process or directory is already gone.
        for (_, child) in self.processes.iter_mut().rev() {
            let _ = child.kill();
            let _ = child.wait();
        }
        let _ = fs::remove_dir_all(&self.dir);
    }
}
