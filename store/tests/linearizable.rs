//! Tests the linearizability of three real datastore processes under seeded random faults. Each process has a network
//! namespace on a bridge, and a small disk that loses unsynced data. The responses to clients and watchers must be
//! indistinguishable from those of a single correct server.
//!
//! `MINIPOD_LINEARIZABLE_MINUTES=n` runs the test for longer, and `MINIPOD_LINEARIZABLE_SEED=s` reproduces the faults
//! of one seed. Needs root.

use crate::faults::clients::{History, Worker};
use crate::faults::net;
use crate::faults::register::{self, Op};
use crate::faults::watches::{self, Event, Scope};
use crate::server::{Server, until};
use crate::support::rng::Rng;
use etcd_client::Client;
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// SIGKILL. The member also loses unsynced data.
    Kill(usize),
    /// SIGKILL for all members at the same time.
    PowerCut,
    /// SIGSTOP, and later SIGCONT.
    Freeze(usize),
    /// The member and the others cannot reach each other. Clients can still reach it.
    Isolate(usize),
    /// Isolates the current leader.
    IsolateLeader,
    /// Freezes the current leader.
    FreezeLeader,
    /// A one-way partition: the first member gets no packets from the second.
    Deafen(usize, usize),
    /// A partial partition: two members cannot reach each other, but both can reach the third.
    Bridge(usize, usize),
    /// The member's disk is full.
    Fill(usize),
}

/// The next random fault.
fn draw(rng: &mut Rng) -> Fault {
    let one = rng.index(3);
    let other = (one + 1 + rng.index(2)) % 3;
    match rng.below(9) {
        0 => Fault::Kill(one),
        1 => Fault::PowerCut,
        2 => Fault::Freeze(one),
        3 => Fault::Isolate(one),
        4 => Fault::IsolateLeader,
        5 => Fault::FreezeLeader,
        6 => Fault::Deafen(one, other),
        7 => Fault::Bridge(one, other),
        _ => Fault::Fill(one),
    }
}

/// The parameters of a test run.
struct Plan {
    seed: u64,
    time: Duration,
    /// A deliberate bug, by its name in `minipod_store::injected_bugs`.
    injected_bug: Option<&'static str>,
    draw: fn(&mut Rng) -> Fault,
}

/// The members with their networks and small disks.
struct Cluster {
    _root: tempfile::TempDir,
    servers: Vec<Server>,
}

impl Cluster {
    fn start(injected_bug: Option<&str>) -> Self {
        let root = tempfile::tempdir().expect("a directory");
        let mut servers: Vec<Server> = ["a", "b", "c"].iter().map(|name| Server::new(root.path(), name)).collect();
        let peer = |number: usize| format!("10.77.0.{}:2380", number + 1);
        let members = format!("a=http://{},b=http://{},c=http://{}", peer(0), peer(1), peer(2));
        for (number, server) in servers.iter_mut().enumerate() {
            server.client = format!("10.77.0.{}:2379", number + 1).parse().expect("an address");
            server.peer = peer(number).parse().expect("an address");
            server.network = Some(net::member(number));
            server.args = ["--initial-cluster", &members, "--snapshot-count", "300"].map(str::to_owned).to_vec();
            server.environment = vec![("MINIPOD_STORE_DISK".to_owned(), "volatile".to_owned())];
            server.environment.extend(injected_bug.map(|bug| ("MINIPOD_STORE_BUG".to_owned(), bug.to_owned())));
            std::fs::create_dir(&server.dir).expect("a directory");

            let dir = server.dir.to_str().expect("a path");
            net::run("mount", &["-t", "tmpfs", "-o", "size=160m", "minipod-store", dir]);
            server.start();
        }

        Self { _root: root, servers }
    }

    fn network(&self, member: usize) -> &std::fs::File {
        self.servers[member].network.as_ref().expect("a namespace")
    }

    fn cut(&self, one: usize, other: usize) {
        net::drop_packets_from(self.network(one), other);
        net::drop_packets_from(self.network(other), one);
    }

    fn filler(&self, member: usize) -> PathBuf {
        self.servers[member].dir.join("filler")
    }

    fn fill(&self, member: usize) {
        let mut file = std::fs::File::create(self.filler(member)).expect("a file");
        let zeros = vec![0; 1 << 20];
        while file.write_all(&zeros).is_ok() {}
    }

