//! Manages the benchmarked servers: minipod-store and etcd, with one or three processes each, on the same disk. Starts
//! and restarts them, and measures their CPU time, memory and disk usage.

use super::grpc::{Connection, Fields, header};
use super::{Args, Error};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The kind of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerKind {
    /// minipod-store.
    Store,
    /// etcd, from Debian.
    Etcd,
}

impl ServerKind {
    /// The prefix for this server's measurements in the output.
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::Store => "",
            Self::Etcd => "etcd_",
        }
    }
}

/// A running server. When this is dropped, the server is killed and its directory removed.
struct ServerProcess {
    child: Child,
    client: SocketAddr,
    dir: PathBuf,
    /// The command that starts the server. It is kept to restart the server after a kill.
    command: Command,
}

/// The size on disk of all files under a directory, in bytes.
fn bytes_below(dir: &Path) -> std::io::Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        bytes += if metadata.is_dir() { bytes_below(&entry.path())? } else { metadata.blocks() * 512 };
    }
    Ok(bytes)
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // Errors are ignored: the server may have already exited, and leftover files do no harm.
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// The processes of one minipod-store or etcd cluster: a single server, or several replicas.
pub struct Cluster {
    running: Vec<ServerProcess>,
    /// The leader's client address.
    pub leader: SocketAddr,
}

/// How long a starting cluster may take to elect a leader. Long enough for a server to load a gigabyte.
const START_TIMEOUT: Duration = Duration::from_secs(120);

fn free_address() -> std::io::Result<SocketAddr> {
    TcpListener::bind("127.0.0.1:0")?.local_addr()
}

impl Cluster {
    /// Starts `replicas` empty servers and waits until one of them is the leader.
    pub async fn start(args: &Args, kind: ServerKind, replicas: usize) -> Result<Self, Error> {
        let peers = (0..replicas).map(|_| free_address()).collect::<Result<Vec<_>, _>>()?;
        let members: Vec<String> =
            peers.iter().enumerate().map(|(index, peer)| format!("m{index}=http://{peer}")).collect();
        let mut running = Vec::new();
        for (index, peer) in peers.iter().enumerate() {
            running.push(start(args, kind, index, *peer, &members.join(","))?);
        }

        let mut cluster = Self { leader: running.first().map(|first| first.client).ok_or("no replicas")?, running };
        cluster.wait_for_leader(Duration::from_millis(50)).await?;
        Ok(cluster)
    }

    async fn wait_for_leader(&mut self, poll_interval: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.find_leader().await {
            if Instant::now() > deadline {
                return Err(format!("{} members have no leader after {START_TIMEOUT:?}", self.running.len()).into());
            }
            tokio::time::sleep(poll_interval).await;
        }
        Ok(())
    }

    /// Kills all processes and starts them again with their old data. Returns the time until one of them is the leader
    /// and has served a linearizable read.
    pub async fn restart(&mut self) -> Result<Duration, Error> {
        for server in &mut self.running {
            server.child.kill()?;
            server.child.wait()?;
        }

        let started_at = Instant::now();
        for server in &mut self.running {
            server.child = server.command.spawn()?;
        }

        self.wait_for_leader(Duration::from_millis(10)).await?;
        // A server serves a linearizable read only after it has applied all earlier writes. The request reads the key
        // "-", which need not exist.
        let connection = Connection::open(self.leader).await?;
        connection.method("/etcdserverpb.KV/Range")?.call(&[10, 1, b'-']).await?;
        Ok(started_at.elapsed())
    }

    /// The size of all data directories on disk, in bytes.
    pub fn disk_bytes(&self) -> Result<u64, Error> {
        let bytes = self.running.iter().map(|server| bytes_below(&server.dir)).sum::<std::io::Result<u64>>();
        Ok(bytes?)
    }

    async fn find_leader(&mut self) -> bool {
        for server in &self.running {
            let status = async {
                let mut status = Connection::open(server.client).await?.method("/etcdserverpb.Maintenance/Status")?;
                status.call(&[]).await
            };
            if let Ok(response) = status.await {
                let leader = Fields(&response).number(4);
                if leader != 0 && leader == header(&response, 2) {
                    self.leader = server.client;
                    return true;
                }
            }
        }

        false
    }

    /// The CPU time that all processes have used so far.
    pub fn cpu(&self) -> Result<Duration, Error> {
        self.running.iter().map(|server| cpu_of(&server.child.id().to_string())).sum()
    }

    /// The resident memory of all processes, in MiB: the total, and the anonymous part (not backed by a file).
    pub fn memory_mib(&self) -> (f64, f64) {
        let total_mib = |field| self.running.iter().map(|server| status_mib(server.child.id(), field)).sum();
        (total_mib("VmRSS:"), total_mib("RssAnon:"))
    }
}

fn start(args: &Args, kind: ServerKind, index: usize, peer: SocketAddr, members: &str) -> Result<ServerProcess, Error> {
    let dir = args.dir.join(format!("bench-{}{}-{index}", kind.prefix(), peer.port()));
    std::fs::create_dir_all(&dir)?;
    let client = free_address()?;
    let name = format!("m{index}");
    let mut command = match kind {
        ServerKind::Store => {
            let default_program = match std::env::var_os("MINIPOD_BIN_DIR") {
                Some(dir) => std::path::Path::new(&dir).join("minipod-store"),
                None => std::env::current_exe()?.with_file_name("minipod-store"),
            };
            let mut command = Command::new(args.store.as_ref().unwrap_or(&default_program));
            command.args(["--quota-bytes", "0", "--listen-client", &client.to_string()]);
            command.args(["--listen-peer", &peer.to_string()]).env("RUST_LOG", "warn");
            command
        }
        ServerKind::Etcd => {
            let client = format!("http://{client}");
            let peer = format!("http://{peer}");
            let mut command = Command::new(&args.etcd);
            command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
            command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
            command.args(["--quota-backend-bytes", "8589934592", "--log-level", "error"]);
            command
        }
    };
    command.args(["--name", &name, "--initial-cluster", members]).arg("--data-dir").arg(&dir);

    // etcd logs a lot about its elections, even at the log level `error`, so its output is dropped.
    let stderr = if kind == ServerKind::Etcd { Stdio::null() } else { Stdio::inherit() };
    let child = command.stdout(Stdio::null()).stderr(stderr).spawn();
    let child = child.map_err(|error| format!("start {}: {error}", command.get_program().display()))?;
    Ok(ServerProcess { child, client, dir, command })
}

/// The CPU time that a process has used. `process` is a pid, or `self` for this process. The kernel counts in
/// hundredths of a second (proc(5), stat).
pub fn cpu_of(process: &str) -> Result<Duration, Error> {
    let stat = std::fs::read_to_string(Path::new("/proc").join(process).join("stat"))?;
    let after_name = stat.rsplit_once(')').ok_or("a stat line without a name")?.1;
    // These two fields are utime and stime.
    let ticks: u64 = after_name.split_whitespace().skip(11).take(2).map(|field| field.parse().unwrap_or(0)).sum();
    Ok(Duration::from_millis(ticks * 10))
}

fn status_mib(process: u32, field: &str) -> f64 {
    let status = std::fs::read_to_string(Path::new("/proc").join(process.to_string()).join("status"));
    let status = status.unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap_or_default();
    line.split_whitespace().next().and_then(|kib| kib.parse::<f64>().ok()).unwrap_or(0.0) / 1024.0
}
