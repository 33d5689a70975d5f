//! Decides in which step of `cargo xtask test` each test program runs, on which stores, and whether it may be repeated.

use crate::lanes::Job;
use crate::programs::Program;
use crate::suite::Step;
use crate::{chaos, run};

/// The tests of whole clusters that run a second time, with `MINIPOD_TEST_STORE=etcd`. They depend on the store's
/// transactions, size limits, watches or restarts. Each entry is the beginning of the names of some tests.
const ALSO_ON_ETCD: &[&str] = &[
    "bad_input::",
    "gangs_and_preemption::gangs_are_never_partial",
    "recovery::a_killed_control_plane",
    "recovery::an_api_server_with_an_empty_store",
    "replicas::any_api_server_may_die",
    "schedule_e2e::",
    "schedulers::six_schedulers",
    "schedulers::ten_schedulers",
    "secrets::a_server_without_the_key",
];

/// The chaos tests of the step `more-chaos`, each by the beginning of its name. Each takes about a minute or more.
const MORE_CHAOS: &[&str] = &[
    "faults::f17",
    "faults::f18",
    "faults::f19",
    "faults::f23",
    "faults::f29",
    "faults::f30",
    "faults::f31",
    "faults::f32",
    "faults::f34",
    "faults::f35",
    "faults::f36",
    "workloads::mix",
];

/// The only programs whose failed tests run a second time, each as its package's directory and its name. They check no
/// invariant, and they depend on the timing of a terminal, of a foreign program or of a measurement.
const MAY_REPEAT: &[(&str, &str)] = &[
    ("minictl", "terminal"),
    ("store", "etcdctl"),
    ("store", "etcdctl_binary"),
    ("tests", "top"),
    ("tests", "tracing"),
    ("tests/operator", "operator"),
];

/// The jobs of these steps in three lanes: whole clusters, the node, and all other crates.
///
/// # Errors
/// When a program cannot list its tests, or an entry of [`ALSO_ON_ETCD`] matches no test.
pub fn lanes<'a>(programs: &'a [Program], steps: &[Step]) -> Result<[Vec<Job<'a>>; 3], String> {
    let mut lanes = [Vec::new(), Vec::new(), Vec::new()];
    for program in programs {
        let package = program.package();
        let step = step_of(&package, &program.name, program.has_unit_tests);
        let lane = match package.split('/').next() {
            Some("nodeagent") => &mut lanes[1],
            // Idle lanes help with the first one, so it has most of the unit tests too.
            _ if step == Step::Crates => &mut lanes[2],
            _ => &mut lanes[0],
        };
        if step == Step::Chaos {
            // One program runs the tests of both steps, so that the number of clusters stays the same.
            let mut tests = program.tests(&[])?;
            tests.retain(|test| steps.contains(&step_of_chaos_test(test)));
            lane.extend(job(program, tests, None));
        } else if steps.contains(&step) {
            lane.extend(job(program, program.tests(&[])?, None));
        }
        if step == Step::Clusters && steps.contains(&Step::ClustersOnEtcd) {
            let mut tests = program.tests(&[])?;
            tests.retain(|test| ALSO_ON_ETCD.iter().any(|start| test.starts_with(start)));
            lane.extend(job(program, tests, Some("etcd")));
        }
    }
    if steps.contains(&Step::ClustersOnEtcd) {
        let is_found = |start: &str| lanes[0].iter().flat_map(|job| &job.tests).any(|test| test.starts_with(start));
        if let Some(start) = ALSO_ON_ETCD.iter().find(|start| !is_found(start)) {
            return Err(format!("ALSO_ON_ETCD in xtask/src/jobs.rs has {start}, but no test's name begins so"));
        }
    }
    Ok(lanes)
}

/// The step in which a program runs.
fn step_of(package: &str, name: &str, has_unit_tests: bool) -> Step {
    match (package.split('/').next(), name) {
        _ if has_unit_tests => Step::Unit,
        // These tests only read the sources.
        (Some("tests"), "floors") => Step::Unit,
        (Some("tests"), chaos::PROGRAM) => Step::Chaos,
        (Some("tests"), _) => Step::Clusters,
        (Some("nodeagent"), _) => Step::Node,
        _ => Step::Crates,
    }
}

fn step_of_chaos_test(name: &str) -> Step {
    if MORE_CHAOS.iter().any(|start| name.starts_with(start)) { Step::MoreChaos } else { Step::Chaos }
}

/// Describes one run of these tests, if there are any. Their clusters use `store`, or the default store for `None`.
fn job<'a>(program: &'a Program, tests: Vec<String>, store: Option<&'a str>) -> Option<Job<'a>> {
    if tests.is_empty() {
        return None;
    }
    let package = program.package();
    let name = if program.name.is_empty() { "library" } else { program.name.as_str() };
    let title = format!("{package} {name}{}", store.map(|store| format!(" on {store}")).unwrap_or_default());
    let command = move || {
        let mut command = run::outside_of_xtask(&program.executable);
        command.current_dir(&program.dir).envs(store.map(|store| ("MINIPOD_TEST_STORE", store)));
        if program.name == chaos::PROGRAM {
            command.env("RUST_TEST_THREADS", chaos::SIDE_BY_SIDE.to_string());
        }
        command
    };
    Some(Job { title, may_repeat: MAY_REPEAT.contains(&(package.as_str(), name)), tests, command: Box::new(command) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_program_of_an_invariant_is_repeated() {
        let page = include_str!("../../ARCHITECTURE.md");
        let (_, table) = page.split_once("## Invariants").expect("the section");
        for (package, name) in MAY_REPEAT {
            let files = [format!("tests/{name}.rs"), format!("{name}.rs")];
            assert!(files.iter().any(|file| run::root().join(package).join(file).is_file()), "{package} has no {name}");
            assert!(!table.contains(&format!("{name}.rs`")), "{name} checks an invariant");
        }
    }

    #[test]
    fn the_tests_for_etcd_exist() {
        for start in ALSO_ON_ETCD {
            let (module, name) = start.split_once("::").expect("a module");
            let source = run::read(&run::root().join(format!("tests/tests/{module}.rs"))).expect("the module");
            assert!(source.contains(&format!("fn {name}")), "{start}");
        }
    }

    #[test]
    fn the_chaos_tests_outside_of_ci_exist() {
        for start in MORE_CHAOS {
            let (module, name) = start.split_once("::").expect("a module");
            let files = [format!("{module}.rs"), format!("{module}/mod.rs")];
            let source =
                files.iter().find_map(|file| run::read(&run::root().join("tests/tests/chaos").join(file)).ok());
            assert!(source.expect("the module").contains(name), "{start}");
        }
    }

    #[test]
    fn a_program_runs_in_the_step_of_its_package() {
        for (package, name, step) in [
            ("tests", "floors", Step::Unit),
            ("tests", "chaos", Step::Chaos),
            ("tests/operator", "operator", Step::Clusters),
            ("nodeagent/podshim", "life", Step::Node),
            ("minictl", "kubectl", Step::Crates),
        ] {
            assert_eq!(step_of(package, name, false), step, "{package} {name}");
            assert_eq!(step_of(package, "", true), Step::Unit);
        }
    }
}
