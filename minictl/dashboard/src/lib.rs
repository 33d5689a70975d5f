//! `minictl dashboard`: serves a read-only dashboard on loopback. See `docs/design/dashboard.md` for the design.
//!
//! ```text
//! server     accepts connections and responds to requests
//! access     which local users, origins and hostnames are served
//! keys       the single-use key in the URL, and the session token
//! route      parses the URL of a view
//!
//! cluster, app, pod               collect the data of one view; `minipod_dashboard_html` renders its HTML
//! sources    everything that the views read from the API server
//! cache      runs API calls in the background, and caches their responses
//! pods, workloads, rollout, addresses, sites, volumes, ports, problems   convert API objects into view data
//! links      finds the apps that an object belongs to
//! ```
//!
//! All tasks run on one thread, so they share their data without locks.
#![forbid(unsafe_code)]

mod access;
mod addresses;
mod app;
mod cache;
mod cluster;
mod keys;
mod links;
mod pod;
mod pods;
mod ports;
mod problems;
mod recovery;
mod rollout;
mod route;
mod server;
mod sites;
mod sources;
mod volumes;
mod workloads;

use std::io::{IsTerminal, stdin};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use clap::Args;
use minictl_core::connection::{Connection, ConnectionArgs};
use minictl_core::console::{print, print_stderr, print_warning};
use minictl_core::error::CliError;
use minipod_client::KUBECONFIG_VARIABLE;
use minipod_component_base::clock::boot_ms;
use minipod_dashboard_html::{PageRoute, ViewPart};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::LocalSet;

use access::LocalUsers;
use keys::AccessKeys;
use server::DashboardServer;
use sources::DashboardSources;

/// How often minictl stops the watches that no tab needs any more.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// How often minictl polls its terminal for input.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);

/// The arguments of `minictl dashboard`.
#[derive(Debug, Args)]
pub struct DashboardArgs {
    /// Port to listen on at 127.0.0.1 [default: any free port].
    #[arg(long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
    pub port: u16,
}

/// Prints the dashboard URL, and serves it until Ctrl-C.
pub async fn run(connection: &Connection, args: &ConnectionArgs, options: &DashboardArgs) -> Result<(), CliError> {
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
    print_stderr!("Enter prints a new address. Ctrl-C stops the dashboard.");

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

/// Renders the cluster view once, as soon as the problems have loaded.
pub async fn render_overview(connection: &Connection) -> Result<String, CliError> {
    let sources = DashboardSources::connect(connection, None).await?;
    let server = DashboardServer { keys: AccessKeys::new()?, users: None, sources };
    let rendering = async {
        while matches!(server.sources.begin_request(Some(&PageRoute::Cluster)).await.problems, ViewPart::Loading) {
            tokio::task::yield_now().await;
        }
        server.view(Some(PageRoute::Cluster)).await
    };
    Ok(LocalSet::new().run_until(rendering).await)
}

/// Lists the flags that selected the cluster. Without them, a copied command would act on another cluster.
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
    // The thread waits until minictl has handled a line.
    let (sender, enters) = mpsc::channel(1);
    std::thread::spawn(move || {
        loop {
            // The kernel stops a background job that reads its terminal. That includes a read that began before Ctrl-Z
            // and `bg`, so the thread never blocks in a terminal read.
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
