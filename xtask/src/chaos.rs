//! `cargo xtask chaos`: runs the chaos tests of `tests/tests/chaos` with seeds. `docs/development/chaos.md` describes
//! them.

use crate::programs::{self, TestBinary};
use crate::{images, run, setup, vm};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;

/// The name of the test binary.
pub const PROGRAM: &str = "chaos";
/// Number of chaos tests that run at the same time, each with its own cluster. The clusters mostly wait for timers, so
/// two cores are enough for them.
const SIDE_BY_SIDE: usize = 4;
/// The test whose fault sets the system clock. It runs in a virtual machine, so that this machine's clock stays right.
const CLOCK: &str = "f20_clock_jumps";
/// The faults that could make the cluster lose or duplicate something, by the prefixes of their names. They run with
/// ten seeds, and all other faults with two.
const WITH_TEN_SEEDS: [&str; 7] = ["f10", "f12", "f13", "f15", "f16", "f24", "f25"];
/// More rounds than any volume chaos test has. Without this setting, as in CI, such a test runs only its first rounds.
const ALL_ROUNDS: &str = "100";

#[derive(Debug, PartialEq, Eq)]
enum Request<'a> {
    /// The tests whose names contain `name`.
    Some { name: &'a str, seed: u64, minutes: Option<u64> },
    /// Every fault with all its seeds.
    All,
}

fn parse<'a>(arguments: &[&'a str]) -> Result<Request<'a>, String> {
    if arguments == ["--all"] {
        return Ok(Request::All);
    }

    let mut name = None;
    let mut seed = 1;
    let mut minutes = None;
    let mut arguments = arguments.iter();
    while let Some(&argument) = arguments.next() {
        let mut number = || {
            let text = arguments.next().copied().unwrap_or_default();
            text.parse::<u64>().map_err(|_| format!("chaos {argument} {text:?}: want a whole number"))
        };
        match argument {
            "--seed" => seed = number()?,
            "--minutes" => minutes = Some(number()?),
            _ if name.is_none() && !argument.starts_with('-') => name = Some(argument),
            _ => return Err(format!("chaos {argument}: want [NAME] [--seed S] [--minutes N], or --all alone")),
        }
    }

    Ok(Request::Some { name: name.unwrap_or("mix::mix"), seed, minutes })
}

/// Builds the binaries and runs the tests.
///
/// # Errors
/// When the arguments are invalid, something cannot be installed or built, or a test fails.
pub fn run(arguments: &[&str]) -> Result<(), String> {
    let request = parse(arguments)?;
    setup::install(setup::BASE)?;
    setup::install(setup::CHAOS)?;
    let program = &programs::build_one(PROGRAM)?;
    images::build_base()?;

    let Request::Some { name, seed, minutes } = request else { return all(program) };
    let chosen = program.tests(&[name])?;
    if chosen.is_empty() {
        return Err(format!("no chaos test has {name:?} in its name; there are:\n{}", program.tests(&[])?.join("\n")));
    }
    if chosen.iter().any(|test| test.ends_with(CLOCK)) {
        vm::clock(seed)?;
    }

    let mut command = command(program, seed);
    command.args([
        name,
        "--skip",
        CLOCK,
        "--include-ignored",
        "--show-output",
        &format!("--test-threads={SIDE_BY_SIDE}"),
    ]);
    run::command(command.envs(minutes.map(|minutes| ("MINIPOD_CHAOS_MINUTES", minutes.to_string()))))
}

fn command(program: &TestBinary, seed: u64) -> Command {
    let mut command = program.command();
    command.env("MINIPOD_CHAOS_SEED", seed.to_string());
    command.env("MINIPOD_CHAOS_ROUNDS", ALL_ROUNDS);
    command
}

/// For each run, given as the fault's name and the seed: whether it has passed.
type Results = BTreeMap<(String, u64), bool>;

/// Runs each fault with each of its seeds, but skips the runs that have already passed at this commit.
fn all(program: &TestBinary) -> Result<(), String> {
    let commit = run::git(&["rev-parse", "--short", "HEAD"])?;
    let dir = run::target().join("chaos");
    images::make_dir(&dir)?;
    let journal = dir.join(format!("{commit}.txt"));
    let read = || read_results(&std::fs::read_to_string(&journal).unwrap_or_default());
    let faults = program.tests(&["faults::f"])?;
    let missing = missing(&faults, &read());
    run::step(&format!("{} runs are missing; {} has the others", missing.len(), journal.display()));
    // The emulated machine needs both cores, so its runs come last, after all other runs.
    let (in_machine, here): (Vec<_>, Vec<_>) = missing.into_iter().partition(|(fault, _)| fault == CLOCK);
    let queue = Mutex::new(here.into_iter());
    let next = || queue.lock().ok()?.next();
    let work = || {
        std::iter::from_fn(next).try_for_each(|(fault, seed)| {
            let outcome = run::output(command(program, seed).args(["--exact", &format!("faults::{fault}")]));
            record(&journal, &fault, seed, outcome.map(drop))
        })
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..SIDE_BY_SIDE).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker has panicked"))
    })?;
    in_machine.into_iter().try_for_each(|(fault, seed)| record(&journal, &fault, seed, vm::clock(seed)))?;

    let results = read();
    let path = dir.join("results.md");
    std::fs::write(&path, table(&results)).map_err(|e| format!("write {}: {e}", path.display()))?;
    let failed = results.values().filter(|has_passed| !**has_passed).count();
    println!("{}\n{} passed, {failed} failed", table(&results), results.len() - failed);
    if failed == 0 { Ok(()) } else { Err(format!("{failed} runs have failed; the table is in {}", path.display())) }
}

