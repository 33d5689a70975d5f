//! Starts, reconfigures and measures one proxy of the `gateway` benchmark.

use std::{
    fs::{self, File, Permissions},
    net::{SocketAddr, TcpListener},
    os::unix::fs::PermissionsExt,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use minipod_tests::cluster::bin_dir;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tempfile::TempDir;

use super::{
    Result,
    configs::{self, Setting},
    load,
};

/// The program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    Minipod,
    Nginx,
    Haproxy,
    Traefik,
}

impl Kind {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The prefix of its result keys.
    pub fn prefix(self) -> String {
        if self == Kind::Minipod { String::new() } else { self.name() + "_" }
    }
}

/// A running proxy, which is stopped on drop.
pub struct Proxy {
    pub kind: Kind,
    pub setting: Setting,
    child: Option<Child>,
    directory: TempDir,
}

impl Proxy {
    /// Starts with one route.
    pub fn start(kind: Kind, backend: SocketAddr) -> Result<Proxy> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().display().to_string();
        let free = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
        let [http, https] = free.map(|listener| listener.local_addr());
        let made = rcgen::generate_simple_self_signed([load::host(0)])?;
        let pair = made.cert.pem() + &made.signing_key.serialize_pem();
        fs::write(format!("{path}/pair.pem"), &pair)?;
        fs::create_dir(format!("{path}/watched"))?;
        let mut setting = Setting { http: http?, https: https?, backend, directory: path.clone(), pair };

        let mut command =
            Command::new(if kind == Kind::Minipod { bin_dir().join("minipod-nodeagent") } else { kind.name().into() });
        // Debian installs nginx and haproxy in a directory that is only on root's PATH.
        command.env("PATH", format!("{}:/usr/sbin", std::env::var("PATH")?));
        match kind {
            Kind::Minipod => {
                setting.http.set_port(80);
                setting.https.set_port(443);
                // minipod's proxy drops root privileges, and runs while its lock file exists.
                fs::set_permissions(&path, Permissions::from_mode(0o755))?;
                File::create(format!("{path}/lock.draft"))?;
                command.env_clear().args(["--serve-gateway", &path, "80,443", "/proc/self/ns/net"])
            }
            Kind::Nginx => command.args(["-e", "stderr", "-p", &path, "-c", &format!("{path}/config")]),
            Kind::Haproxy => {
                fs::write(format!("{path}/haproxy.cfg"), configs::haproxy(&setting))?;
                command.args(["-W", "-f", &format!("{path}/haproxy.cfg")])
            }
            Kind::Traefik => command.args(configs::traefik_arguments(&setting)),
        };
        let log = File::create(format!("{path}/log"))?;
        command.current_dir(&path).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let mut proxy = Proxy { kind, setting, child: None, directory };
        proxy.set_routes(1)?;
        let missing = |error| format!("start {}: {error}; put it on PATH, or name the proxies to measure", kind.name());
        proxy.child = Some(command.spawn().map_err(missing)?);
        Ok(proxy)
    }

    /// Configures this many routes. Returns when the configuration file was completely written, as an `Instant`.
    pub fn set_routes(&mut self, routes: usize) -> Result<Instant> {
        let (contents, file, signal) = match self.kind {
            Kind::Minipod => (configs::minipod(&self.setting, routes), "table", None),
            Kind::Nginx => (configs::nginx(&self.setting, routes).into(), "config", Some(Signal::SIGHUP)),
            Kind::Haproxy => (configs::haproxy_map(routes).into(), "config", Some(Signal::SIGUSR2)),
            Kind::Traefik => (configs::traefik(&self.setting, routes).into(), "watched/config.toml", None),
        };

        let new = self.directory.path().join("new");
        fs::write(&new, contents)?;
        fs::set_permissions(&new, Permissions::from_mode(0o644))?;
        let written = Instant::now();
        fs::rename(new, self.directory.path().join(file))?;
        self.signal(signal)?;
        Ok(written)
    }

    fn signal(&self, signal: Option<Signal>) -> Result<()> {
        let Some(child) = &self.child else { return Ok(()) };
        Ok(kill(Pid::from_raw(child.id().try_into()?), signal)?)
    }

    /// Waits until the route responds.
    pub async fn wait_for_route(&self, route: usize) -> Result<()> {
        let end = Instant::now() + Duration::from_secs(60);
        while let Err(error) = load::probe(self.setting.http, route).await {
            if Instant::now() > end {
                let log = fs::read_to_string(self.directory.path().join("log"))?;
                return Err(format!("{} does not serve route {route}: {error}\n{log}", self.kind.name()).into());
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// The sum of a field of `/proc/PID/stat` for the process and its children. See proc(5) for the field numbers.
    fn sum_of_field(&self, number: usize) -> u64 {
        let own = self.child.as_ref().map(|child| child.id().to_string());
        let field = |entry: fs::DirEntry| {
            let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
            // The second field is the command name in parentheses, and may contain spaces.
            let from_third: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
            let is_ours = own.as_deref().is_some_and(|own| entry.file_name() == own || from_third[1] == own);
            from_third.get(number - 3).filter(|_| is_ours)?.parse::<u64>().ok()
        };
        fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(field).sum()
    }

    /// User plus system CPU time. Linux counts it in 10 ms ticks.
    pub fn cpu_time(&self) -> Duration {
        Duration::from_millis(10 * (self.sum_of_field(14) + self.sum_of_field(15)))
    }

    pub fn resident_bytes(&self) -> u64 {
        let page = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok().flatten();
        self.sum_of_field(24) * page.map_or(4_096, i64::unsigned_abs)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // On SIGTERM, nginx and haproxy also stop their workers.
        let _ = self.signal(Some(Signal::SIGTERM));
        if let Some(child) = &mut self.child {
            let _ = child.wait();
        }
    }
}
