//! The measurements of the `updates` benchmark that all sides share. Each begins and ends with a healthy app.

use std::io::{self, Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use minipod_tests::filebox::{Load, Write, Writer};
use minipod_tests::{kernel, wait};

use super::Row;
use super::site::{GOOD, Part, Site};

/// A healthy app acknowledges this many writes in a row. They also give a rollout figures to compare with.
const HEALTHY_STREAK: usize = 100;
/// The delay that the version `slow` adds to each request.
const SLOW: Duration = Duration::from_secs(1);
const BAD_VERSIONS: [(Part, &str); 4] =
    [(Part::Web, "all_fail"), (Part::Web, "half_fail"), (Part::Web, "slow"), (Part::Backend, "grpc_errors")];

const CONNECTION_INTERVAL: Duration = Duration::from_millis(100);
/// Longer than minipod holds a connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(35);
/// What an HTTP/2 client sends first, up to its empty SETTINGS frame (RFC 9113, section 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Is in the command line of the two containers that share the network of `web`.
const NEIGHBOUR_MARK: &str = "UNCHANGED_NEIGHBOUR";

/// Starts the app, and prints the results of these rows.
pub fn measure(site: &mut Site, rows: &[Row]) -> Result<(), String> {
    site.run("start")?;
    rows.iter().try_for_each(|row| match row {
        Row::Gap => gap(site),
        Row::BadVersions => bad_versions(site),
        Row::Undo => undo(site),
        Row::Neighbours => neighbours(site),
        Row::LostNode => Ok(()),
    })
}

fn gap(site: &mut Site) -> Result<(), String> {
    let writer = start_writes(site);
    until_healthy(&writer);

    let began = Instant::now();
    let backend = site.backend;
    let mut connections = Vec::new();
    std::thread::scope(|scope| {
        let update = scope.spawn(|| site.update(Part::Backend, "next").map(|()| until_healthy(&writer)));
        // Each connection has its own thread, so that those that wait do not delay the next ones.
        while !update.is_finished() {
            connections.push(std::thread::spawn(move || greet(backend)));
            std::thread::sleep(CONNECTION_INTERVAL);
        }
        update.join().expect("the app recovers")
    })?;

    let outcomes: Vec<_> = connections.into_iter().map(|thread| thread.join().expect("no panic")).collect();
    let refused = outcomes.iter().filter(|outcome| outcome.is_err()).count();
    let longest_wait = outcomes.iter().flatten().max().ok_or("the back end has accepted no connection")?;
    site.print("gap_connections", outcomes.len() as f64);
    site.print("gap_refused_connections", refused as f64);
    site.print("gap_longest_wait_s", longest_wait.as_secs_f64());
    site.print("gap_failed_writes", failures_since(began, &writer.stop()) as f64);
    Ok(())
}

/// Returns the time until the gRPC server responds on a new connection. An accepted connection alone proves nothing,
/// because Docker's proxy accepts all.
fn greet(address: SocketAddr) -> io::Result<Duration> {
    let began = Instant::now();
    let mut stream = TcpStream::connect_timeout(&address, CONNECTION_TIMEOUT)?;
    stream.set_read_timeout(Some(CONNECTION_TIMEOUT))?;
    stream.write_all(HTTP2_PREFACE)?;
    stream.read_exact(&mut [0])?;
    Ok(began.elapsed())
}

fn bad_versions(site: &mut Site) -> Result<(), String> {
    let writer = start_writes(site);
    let mut promoted = 0;
    for (part, version) in BAD_VERSIONS {
        until_healthy(&writer);

        let began = Instant::now();
        let verdict = site.update(part, version);
        site.print(&format!("{version}_promoted_versions"), f64::from(verdict.is_ok()));
        site.print(&format!("{version}_verdict_s"), began.elapsed().as_secs_f64());

        match verdict {
            Ok(()) => {
                until_failure(&writer, Instant::now());
                promoted += 1;
            }
            Err(rejection) => {
                eprintln!("{rejection}");
                until_failure(&writer, began);
                // A rejection counts only if the old version serves again.
                until_healthy(&writer);
            }
        }
        site.update(part, GOOD)?;
    }

    until_healthy(&writer);
    site.print("promoted_versions", f64::from(promoted));
    Ok(())
}

fn undo(site: &mut Site) -> Result<(), String> {
    // Without requests, minipod promotes this version too.
    site.update(Part::Web, "all_fail")?;
    let writer = start_writes(site);
    until_failure(&writer, Instant::now());

    let began = Instant::now();
    site.undo()?;
    site.print("undo_s", (until_healthy(&writer) - began).as_secs_f64());
    Ok(())
}

fn neighbours(site: &mut Site) -> Result<(), String> {
    site.run("allow_in_place")?;
    let writer = start_writes(site);
    until_healthy(&writer);

    let before = neighbour_processes();
    if before.is_empty() {
        return Err(format!("no container has {NEIGHBOUR_MARK} in its command"));
    }

    let began = Instant::now();
    site.update(Part::Web, "next")?;
    until_healthy(&writer);

    let restarted = neighbour_processes().iter().filter(|process| !before.contains(process)).count();
    site.print("unchanged_containers", before.len() as f64);
    site.print("restarted_containers", restarted as f64);
    site.print("neighbours_failed_writes", failures_since(began, &writer.stop()) as f64);
    Ok(())
}

/// The id and start time of each neighbour's main process, according to the kernel.
fn neighbour_processes() -> Vec<(u32, u64)> {
    let processes = kernel::processes_with_argument(NEIGHBOUR_MARK);
    processes
        .iter()
        .filter(|process| process.inner_pid == 1)
        .map(|process| (process.pid, process.start_ticks))
        .collect()
}

/// Starts at most 20 uploads a second.
pub fn start_writes(site: &Site) -> Writer {
    Writer::start(site.web, &Load { clients: 4, interval: Duration::from_millis(200), ..Load::default() })
}

/// Waits for [`HEALTHY_STREAK`] more writes in a row. Returns when the first write after the last failure was
/// acknowledged.
pub fn until_healthy(writer: &Writer) -> Instant {
    let since = Instant::now();
    wait::blocking("a healthy app", || {
        let mut writes = writer.writes();
        writes.sort_by_key(|write| write.started);
        let streak = writes.rsplit(|write| !write.is_acknowledged()).next().unwrap_or_default();

        let fast = streak.iter().filter(|write| write.started > since && write.latency < SLOW).count();
        match streak.iter().map(|write| write.started + write.latency).min() {
            Some(first) if fast >= HEALTHY_STREAK => Ok(first),
            _ => Err(format!("{fast} fast writes in a row, the last is {:?}", writes.last())),
        }
    })
}

/// Waits for proof that a version is bad.
fn until_failure(writer: &Writer, since: Instant) {
    wait::blocking("a failed or slow write", || {
        let is_bad = |write: &Write| write.started > since && (!write.is_acknowledged() || write.latency >= SLOW);
        if writer.writes().iter().any(is_bad) { Ok(()) } else { Err("none".to_owned()) }
    });
}

fn failures_since(since: Instant, writes: &[Write]) -> usize {
    writes.iter().filter(|write| write.started > since && !write.is_acknowledged()).count()
}