    fn begin(&mut self, fault: Fault) {
        match fault {
            Fault::Kill(one) => self.servers[one].kill(),
            Fault::PowerCut => self.servers.iter_mut().for_each(Server::kill),
            Fault::Freeze(one) => self.servers[one].signal(Signal::SIGSTOP),
            Fault::Isolate(one) => (1..3).for_each(|step| self.cut(one, (one + step) % 3)),
            Fault::Deafen(one, other) => net::drop_packets_from(self.network(one), other),
            Fault::Bridge(one, other) => self.cut(one, other),
            Fault::Fill(one) => self.fill(one),
            Fault::IsolateLeader | Fault::FreezeLeader => unreachable!("resolved before"),
        }
    }

    /// Reverts a fault, and restarts any members that have crashed.
    fn heal(&mut self, fault: Fault) {
        if let Fault::Freeze(one) = fault {
            self.servers[one].signal(Signal::SIGCONT);
        }

        for member in 0..3 {
            net::heal(self.network(member));
            let _ = std::fs::remove_file(self.filler(member));
            if self.servers[member].has_exited() {
                self.servers[member].start();
            }
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for server in &mut self.servers {
            server.kill();
            // The temporary directory can be removed only when nothing is mounted in it.
            let _ = nix::mount::umount2(&server.dir, nix::mount::MntFlags::MNT_DETACH);
        }
    }
}

async fn clients(cluster: &Cluster) -> Vec<Client> {
    let mut clients = Vec::new();
    for server in &cluster.servers {
        clients.push(server.client().await);
    }
    clients
}

/// The index of the leader, from the first member that responds.
async fn leader(clients: &[Client]) -> usize {
    for client in clients {
        let mut client = client.clone();
        let Ok(Ok(status)) = tokio::time::timeout(Duration::from_millis(500), client.status()).await else { continue };
        let Ok(Ok(members)) = tokio::time::timeout(Duration::from_millis(500), client.member_list()).await else {
            continue;
        };
        let found = members.members().iter().find(|member| member.id() == status.leader());
        if let Some(leader_index) =
            found.and_then(|member| ["a", "b", "c"].iter().position(|name| *name == member.name()))
        {
            return leader_index;
        }
    }

    0
}

/// Injects faults one at a time for the plan's duration. Returns the count of each kind.
async fn inject_faults(plan: &Plan, cluster: &mut Cluster, clients: &[Client]) -> BTreeMap<String, u32> {
    let mut rng = Rng::new(plan.seed);
    let mut fault_counts = BTreeMap::new();
    let end = Instant::now() + plan.time;
    while Instant::now() < end {
        tokio::time::sleep(Duration::from_millis(300 + rng.below(900))).await;
        let drawn = (plan.draw)(&mut rng);
        let fault_duration = Duration::from_millis(200 + rng.below(2_800));
        let fault = match drawn {
            Fault::IsolateLeader => Fault::Isolate(leader(clients).await),
            Fault::FreezeLeader => Fault::Freeze(leader(clients).await),
            other => other,
        };

        // The last fault may have crashed a member with some delay.
        for server in &mut cluster.servers {
            if server.has_exited() {
                server.start();
            }
        }

        cluster.begin(fault);
        let name = format!("{drawn:?}").split('(').next().expect("a name").to_owned();
        *fault_counts.entry(name).or_default() += 1;
        tokio::time::sleep(fault_duration).await;
        cluster.heal(fault);
    }

    fault_counts
}

/// All events from the first revision on, from one member.
async fn whole_history(client: &mut Client, end: i64) -> Vec<Event> {
    let items = watches::watch(
        vec![client.clone()],
        Scope::default(),
        Arc::new(AtomicI64::new(end)),
        Instant::now() + Duration::from_secs(60),
    )
    .await;
    let all =
        items.into_iter().filter_map(|item| if let watches::Item::Events(events) = item { Some(events) } else { None });
    all.flatten().collect()
}

/// Waits until all members have the same revision, and compares their hashes.
async fn same_hashes(clients: &[Client]) -> Result<(), String> {
    until("the members have one revision", async || {
        let mut seen = Vec::new();
        for client in clients {
            let status = client.clone().hash_kv(0).await.map_err(|error| error.to_string())?;
            seen.push((status.header().map_or(0, |header| header.revision()), status.hash()));
        }
        if seen.iter().any(|(revision, _)| *revision != seen[0].0) {
            return Err(format!("{seen:?}"));
        }
        Ok(seen.iter().all(|state| *state == seen[0]).then_some(()).ok_or_else(|| format!("hashes differ: {seen:?}")))
    })
    .await
}

/// Compares everything that the clients have seen with `truth`, the store's complete list of events. Returns the number
/// of checked calls.
fn check_clients(history: History, truth: &[Event]) -> Result<usize, String> {
    watches::check_history(truth)?;
    let mut versions: BTreeMap<&str, Vec<(i64, Option<u64>)>> = BTreeMap::new();
    let mut written = BTreeMap::new();
    for event in truth {
        let value = event.value.as_ref().map(|value| value.parse().expect("a number"));
        versions.entry(&event.key).or_default().push((event.revision, value));
        if let Some(value) = value
            && let Some(before) = written.insert(value, (event.revision, event.key.clone()))
        {
            return Err(format!("the put of {value} took effect twice: {before:?} and {event:?}"));
        }
    }

    for (revision, key, value) in &history.acknowledged {
        let found = written.get(value);
        if found != Some(&(*revision, key.clone())) {
            return Err(format!(
                "{key} = {value} was acknowledged at revision {revision}; the datastore has {found:?}"
            ));
        }
    }

    for (revision, key, value) in &history.seen {
        let known = versions.get(key.as_str()).map_or(&[][..], Vec::as_slice);
        let at = known.partition_point(|(written, _)| written <= revision);
        let expected = at.checked_sub(1).and_then(|at| known[at].1);
        if expected != *value {
            return Err(format!("a read of {key} at revision {revision} saw {value:?}, not {expected:?}"));
        }
    }

    let mut checked = 0;
    let reached = history.reached();
    for (key, mut calls) in history.calls {
        // Resolves the writes that got no response. If the value is not in `truth`, the write never happened and is
        // dropped. Otherwise it had happened by the time a client first saw its revision or a later one, so that time
        // becomes its completion time.
        calls.retain_mut(|call| match call.op {
            Op::Put(value) | Op::Cas(_, value, Ok(())) if call.maybe => {
                call.maybe = false;
                let write = written.get(&value);
                call.ended_us = write.and_then(|(revision, _)| reached(*revision)).unwrap_or(u64::MAX);
                write.is_some()
            }
            _ => true,
        });
        checked += calls.len();
        register::check(calls).map_err(|problem| format!("{key}: {problem}"))?;
    }

    Ok(checked)
}

const SCOPES: [Scope; 6] = [
    Scope { key: None, no_put: false, no_delete: false },
    Scope { key: None, no_put: false, no_delete: false },
    Scope { key: None, no_put: false, no_delete: false },
    Scope { key: Some("k/1"), no_put: false, no_delete: false },
    Scope { key: None, no_put: true, no_delete: false },
    Scope { key: None, no_put: false, no_delete: true },
];

async fn run(plan: &Plan) -> Result<String, String> {
    let mut cluster = Cluster::start(plan.injected_bug);
    let members = clients(&cluster).await;
    let started_at = Instant::now();
    let stop = Arc::new(AtomicBool::new(false));
    let values = Arc::new(AtomicU64::new(0));
    let history = Arc::new(Mutex::new(History::default()));
    let end = Arc::new(AtomicI64::new(0));
    let until = started_at + plan.time + Duration::from_secs(120);
    let watching: Vec<_> = (0..SCOPES.len())
        .map(|number| {
            let mut members = members.clone();
            members.rotate_left(number % 3);
            tokio::spawn(watches::watch(members, SCOPES[number], Arc::clone(&end), until))
        })
        .collect();

    let workers: Vec<_> = (0..6)
        .map(|number| {
            let history = Arc::clone(&history);
            let stop = Arc::clone(&stop);
            let values = Arc::clone(&values);
            let rng = Rng::new(plan.seed ^ (number as u64 + 1) << 32);
            let members = members.clone();
            tokio::spawn(
                Worker { number, members, rng, started_at, values, history, stop, known: BTreeMap::new() }.run(),
            )
        })
        .collect();

    let fault_counts = inject_faults(plan, &mut cluster, &members).await;
    stop.store(true, Ordering::SeqCst);
    for worker in workers {
        worker.await.map_err(|error| error.to_string())?;
    }

    // Proposals time out after seven seconds. So after this wait, no old write can take effect any more.
    let mut fresh = clients(&cluster).await;
    tokio::time::sleep(Duration::from_secs(8)).await;
    let last = fresh[0].get("k/", None).await.map_err(|error| error.to_string())?;
    let last = last.header().expect("a header").revision();

    // A member that has lost acknowledged entries because of a deliberate bug may never catch up.
    if plan.injected_bug.is_none() {
        same_hashes(&fresh).await?;
    }

    end.store(last, Ordering::SeqCst);
    let truth = whole_history(&mut fresh[0], last).await;
    let mut events = 0;
    for (number, watcher) in watching.into_iter().enumerate() {
        let items = watcher.await.map_err(|error| error.to_string())?;
        events += items.len();
        watches::check(&items, SCOPES[number], &truth, last)
            .map_err(|problem| format!("watcher {number}: {problem}"))?;
    }

    let history = std::mem::take(&mut *history.lock().expect("the history"));
    let acknowledged = history.acknowledged.len();
    let unknown = history.unknown;
    let reads = history.seen.len();
    let checked = check_clients(history, &truth)?;
    let summary = format!(
        "{checked} calls ({acknowledged} acknowledged puts, {unknown} unknown, {reads} reads), revision {last}, {events} watch answers, faults {fault_counts:?}"
    );

    // A run in which nothing has happened proves nothing.
    if acknowledged < 100 || reads < 50 || truth.len() < 100 || fault_counts.is_empty() {
        return Err(format!("hardly anything happened: {summary}"));
    }
    Ok(summary)
}

/// Runs the plan in separate namespaces, which are destroyed with its threads.
fn start(plan: Plan) -> Result<String, String> {
    let thread = std::thread::spawn(move || {
        net::enter_test_namespaces();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        runtime.expect("a runtime").block_on(run(&plan))
    });
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap_or_else(|_| panic!("{name}: {value:?} is no number")))
}

