//! `cargo xtask test`: everything that CI runs. The fast stages come first, so that most mistakes show early. Each
//! stage prints how long it took.

use crate::lanes::{self, Job, Summary};
use crate::programs::{self, Program};
use crate::{chaos, compose, fuzz, images, run, setup, vm};
use std::process::Command;
use std::time::Instant;

/// The test programs of the crate `tests` run twice: with the embedded store, and with `MINIPOD_TEST_STORE=etcd`. The
/// programs in this list ignore that variable, so they run once. The empty name stands for the library's own tests.
const WITH_ONE_STORE: &[&str] = &[
    "",
    "minipod-bench",
    "floors",
    "install",
    "kubectl",
    "logins",
    "manual",
    "operator",
    "secure_etcd",
    "shutdown",
    "store",
    "top",
    "upgrade",
    "workloads",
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

/// `cargo xtask test [FILTER]`. With a filter, it only builds the programs and images and runs the matching tests.
///
/// # Errors
/// When a stage fails. The later stages do not run.
pub fn test(filter: &[&str]) -> Result<(), String> {
    let all = filter.is_empty();
    let start = Instant::now();
    stage("set up", || setup::install(setup::BASE).and_then(|()| setup::install(setup::CHAOS)))?;
    if all {
        stage("formatting", || run::cargo(&["fmt", "--all", "--check"]))?;
        stage("lints", || run::cargo(&["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]))?;
        stage("fuzz targets", fuzz::lint)?;
    }
    stage("binaries and test programs", programs::build_everything)?;
    stage("images", images::build_all)?;
    if all {
        stage("documentation", documentation)?;
        stage("the demo", || crate::demo(&["--fast"]))?;
        stage("the cluster in containers", || compose::run("test", compose::Store::Embedded))?;
        stage("the cluster in containers, on etcd", || compose::run("test", compose::Store::Etcd))?;
        stage("a node with cgroup version 2", vm::quick)?;
    }
    // The tests run last, so that their summary is the end of the output.
    let tested = stage("tests", || if all { all_tests() } else { run::command(cargo_test().arg("--").args(filter)) });
    eprintln!("==> all stages: {:.0} s", start.elapsed().as_secs_f64());
    tested
}

/// `cargo test` for the whole workspace. With `--package`, cargo would choose other features for the dependencies and
/// build them again.
fn cargo_test() -> Command {
    let mut cargo = run::cargo_command();
    cargo.args(["test", "--workspace", "--tests"]);
    cargo
}

/// Runs the test programs in three groups ("lanes") side by side: whole clusters, the node, and all other crates. The
/// chaos tests run afterwards, on their own, because their clusters need the cores.
fn all_tests() -> Result<(), String> {
    let mut programs = programs::build()?;
    programs.sort_by(|a, b| (&a.dir, &a.name).cmp(&(&b.dir, &b.name)));
    let [mut clusters, mut node, mut others, mut chaos] = [Vec::new(), Vec::new(), Vec::new(), Vec::new()];
    for program in &programs {
        let is_in = |dir: &str| program.dir.starts_with(run::root().join(dir));
        if program.name == chaos::PROGRAM {
            chaos.push(job(program, None));
        } else if is_in("tests") {
            clusters.push(job(program, None));
            if !WITH_ONE_STORE.contains(&program.name.as_str()) {
                clusters.push(job(program, Some("etcd")));
            }
        } else if is_in("nodeagent") {
            node.push(job(program, None));
        } else {
            others.push(job(program, None));
        }
    }
    let Summary { mut passed, repeated } = lanes::run(&[clusters, node, others], |text| print!("{text}"))?;
    let chaos = stage("chaos", || lanes::run(&[chaos], |text| print!("{text}")).map(|chaos| passed += chaos.passed));
    for test in repeated {
        println!("UNSTEADY, passed only when repeated: {test}");
    }
    chaos?;
    println!("{passed} passed, 0 failed");
    Ok(())
}

/// Describes one run of a test program. Its clusters use `store`, or the default store for `None`.
fn job<'a>(program: &'a Program, store: Option<&'a str>) -> Job<'a> {
    let package = program.dir.strip_prefix(run::root()).unwrap_or(&program.dir).display().to_string();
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
    Job { title, may_repeat: MAY_REPEAT.contains(&(package.as_str(), name)), command: Box::new(command) }
}

/// Builds the documentation, because rustdoc finds broken links. Private items are included: public docs link to them.
fn documentation() -> Result<(), String> {
    let flags = [("RUSTDOCFLAGS", "-D warnings -A rustdoc::private-intra-doc-links")];
    run::cargo_with(&["doc", "--quiet", "--workspace", "--no-deps", "--document-private-items"], &flags)
}

fn stage(name: &str, work: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    let start = Instant::now();
    run::step(name);
    let done = work();
    let verdict = if done.is_ok() { "done" } else { "FAILED" };
    eprintln!("==> {name}: {verdict} after {:.1} s", start.elapsed().as_secs_f64());
    done.map_err(|e| format!("{name}: {e}"))
}

#[cfg(test)]
mod tests {
    use super::{MAY_REPEAT, run};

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
}
