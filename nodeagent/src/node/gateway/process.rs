//! The main function of the gateway, the node's ingress proxy. It starts as root in the host network and opens its
//! ports. Then it enters its own network namespace and chroot, and drops privileges. Only then does it read requests.

use std::error::Error;
use std::ffi::OsString;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::num::NonZero;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use minipod_component_base::{open_file_limit, panics, telemetry, trace};
use minipod_nodeagent_gateway::{Config, InnerSockets, Limits, Tracer};
use minipod_routing::{HTTP_PORT, HTTPS_PORT, gateway_api::INNER_PORTS, table::SERVICE_PORTS};
use nix::sched::{CloneFlags, setns};
use nix::sys::prctl;
use nix::sys::socket::{getsockopt, sockopt};
use nix::unistd::{self, Gid, Uid};
use tokio::runtime::Runtime;

use super::{files, ports};
use crate::net::NAMESERVER;
use crate::node::{control_socket, daemon};
use crate::report::chain;

/// With this first argument, the agent's binary runs as the gateway.
pub const FLAG: &str = "--serve-gateway";
/// More threads cost memory, and one thread serves tens of thousands of requests a second.
const MAX_THREADS: usize = 8;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// Serves until the lock file is deleted or replaced, and then until its connections have drained. `arguments` are the
/// arguments after [`FLAG`].
///
/// # Errors
/// When the arguments are invalid, or the gateway cannot start.
pub fn serve(arguments: &[OsString]) -> Result<(), String> {
    let [dir, ports, netns, cgroups @ ..] = arguments else { return Err(format!("only the agent uses {FLAG}")) };
    let served = run(dir.as_ref(), &ports::parse(&ports.to_string_lossy()), netns.as_ref(), cgroups);
    served.map_err(|error| chain(&*error)).inspect_err(|problem| daemon::announce(Some(problem)))
}

fn run(dir: &Path, ports: &[u16], netns: &Path, cgroups: &[OsString]) -> Outcome {
    panics::abort_on_panic();
    prctl::set_name(c"minipod-gateway")?;
    prctl::set_no_new_privs()?;
    open_file_limit::raise_open_files();
    for cgroup in cgroups {
        let file = Path::new(cgroup).join("cgroup.procs");
        fs::write(&file, "0").map_err(|error| format!("join {}: {error}", file.display()))?;
    }
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get).min(MAX_THREADS);
    let open = |port| ports.contains(&port).then(|| take_listener(dir, port)).transpose();
    let http = open(HTTP_PORT)?;
    let https = open(HTTPS_PORT)?;
    let inner = InnerSockets { address: Ipv4Addr::UNSPECIFIED.into(), inherited: inner_listeners(dir, netns) };
    let control = control_socket::listen(&dir.join(files::CONTROL))?;
    // This moves only the calling thread, so it must happen before any other thread is spawned.
    setns(fs::File::open(netns)?, CloneFlags::CLONE_NEWNET)?;
    let _exporter = start_traces(dir)?;
    drop_privileges(dir)?;

    let root = Path::new("/");
    let tracer = trace::is_on().then(tracer);
    let config = Config {
        table: root.join(files::TABLE),
        http,
        https,
        inner,
        control,
        threads,
        limits: Limits::default(),
        tracer,
    };
    let replaced = daemon::until_replaced(&root.join(files::LOCK));
    minipod_nodeagent_gateway::run(config, || daemon::announce(None), replaced)?;
    telemetry::flush();
    Ok(())
}

fn take_listener(dir: &Path, port: u16) -> Result<TcpListener, String> {
    let listens = |socket: &TcpListener| listening_port(socket) == Some(port);
    let copy = |files: &mut dyn Iterator<Item = OwnedFd>| files.map(TcpListener::from).find(listens);
    daemon::take_sockets(&dir.join(files::LOCK), copy, || ports::listen(port))
        .map_err(|error| format!("listen at port {port}: {error}"))
}

/// Duplicates the previous gateway's listeners for Gateway API objects and for its own Service, if they are in this
/// network namespace.
fn inner_listeners(dir: &Path, netns: &Path) -> Vec<TcpListener> {
    let inode = |path: &Path| fs::metadata(path).ok().map(|file| file.ino());
    let former = daemon::running(&dir.join(files::LOCK));
    let former = former.filter(|former| inode(format!("/proc/{}/ns/net", former.pid).as_ref()) == inode(netns));
    let sockets = former.and_then(|former| daemon::files_of(former.pid)).into_iter().flatten().map(TcpListener::from);
    let is_inner = |port| INNER_PORTS.contains(&port) || SERVICE_PORTS.contains(&port);
    sockets.filter(|socket| listening_port(socket).is_some_and(is_inner)).collect()
}

fn listening_port(socket: &TcpListener) -> Option<u16> {
    let address = socket.local_addr().ok()?;
    (getsockopt(socket, sockopt::AcceptConn) == Ok(true)).then_some(address.port())
}

/// Starts the trace exporter if the agent has passed on its environment variables. The returned runtime drives the
/// connection.
fn start_traces(dir: &Path) -> Outcome<Option<Runtime>> {
    if std::env::vars_os().next().is_none() {
        return Ok(None);
    }

    let etc = dir.join("etc");
    files::create(&etc)?;
    files::replace(&etc.join("resolv.conf"), format!("nameserver {NAMESERVER}\n").as_bytes())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    telemetry::set_program_name("minipod-gateway");
    runtime.block_on(async { telemetry::init() })?;

    // The first span opens /dev/urandom for all later ones. The gateway's chroot has no such file.
    drop(trace::Span::first("gateway start", ""));
    Ok(Some(runtime))
}

fn tracer() -> Tracer {
    Arc::new(|headers, ingress| {
        let caller = headers.get(trace::HEADER).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let (span, traceparent) = trace::gateway_request(ingress, caller);
        if let Some(value) = traceparent.and_then(|text| text.try_into().ok()) {
            headers.insert(trace::HEADER, value);
        }
        span
    })
}

/// The C library applies the new ids to all threads. The process loses all capabilities with them.
fn drop_privileges(dir: &Path) -> Outcome {
    unistd::chroot(dir)?;
    unistd::chdir("/")?;
    unistd::setgroups(&[])?;
    unistd::setgid(Gid::from_raw(files::USER))?;
    Ok(unistd::setuid(Uid::from_raw(files::USER))?)
}