#[test]
fn three_members_stay_linearizable_under_faults() {
    let seed = env_number("MINIPOD_LINEARIZABLE_SEED").unwrap_or(1);
    let time = env_number("MINIPOD_LINEARIZABLE_MINUTES")
        .map_or(Duration::from_secs(25), |minutes| Duration::from_secs(60 * minutes));
    let summary = start(Plan { seed, time, injected_bug: None, draw });
    let again = format!("again with MINIPOD_LINEARIZABLE_SEED={seed}");
    println!("seed {seed}: {}", summary.unwrap_or_else(|problem| panic!("{problem}\n{again}")));
}

/// Returns the violation reported by a run with a deliberate bug. A short run may miss the bug, so there are several
/// attempts.
fn detect_bug(bug: &'static str, seconds: u64, draw: fn(&mut Rng) -> Fault) -> String {
    let runs =
        (1..=16).map(|seed| start(Plan { seed, time: Duration::from_secs(seconds), injected_bug: Some(bug), draw }));
    let mut runs = runs.inspect(|summary| println!("{bug}: {summary:?}"));
    let checked =
        |summary: Result<String, String>| summary.err().filter(|problem| !problem.starts_with("hardly anything"));
    runs.find_map(checked).unwrap_or_else(|| panic!("{bug} was not found in any of the runs"))
}

#[test]
fn a_stale_read_is_detected() {
    let problem = detect_bug("stale-read", 6, |_| Fault::IsolateLeader);
    assert!(problem.contains("no order after"), "{problem}");
}

#[test]
fn an_acknowledgement_before_the_sync_is_found() {
    let problem = detect_bug("ack-before-sync", 4, |_| Fault::PowerCut);
    // The timing decides which check finds the bug first. It must be a check of the history, and not an unresponsive
    // cluster.
    let checks = ["was acknowledged at revision", "reliable:", "ordered:", "bookmarkable:", "resumable:", "a read of "];
    assert!(checks.iter().any(|check| problem.contains(check)), "{problem}");
}
