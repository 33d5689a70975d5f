//! `ui`: serves a page on loopback that shows the cluster, and only reads. `docs/design/page.md` has the reasons.
//!
//! ```text
//! server     connections, and the answer to each request
//! guard      the users, sites and host names that get an answer
//! keys       the key of an address, and the token of the browser
//! route      reads the address of a view
//!
//! cluster, app, pod               gather the facts of one view; `minipod_page` makes its HTML
//! sources    everything that the views read from the API server
//! board      runs the calls in the background, and keeps their last answers
//! pods, workloads, release, addresses, problems   turn objects into the facts of the page
//! ```
//!
//! All tasks run on one thread, so they share their data without locks.

mod access;
mod addresses;
mod app;
mod cache;
mod cluster;
mod keys;
mod pod;
mod pods;
mod problems;
mod rollout;
mod route;
mod server;
mod sources;
mod workloads;

use std::io::{IsTerminal, stdin};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use clap::Args;
use minipod_client::KUBECONFIG_VARIABLE;
use minipod_component_base::clock::boot_ms;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::LocalSet;

use crate::connection::{Connection, ConnectionArgs};
use crate::console::{print, print_stderr, print_warning};
use crate::error::CliError;
use access::LocalUsers;
use keys::AccessKeys;
use server::DashboardServer;
use sources::DashboardSources;

/// How often minictl ends the watches that no tab needs any more.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// How often minictl looks whether its terminal has a line for it.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub struct UiArgs {
    /// The port on 127.0.0.1 [default: any free port].
    #[arg(long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
    pub port: u16,
}

/// Prints the address of the page, and serves it until Ctrl-C.
pub async fn run(connection: &Connection, args: &ConnectionArgs, options: &UiArgs) -> Result<(), CliError> {
    let sources = DashboardSources::connect(connection, flags_note(args)).await?;
    let (listener, address) = listen(options.port).await.map_err(|error| {
        let message = format!("listen at 127.0.0.1:{}: {error}", options.port);
        CliError::failed(message, "name another --port, or leave it out to get a free one")
    })?;
    let users = LocalUsers::of_this_process();
    if users.is_none() {
        print_warning!("this kernel does not name the owner of a connection, so only the key keeps other users out");
    }
    let server = Rc::new(DashboardServer { keys: AccessKeys::new()?, users, sources });
    let print_address = || print(&format!("http://{address}/#key={}\n", server.keys.renew(boot_ms())?));
    print_stderr!("Open this address. It works once, within {} minutes:", keys::LIFETIME_MS / 60_000);
    print_address()?;
    print_stderr!("Enter prints a new address. Ctrl-C ends the page.");

    let mut enters = read_enters();
    let mut sweeps = tokio::time::interval(SWEEP_INTERVAL);
    let serving = async {
        tokio::task::spawn_local(Rc::clone(&server).accept_all(listener));
        loop {
            // All three are cancel safe.
            tokio::select! {
                Some(()) = enters.recv() => print_address()?,
                _ = sweeps.tick() => server.sources.stop_unused_watches(),
                _ = tokio::signal::ctrl_c() => return Ok(()),
            }
        }
    };
    LocalSet::new().run_until(serving).await
}

/// Names the flags that have chosen the cluster. Without them, a copied command would act on another cluster.
fn flags_note(args: &ConnectionArgs) -> Option<String> {
    let from_variable = |name: &str, path: &&PathBuf| std::env::var_os(name).is_some_and(|value| value == **path);
    let file = |path: &Option<PathBuf>, variable: &str| {
        path.as_ref().filter(|path| !from_variable(variable, path)).map(|path| path.display().to_string())
    };
    let flags = [
        ("--server", args.server.clone()),
        ("--config", file(&args.config, "MINIPOD_CONFIG")),
        ("--kubeconfig", file(&args.kubeconfig, KUBECONFIG_VARIABLE)),
        ("--context", args.context.clone()),
    ];
    let flags = Vec::from_iter(flags.into_iter().filter_map(|(flag, value)| Some(format!("{flag} {}", value?))));
    (!flags.is_empty()).then(|| format!("Add {} to each command that you copy from this page.", flags.join(" ")))
}

async fn listen(port: u16) -> std::io::Result<(TcpListener, SocketAddr)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
    let address = listener.local_addr()?;
    Ok((listener, address))
}

/// Reports each line of standard input.
fn read_enters() -> mpsc::Receiver<()> {
    // The thread waits until minictl has answered a line.
    let (sender, enters) = mpsc::channel(1);
    std::thread::spawn(move || {
        loop {
            // The kernel stops a background job that reads its terminal. That also holds for a read that has begun
            // before Ctrl-Z and `bg`, so the thread never waits within a read of a terminal.
            while stdin().is_terminal() && (is_in_background() || rustix::io::ioctl_fionread(stdin()) == Ok(0)) {
                std::thread::sleep(TERMINAL_INTERVAL);
            }
            if !matches!(stdin().read_line(&mut String::new()), Ok(1..)) || sender.blocking_send(()).is_err() {
                return;
            }
        }
    });
    enters
}

fn is_in_background() -> bool {
    rustix::termios::tcgetpgrp(stdin()).is_ok_and(|group| group != rustix::process::getpgrp())
}
