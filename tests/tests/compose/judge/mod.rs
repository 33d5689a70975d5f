//! Compares `minictl compose` with Docker Compose v2. Both play the same scenarios on the same image, and after each
//! command a user must see the same: files, owners, run counts, who reaches whom, output and exit codes.
//!
//! `tests/testdata/compose` has scenarios with Docker's recorded outcomes. `UPDATE_TESTDATA=1` records them again.

mod generate;
mod observe;
mod play;
mod scenario;

use std::fs;
use std::path::Path;
use std::sync::Mutex;

use minipod_tests::cluster::{Cluster, bin_dir, image};
use minipod_tests::docker;

use self::observe::Machine;
use self::play::Engine;
use self::scenario::Scenario;

const RECORDED_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/compose/scenarios.txt");
const DIFFERENCES: &str = include_str!("../../../../docs/reference/compose-differences.md");
/// Scenarios mostly wait. Docker's default address pools have room for about 30 networks.
const SCENARIOS_AT_ONCE: usize = 6;

fn recorded() -> Vec<Scenario> {
    let scenarios = Scenario::parse_all(&fs::read_to_string(RECORDED_FILE).expect("a file"));
    assert!(!scenarios.is_empty(), "{RECORDED_FILE} has no scenario");
    scenarios
}

/// Keeps the order of the items.
fn map_in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let queue = Mutex::new(items.iter().enumerate());
    let results = Mutex::new(Vec::new());

    std::thread::scope(|scope| {
        for _ in 0..SCENARIOS_AT_ONCE {
            scope.spawn(|| {
                while let Some((position, item)) = next_of(&queue) {
                    let result = work(item);
                    results.lock().expect("a lock").push((position, result));
                }
            });
        }
    });

    let mut results = results.into_inner().expect("a lock");
    results.sort_by_key(|(position, _)| *position);
    results.into_iter().map(|(_, result)| result).collect()
}

fn next_of<I: Iterator>(queue: &Mutex<I>) -> Option<I::Item> {
    queue.lock().expect("a lock").next()
}

fn start_docker() -> Engine {
    docker::load(&image("busybox"));
    Engine::docker(&docker::compose_program())
}

/// Plays the scenarios on two nodes, both of which see the project's directory.
async fn assert_same_in_minipod(scenarios: &[Scenario]) {
    let cluster = Cluster::start(&[("home", "8Gi"), ("second", "8Gi")]).await;
    let names = cluster.local.names();
    let minictl = Engine {
        command: format!("{} compose", bin_dir().join("minictl").display()),
        environment: vec![("MINIPOD_SERVER", cluster.local.server().to_owned()), ("MINIPOD_ENGINE", "none".to_owned())],
        machine: Machine { netns: Some(names.netns(0)), address: names.node_ip(0).to_string() },
        app_keys: "",
        cleanup: "",
    };

    let results = map_in_parallel(scenarios, |scenario| {
        let difference = play::first_difference(&minictl, scenario);
        println!("{}", difference.clone().unwrap_or_else(|| format!("as in Docker: {}", scenario.title)));
        difference
    });

    let differing = results.iter().flatten().count();
    assert_eq!(differing, 0, "of {} scenarios; the output above describes them", scenarios.len());
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn minipod_gives_dockers_recorded_outcomes() {
    assert_same_in_minipod(&recorded()).await;
}

#[test]
fn each_deviation_cites_a_documented_difference() {
    for scenario in recorded() {
        let cited: Vec<&str> = scenario.steps.iter().flat_map(scenario::Step::cited_differences).collect();
        let deviates = scenario.steps.iter().any(|step| !step.deviations.is_empty());
        assert_eq!(deviates, !cited.is_empty(), "{}", scenario.title);

        for row in cited {
            assert!(DIFFERENCES.contains(&format!("\n| {row} |")), "{}: the table has no row {row:?}", scenario.title);
        }
    }
}

#[test]
fn a_seed_gives_one_scenario_that_survives_printing() {
    for seed in 0..50 {
        let scenario = generate::scenario(seed);

        assert_ne!(scenario.steps, generate::scenario(seed + 1).steps);
        assert_eq!(Scenario::parse_all(&scenario.to_text()), [generate::scenario(seed)]);
    }
}

mod long {
    use super::*;

    /// The number of generated scenarios, unless `MINIPOD_COMPOSE_SEEDS` has a range such as `0..200`.
    const DEFAULT_SEEDS: u64 = 12;

    #[test]
    fn docker_still_gives_the_recorded_outcomes() {
        let docker = start_docker();

        let scenarios = recorded();
        let present = map_in_parallel(&scenarios, |scenario| play::record(&docker, scenario));
        let texts: Vec<String> = present.iter().map(Scenario::to_text).collect();

        if std::env::var_os("UPDATE_TESTDATA").is_some() {
            fs::write(RECORDED_FILE, texts.join("\n")).expect("written");
            return;
        }
        for (scenario, text) in scenarios.iter().zip(texts) {
            assert_eq!(text, scenario.to_text());
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn generated_sequences_end_alike() {
        let seeds: Vec<u64> = match std::env::var("MINIPOD_COMPOSE_SEEDS") {
            Ok(range) => {
                let (first, end) = range.split_once("..").expect("a range such as 0..200");
                (first.parse().expect("a number")..end.parse().expect("a number")).collect()
            }
            Err(_) => (0..DEFAULT_SEEDS).collect(),
        };

        let docker = start_docker();
        let scenarios = map_in_parallel(&seeds, |seed| record_once(&docker, &generate::scenario(*seed)));
        assert_same_in_minipod(&scenarios).await;
    }

    /// Keeps Docker's outcomes in `target/compose-judge`, to read after a failure and to use for the next run.
    fn record_once(docker: &Engine, scenario: &Scenario) -> Scenario {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/compose-judge");
        let file = directory.join(scenario.title.replace(' ', "-")).with_extension("txt");

        let saved = Scenario::parse_all(&fs::read_to_string(&file).unwrap_or_default()).pop();
        if let Some(saved) = saved.filter(|saved| saved.has_inputs_of(scenario)) {
            return saved;
        }

        let recorded = play::record(docker, scenario);
        fs::create_dir_all(&directory).expect("a directory");
        fs::write(&file, recorded.to_text()).expect("written");
        recorded
    }
}
