//! `cargo xtask compose chaos`: repeatedly breaks the containerized cluster under load.
//!
//! A *round* injects a fault, heals it, waits until the cluster has done all its work, and checks the invariants.
//! `minictl check` checks the current state, and [`history`] compares that state with what happened earlier in the run.
//! The seed determines the faults and their order, but not the timing.

mod history;
mod inject;
mod load;
mod plan;
mod processes;
mod random;

use super::{Cluster, Store, down, install, wait};
use crate::docker::Daemon;
use crate::run;
use history::{Expectation, Expectations};
use plan::{Action, Fault};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

/// How often to search for a movable pod (one that fails over when its node is lost) that is running twice.
const SEARCH_EVERY: Duration = Duration::from_millis(100);
/// The search for pods that run twice ignores the processes of a paused node, because they do nothing. After the pause
/// it ignores them for this much longer, so that their pod supervisors (shims) have time to kill them
/// (docs/guides/lost-nodes.md, "Limits").
const THAW: Duration = Duration::from_secs(2);

/// The flags of the command.
#[derive(Debug, PartialEq, Eq)]
struct Options {
    minutes: u64,
    seed: u64,
}

/// The state that the rounds, the load and the search for duplicates (movable pods that run twice) share.
struct Shared {
    begun: Instant,
    is_over: AtomicBool,
    expectations: Mutex<Expectations>,
    /// The nodes that are paused.
    frozen: Mutex<Vec<&'static str>>,
    /// The error message about the first movable pod that has run twice.
    twice: Mutex<Option<String>>,
    timeline: Mutex<Vec<String>>,
}

/// Starts a cluster, runs rounds for the given time, and removes the cluster.
///
/// # Errors
/// When a flag is invalid, the cluster does not start, or an invariant is violated. The error for a violated invariant
/// contains the seed and the timeline.
pub fn run(flags: &[&str]) -> Result<(), String> {
    let clock = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let options = Options::of(flags, u64::from(clock.subsec_micros()))?;
    install()?;
    let cluster = Cluster::on_free_ports(Store::Embedded)?;
    let _daemon = Daemon::ensure_local()?;
    let outcome = cluster.up().and_then(|()| under_load(&cluster, &options));
    if outcome.is_err() {
        save_logs(&cluster);
    }

    let removed = down();
    outcome.and(removed)
}

impl Options {
    fn of(flags: &[&str], seed: u64) -> Result<Options, String> {
        let mut options = Options { minutes: 10, seed };
        let mut words = flags.iter().flat_map(|flag| flag.splitn(2, '='));
        while let Some(flag) = words.next() {
            let (field, range) = match flag {
                "--minutes" => (&mut options.minutes, 1..=100_000),
                "--seed" => (&mut options.seed, 0..=u64::MAX),
                _ => {
                    return Err(format!("compose chaos: unknown flag {flag}: only --minutes N and --seed S are known"));
                }
            };

            let value = words.next().unwrap_or_default();
            *field = value.parse().ok().filter(|number| range.contains(number)).ok_or_else(|| {
                format!(
                    "compose chaos: {flag} {value:?}: want a whole number from {} to {}",
                    range.start(),
                    range.end()
                )
            })?;
        }

        Ok(options)
    }
}

