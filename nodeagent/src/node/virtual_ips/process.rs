//! The main function of the daemon that holds this node's virtual IPs (VIPs; `MovingAddresses` in the API). It outlives
//! the agent, and reads its configuration from the
//! *plan* file that the agent writes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::time::Duration;

use minipod_proto::v1::MovingAddresses;
use tokio::io::Interest;
use tokio::net::{UdpSocket, UnixListener};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use super::plan::{self, ContactTracker};
use super::{CONTROL, LOCK, api_check};
use crate::clock::boot_ms;
use crate::net::virtual_ip::{Freshness, HEARTBEAT_INTERVAL_MS, PORT, Penalty, VipElector};
use crate::node::{control_socket, daemon, gateway};

/// With this first argument, the agent's binary runs as this process.
pub const FLAG: &str = "--hold-addresses";
/// The election heartbeats must be sent on time, even on a busy node.
const NICE: i32 = -10;

/// Runs until the lock file or the plan is deleted or replaced. `arguments` are the arguments after [`FLAG`].
///
/// # Errors
/// When the arguments are invalid, or the process cannot start.
pub fn serve(arguments: &[OsString]) -> Result<(), String> {
    let [dir, node, gateway_lock] = arguments else { return Err(format!("only the agent uses {FLAG}")) };
    // The process works without its name and its priority, so ignore errors.
    let _ = nix::sys::prctl::set_name(c"minipod-address");
    let _ = rustix::process::setpriority_process(None, NICE);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let served = runtime.and_then(|it| it.block_on(run(dir.as_ref(), &node.to_string_lossy(), gateway_lock.as_ref())));
    served.map_err(|error| error.to_string()).inspect_err(|problem| daemon::announce(Some(problem)))
}

async fn run(dir: &Path, node: &str, gateway_lock: &Path) -> io::Result<()> {
    let first = plan::read(dir).ok_or_else(|| io::Error::other("it has no plan"))?;
    let elector = VipElector::open(node, &first.key);
    let mut elector =
        elector.map_err(|error| io::Error::new(error.kind(), format!("open UDP port {PORT}: {error}")))?;

    // The first election round needs this. Otherwise it would release the API's VIP that the previous process held.
    let is_api_ready = watch::Sender::new(api_check::is_api_ready(&first).await);
    let plan = watch::Sender::new(first);
    let replaced = daemon::until_replaced(&dir.join(LOCK));
    let served = |plan: &MovingAddresses| {
        let ports = daemon::running(gateway_lock).map_or(0, |running| gateway::ports_of(&running).len());
        plan::served(plan, node, ports, *is_api_ready.borrow())
    };

    let control = control_socket::listen(&dir.join(CONTROL))?;
    control.set_nonblocking(true)?;
    let control = UnixListener::from_std(control)?;

    daemon::announce(None);
    tokio::select! {
        // Never returns.
        () = respond_to_pings(&control) => {}
        // Never returns.
        () = api_check::monitor(&plan, &is_api_ready) => {}
        ended = run_election(&mut elector, dir, &plan, served) => ended?,
        () = replaced => {}
    }

    // If the plan still exists, a successor takes over the VIPs.
    if plan::read(dir).is_some() { Ok(()) } else { elector.run_round(&BTreeMap::new(), Freshness::Outdated, boot_ms()) }
}

async fn respond_to_pings(control: &UnixListener) {
    loop {
        if control.accept().await.is_err() {
            // An error such as "too many open files" would recur immediately.
            tokio::time::sleep(Duration::from_millis(HEARTBEAT_INTERVAL_MS)).await;
        }
    }
}

/// Returns when the plan is deleted, or contains another cluster's key.
async fn run_election(
    elector: &mut VipElector,
    dir: &Path,
    plan: &watch::Sender<MovingAddresses>,
    served: impl Fn(&MovingAddresses) -> BTreeMap<std::net::Ipv4Addr, Penalty>,
) -> io::Result<()> {
    let socket = UdpSocket::from_std(elector.socket().try_clone()?)?;
    let mut beats = interval(Duration::from_millis(HEARTBEAT_INTERVAL_MS));
    beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut contact = ContactTracker::new(boot_ms());
    loop {
        // Both arms are cancel safe. The elector reads the packets, so the second arm only peeks.
        let is_due = tokio::select! {
            biased;
            _ = beats.tick() => true,
            _ = socket.async_io(Interest::READABLE, || elector.socket().peek(&mut [0])) => false,
        };

        let freshness = contact.freshness(plan::stamp(dir), boot_ms());
        if elector.listen(freshness, boot_ms()) || is_due {
            let Some(newest) = plan::read(dir).filter(|newest| newest.key == plan.borrow().key) else { return Ok(()) };
            // After an error the node sends no heartbeat, so another node takes over its VIPs.
            let _ = elector.run_round(&served(&newest), freshness, boot_ms());
            plan.send_replace(newest);
        }
    }
}
