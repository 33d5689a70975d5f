//! Benchmarks the gateway (the built-in reverse proxy) against nginx, haproxy and traefik: `cargo xtask bench gateway`.
//! It prints `key value` lines.
//!
//! Each proxy is pinned to the first CPU, and the clients and the backend share the second. Arguments select the
//! proxies to measure; the default is all four. `docs/reference/benchmarks.md` describes the method.

mod configs;
mod load;
mod proxy;

use std::{
    error::Error,
    net::SocketAddr,
    process::Command,
    time::{Duration, Instant},
};

use nix::{
    sched::{CloneFlags, CpuSet, sched_getaffinity, sched_setaffinity, unshare},
    unistd::Pid,
};

use self::{
    load::Load,
    proxy::{Kind, Proxy},
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The proxies alternate, and each result is the median of this many rounds.
const ROUNDS: usize = 5;
/// How long each proxy is measured per round.
const TURN: Duration = Duration::from_millis(1_500);
/// The number of routes in the large routing table.
const ROUTES: usize = 1_000;

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The proxies to measure.
    #[arg(default_values = ["minipod", "nginx", "haproxy", "traefik"])]
    proxies: Vec<Kind>,
}

/// Runs the benchmark on a thread with its own network namespace, where ports 80 and 443 are free and there are no
/// firewall rules.
pub fn run(flags: Flags) -> std::result::Result<(), String> {
    let in_own_network = move || -> Result<()> {
        unshare(CloneFlags::CLONE_NEWNET).map_err(|error| format!("make a network namespace, as root: {error}"))?;
        if !Command::new("ip").args(["link", "set", "lo", "up"]).status()?.success() {
            return Err("the loopback interface stays down".into());
        }
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(measure(&flags.proxies))
    };
    let thread = std::thread::spawn(move || in_own_network().map_err(|error| error.to_string()));
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Pins this thread, and any processes it starts later, to one CPU.
fn move_to(processor: usize) -> Result<()> {
    let mut set = CpuSet::new();
    set.set(processor)?;
    Ok(sched_setaffinity(Pid::from_raw(0), &set)?)
}

async fn measure(kinds: &[Kind]) -> Result<()> {
    let allowed = sched_getaffinity(Pid::from_raw(0))?;
    let processors: Vec<usize> = (0..CpuSet::count()).filter(|number| allowed.is_set(*number) == Ok(true)).collect();
    let [for_proxies, for_load, ..] = processors[..] else { return Err("the benchmark needs two processors".into()) };
    let backend: SocketAddr = load::start_backend()?;
    move_to(for_proxies)?;
    let mut proxies = kinds.iter().map(|kind| Proxy::start(*kind, backend)).collect::<Result<Vec<_>>>()?;
    move_to(for_load)?;
    for proxy in &proxies {
        proxy.wait_for_route(0).await?;
    }

    let small = Load { connections: 64, path: "/", hosts: 1, is_tls: false, keeps_connections: true };
    compare(&proxies, small, "rps", "").await?;
    compare(&proxies, Load { is_tls: true, ..small }, "tls_rps", "tls_").await?;
    let handshakes = Load { connections: 16, is_tls: true, keeps_connections: false, ..small };
    compare(&proxies, handshakes, "tls_handshakes_s", "handshake_").await?;
    compare(&proxies, Load { connections: 8, path: "/large", ..small }, "large_mb_s", "large_").await?;

    for proxy in &mut proxies {
        proxy.set_routes(ROUTES)?;
        proxy.wait_for_route(ROUTES - 1).await?;
    }
    compare(&proxies, Load { hosts: ROUTES, ..small }, "routes_rps", "routes_").await?;
    for proxy in &mut proxies {
        println!("{}rss_mb {:.1}", proxy.kind.prefix(), proxy.resident_bytes() as f64 / 1e6);
        let mut times = Vec::new();
        for route in ROUTES..ROUTES + ROUNDS {
            // Let the proxy finish applying the previous change.
            tokio::time::sleep(Duration::from_secs(1)).await;
            let written: Instant = proxy.set_routes(route + 1)?;
            proxy.wait_for_route(route).await?;
            times.push(written.elapsed().as_secs_f64() * 1e3);
        }
        println!("{}route_change_ms {:.1}", proxy.kind.prefix(), median(times));
    }
    Ok(())
}

/// Prints the requests per second as `rate_key`. `start` is the prefix of the latency and CPU time keys.
async fn compare(proxies: &[Proxy], load: Load, rate_key: &str, start: &str) -> Result<()> {
    let mut rounds = vec![Vec::new(); proxies.len()];
    for _ in 0..ROUNDS {
        for (proxy, rounds) in proxies.iter().zip(&mut rounds) {
            let address = if load.is_tls { proxy.setting.https } else { proxy.setting.http };
            let cpu_before = proxy.cpu_time();
            let began = Instant::now();
            let mut times = load.run(address, TURN).await.map_err(|error| format!("{:?}: {error}", proxy.kind))?;
            let requests = times.len() as f64;
            let rate = requests / began.elapsed().as_secs_f64();
            let cpu_us = proxy.cpu_time().saturating_sub(cpu_before).as_secs_f64() * 1e6 / requests;
            times.sort_unstable();
            rounds.push([rate, times[times.len() * 99 / 100].as_secs_f64() * 1e3, cpu_us]);
        }
    }

    for (proxy, rounds) in proxies.iter().zip(rounds) {
        let [rate, p99_ms, cpu_us] = [0, 1, 2].map(|at| median(rounds.iter().map(|round| round[at]).collect()));
        let prefix = proxy.kind.prefix();
        println!("{prefix}{rate_key} {rate:.0}\n{prefix}{start}p99_ms {p99_ms:.2}\n{prefix}{start}cpu_us {cpu_us:.1}");
    }
    Ok(())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