/// The runs (fault and seed) that have not passed yet, sorted by seed.
fn missing(tests: &[String], results: &Results) -> Vec<(String, u64)> {
    let faults = || tests.iter().filter_map(|test| test.strip_prefix("faults::"));
    let has_seed = |fault: &str, seed| seed <= 2 || WITH_TEN_SEEDS.iter().any(|number| fault.starts_with(number));
    let runs = (1..=10).flat_map(|seed| {
        faults().filter(move |fault| has_seed(fault, seed)).map(move |fault| (fault.to_owned(), seed))
    });
    runs.filter(|run| results.get(run) != Some(&true)).collect()
}

fn record(journal: &Path, fault: &str, seed: u64, outcome: Result<(), String>) -> Result<(), String> {
    let line = format!("{fault} {seed} {}\n", if outcome.is_ok() { "passed" } else { "FAILED" });
    eprint!("{line}{}", outcome.err().unwrap_or_default());
    let file = std::fs::File::options().create(true).append(true).open(journal);
    file.and_then(|mut file| file.write_all(line.as_bytes())).map_err(|e| format!("write {}: {e}", journal.display()))
}

/// Reads the lines that [`record`] has written. If a run has several lines, the last one counts. A line that an
/// interruption has cut off is ignored.
fn read_results(text: &str) -> Results {
    let result = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
        [fault, seed, verdict @ ("passed" | "FAILED")] => {
            Some(((fault.to_owned(), seed.parse().ok()?), verdict == "passed"))
        }
        _ => None,
    };
    text.lines().filter_map(result).collect()
}

/// The results as a table in Markdown. Faults with the same results share a row.
fn table(results: &Results) -> String {
    let mut by_fault: BTreeMap<&str, [Vec<String>; 2]> = BTreeMap::new();
    for ((fault, seed), has_passed) in results {
        let number = fault.split('_').next().unwrap_or(fault).trim_start_matches(['f', '0']);
        by_fault.entry(number).or_default()[usize::from(!has_passed)].push(seed.to_string());
    }

    let mut rows: BTreeMap<[Vec<String>; 2], Vec<&str>> = BTreeMap::new();
    by_fault.into_iter().for_each(|(fault, seeds)| rows.entry(seeds).or_default().push(fault));
    let mut table = "| faults | seeds that pass | seeds that fail |\n|---|---|---|\n".to_owned();
    for ([passed, failed], mut faults) in rows {
        faults.sort_by_key(|number| (number.len(), *number));
        let failed = if failed.is_empty() { "none".to_owned() } else { failed.join(", ") };
        let _ = writeln!(table, "| {} | {} | {failed} |", faults.join(", "), passed.join(", "));
    }

    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_choose_tests_and_seeds() {
        assert_eq!(parse(&["--all"]), Ok(Request::All));
        assert_eq!(parse(&["--minutes", "30"]), Ok(Request::Some { name: "mix::mix", seed: 1, minutes: Some(30) }));
        assert_eq!(parse(&["f12", "--seed", "7"]), Ok(Request::Some { name: "f12", seed: 7, minutes: None }));
        for wrong in [&["--seed"][..], &["--seed", "x"], &["--all", "f12"], &["f1", "f2"]] {
            assert!(parse(wrong).is_err_and(|error| error.contains("want")), "{wrong:?}");
        }
    }

    #[test]
    fn an_interrupted_run_resumes_with_the_tests_that_have_not_passed() {
        let results = read_results("f01_a 1 passed\nf01_a 2 FAILED\nf10_b 1 FAILED\nf10_b 1 passed\nf10_b 2 pas");
        let missing = missing(&["faults::f01_a".to_owned(), "faults::f10_b".to_owned()], &results);
        let seeds = |name: &str| missing.iter().filter(|(fault, _)| fault == name).map(|run| run.1).collect::<Vec<_>>();
        assert_eq!((seeds("f01_a"), seeds("f10_b")), (vec![2], (2..=10).collect()));
        assert!(table(&results).ends_with("| 10 | 1 | none |\n| 1 | 1 | 2 |\n"), "{}", table(&results));
    }
}