impl Shared {
    /// Adds a line to the timeline, and prints it.
    fn note(&self, text: &str) {
        let line = format!("{:7.1} s  {text}", self.begun.elapsed().as_secs_f64());
        eprintln!("{line}");
        lock(&self.timeline).push(line);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn under_load(cluster: &Cluster, options: &Options) -> Result<(), String> {
    let Options { minutes, seed } = *options;
    run::step(&format!("chaos for {minutes} min, seed {seed}"));
    let shared = Shared {
        begun: Instant::now(),
        is_over: AtomicBool::new(false),
        expectations: Mutex::default(),
        frozen: Mutex::default(),
        twice: Mutex::default(),
        timeline: Mutex::default(),
    };
    let outcome = std::thread::scope(|scope| {
        scope.spawn(|| load::run(cluster, &shared, seed));
        scope.spawn(|| search_duplicates(&shared));
        let outcome = rounds(cluster, &shared, options);
        shared.is_over.store(true, Ordering::Relaxed);
        outcome
    });

    let count = |expectation| load::names(&lock(&shared.expectations), expectation).len();
    let rounds = outcome.map_err(|problem| {
        let again = format!("cargo xtask compose chaos --minutes {minutes} --seed {seed}");
        format!("seed {seed} failed\n{}\n{problem}\nthe same faults again: {again}", lock(&shared.timeline).join("\n"))
    })?;

    let kept = count(Expectation::Exists);
    let deleted = count(Expectation::Deleted);
    let unanswered = count(Expectation::Nothing);
    println!(
        "seed {seed}: {rounds} rounds, no violation; objects: {kept} kept, {deleted} deleted, {unanswered} without an answer"
    );
    Ok(())
}

/// Runs rounds until the time is up, and returns their number.
fn rounds(cluster: &Cluster, shared: &Shared, options: &Options) -> Result<usize, String> {
    wait("the load's first objects", || {
        let count = load::names(&lock(&shared.expectations), Expectation::Exists).len();
        if count * 2 > load::OBJECTS { Ok(()) } else { Err(format!("it has created {count}")) }
    })?;
    let containers = run::output(cluster.compose().args(["ps", "--quiet"]))?;
    settle(cluster, shared)?;

    let end = Instant::now() + Duration::from_secs(options.minutes * 60);
    let mut count = 0;
    for fault in plan::faults(options.seed).take_while(|_| Instant::now() < end) {
        count += 1;
        let before = processes::apps();
        shared.note(&format!("round {count}: {fault}; {} apps run", before.len()));
        inject_and_heal(shared, &fault)?;
        let settled = settle(cluster, shared);

        // The apps are read first. If the expectations were read first, the load could delete a pod in between, and its
        // exit would look like a violation.
        let after = processes::apps();
        let mut problems = history::restarted(&fault, &lock(&shared.expectations), &before, &after);
        problems.extend(lock(&shared.twice).take());
        problems.extend(inject::crashed(&containers)?.iter().map(|name| format!("the program of {name} has crashed")));
        problems.extend(settled.err());
        if !problems.is_empty() {
            return Err(problems.join("\n"));
        }
        shared.note("all invariants hold");
    }

    Ok(count)
}

/// Injects the fault, waits, and heals it.
fn inject_and_heal(shared: &Shared, fault: &Fault) -> Result<(), String> {
    let begun = inject::begin(fault);
    if begun.is_ok() {
        if fault.action == Action::Pause {
            lock(&shared.frozen).clone_from(&fault.victims);
        }
        std::thread::sleep(fault.length);
    }

    begun.and(inject::heal(fault))?;
    shared.note("healed");
    if fault.action == Action::Pause {
        std::thread::sleep(THAW);
        lock(&shared.frozen).clear();
    }

    Ok(())
}

/// Waits until the cluster has done everything that it had acknowledged when this call began. Then runs `minictl check`
/// once, which must find no problem. The load continues meanwhile.
fn settle(cluster: &Cluster, shared: &Shared) -> Result<(), String> {
    let before = lock(&shared.expectations).clone();
    // A lost write is final, so it ends the wait at once.
    let lost = wait("the cluster to converge", || {
        let nodes = cluster.minictl(&["get", "nodes"])?;
        let listed = load::list(cluster)?;
        let apps = processes::apps();
        let expectations = history::steady(&before, &lock(&shared.expectations));
        let lost = history::lost_writes(&expectations, &listed);
        let mut unfinished = history::unfinished(&expectations, &listed, &apps);
        let unready = nodes.lines().skip(1).filter(|line| line.split_whitespace().nth(1) != Some("Ready"));
        unfinished.extend(unready.map(|line| format!("C: {line}")));
        if unfinished.is_empty() || !lost.is_empty() { Ok(lost) } else { Err(unfinished.join("\n")) }
    })?;
    if !lost.is_empty() {
        return Err(lost.join("\n"));
    }

    cluster.check_invariants()?;
    // Deletes the objects for which a call got no response. The load never deletes them, so they would pile up. Their
    // expectation stays `Nothing`, because their creation may still arrive.
    let listed = load::list(cluster)?;
    for name in load::names(&before, Expectation::Nothing).iter().filter(|name| listed.contains_key(*name)) {
        cluster.minictl(&["delete", name, "--wait=false", "--ignore-not-found"])?;
    }

    Ok(())
}

/// Searches for a movable pod with two live apps, until the run ends.
fn search_duplicates(shared: &Shared) {
    while !shared.is_over.load(Ordering::Relaxed) {
        let frozen = lock(&shared.frozen).clone();
        let mut apps = processes::apps();
        apps.retain(|app| !frozen.contains(&app.node.as_str()));

        // Reading all processes takes a while, so two apps in the list may never have run at the same time. If both are
        // still alive now, they have.
        let is_proven = |(one, other): &(&_, &_)| processes::is_alive(one) && processes::is_alive(other);
        if let Some((one, other)) = history::duplicates(&apps).into_iter().find(is_proven) {
            lock(&shared.twice).get_or_insert_with(|| {
                let text = format!(
                    "S: pod {} runs as process {} on {} and as {} on {}",
                    one.pod, one.pid, one.node, other.pid, other.node
                );
                shared.note(&text);
                text
            });
        }
        std::thread::sleep(SEARCH_EVERY);
    }
}

/// Saves the containers' logs, the pods and the events to a file, because removing the cluster deletes them.
fn save_logs(cluster: &Cluster) {
    let file = run::target().join("compose/chaos.log");
    let parts = [
        run::output(cluster.compose().args(["logs", "--no-color"])),
        cluster.minictl(&["get", "pods", "-o", "wide"]),
        cluster.minictl(&["events"]),
    ];
    match std::fs::write(&file, parts.map(|part| part.unwrap_or_else(|problem| problem)).join("\n")) {
        Ok(()) => eprintln!("the logs of all containers are in {}", file.display()),
        Err(error) => eprintln!("write {}: {error}", file.display()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_read_or_refused_with_their_value() {
        assert_eq!(Options::of(&[], 7), Ok(Options { minutes: 10, seed: 7 }));
        assert_eq!(Options::of(&["--seed=3", "--minutes", "2"], 7), Ok(Options { minutes: 2, seed: 3 }));
        for (flags, part) in [
            (&["--minutes", "0"][..], "--minutes \"0\": want a whole number from 1"),
            (&["--seed"], "--seed \"\": want"),
            (&["--fast"], "unknown flag --fast"),
        ] {
            assert!(Options::of(flags, 7).is_err_and(|problem| problem.contains(part)), "{flags:?}");
        }
    }
}
