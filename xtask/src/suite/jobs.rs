//! The jobs of `cargo xtask test`. A job is one test in a process of its own, or one command, such as clippy. A step is
//! a named group of jobs.

use super::costs::{Cost, Costs};
use super::process::Priority;
use super::steps::Step;
use crate::programs::TestBinary;
use crate::workspace::{INTEGRATION, TargetKind, group_of};
use crate::{chaos, fuzz, run};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::process::Command;
use std::time::Duration;

/// The end-to-end tests that run a second time, with `MINIPOD_TEST_STORE=etcd`. They depend on the datastore's
/// transactions, size limits, watches or restarts. Each entry is a test name prefix.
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

/// The chaos tests that every run includes, by name prefix. They kill each daemon, cut a node off, cut the power,
/// disturb each operation on volumes, receive alerts, and show that the checks can fail. The other chaos tests form the
/// step `more-chaos`, unless [`LONG`] lists them.
const CHAOS_OF_EVERY_RUN: &[&str] = &[
    "alerts::a_crash_loop",
    "alerts::table::",
    "faults::f01",
    "faults::f02",
    "faults::f03",
    "faults::f15",
    "faults::f25",
    "faults::f38",
    "faults::f39",
    "faults::f40",
    "faults::f41",
    "mix::a_seed_decides",
    "planted::detects_a_promotion",
];

/// The tests of the step `heavy`, as test binary and name prefix. These tests are slow because of their size, or
/// are slow and check what a test of the default run checks in another way.
const HEAVY: &[(&str, &str)] = &[
    ("apiserver", "rules::a_server_that_is_far_behind"),
    ("apiserver/controllers lib", "deployment::guarded::tests::request_rule::the_rule_holds"),
    ("scheduler", "fuzz::the_fast_core_decides"),
    ("tests", "encryption::anywhere::"),
    ("tests", "encryption::firewalls::beside_ufw"),
    ("tests", "examples::in_place::"),
    ("tests", "examples::overlap::overlap_loses_none"),
    ("tests", "filebox::the_manifests_keep"),
    ("tests", "gateway::continuity::none_of_100_000"),
    ("tests", "memory_budget::definitions_are_refused"),
    ("tests", "memory_budget::small_objects"),
    ("tests", "schedule_e2e::every_workload"),
    ("tests", "schedulers::ten_schedulers"),
    ("tests", "sidecars::fleet::"),
    ("tests", "sidecars::harm::ten_harmful"),
    ("tests", "workloads::workloads_survive"),
    ("tests install", "anywhere::"),
    ("tests install", "the_commands_of_the_installation"),
    ("tests install", "troubles::a_machine_waits"),
    ("tests install", "troubles::a_taken_name"),
    ("tests kubectl", "commands_wake_the_stopped_apps"),
    ("tests kubectl", "kubectl_and_minictl_work_with_all_kinds"),
];

/// The tests of the step `long`, in the same form.
const LONG: &[(&str, &str)] = &[
    ("apiserver/problems/alerts", "alertmanager::"),
    ("tests", "app_move_faults::"),
    ("tests", "blocked_pods::"),
    ("tests", "broken_links::long::"),
    ("tests", "volume_data::app_moves::long::"),
    ("tests", "volume_data::damaged_disks::long::"),
    ("tests", "volume_data::failed_disk::long_"),
    ("tests", "volume_data::idle_standby::a_long_idle"),
    ("tests", "clocks::every_jump"),
    ("tests", "closed::model::long::"),
    ("tests", "compose::data::an_edit_of_a_read_only_file"),
    ("tests", "compose::from_docker::"),
    ("tests", "compose::judge::long::"),
    ("tests", "compose::real_apps::"),
    ("tests", "corruption::long::"),
    ("tests", "encryption::firewalls::long::"),
    ("tests", "gateway::browser::"),
    ("tests", "gateway::hung_daemons::"),
    ("tests", "dashboard::"),
    ("tests", "rollouts::acknowledgements::several_api_servers"),
    ("tests", "rollouts::long::"),
    ("tests", "store_failed_disk::long::"),
    ("tests chaos", "alerts::long::"),
    ("tests install", "changes::"),
    ("tests install", "debian_13::"),
    ("tests install", "laptop::"),
    ("tests install", "recovery::long::"),
    ("tests install", "troubles::three_api_servers"),
    ("tests install", "upgrades::"),
];

/// The `#[ignore]` tests, by name prefix, and the command of [`commands`] that runs each. Only `install-test` is not
/// among these commands, because it needs a release build.
const RUN_BY_COMMANDS: &[(&str, &str, &str)] = &[
    ("nodeagent", "power_cut::", "vm-test --power"),
    ("nodeagent/network lib", "encryption::", "vm-test --wireguard"),
    ("tests", "nfs::", "vm-test --nfs"),
    ("tests chaos", "faults::f20", "vm-test --clock"),
    ("tests chaos", "faults::outage", "chaos outage"),
    ("tests install", "binaries_from_cargo_install", "install-test"),
    ("tests install", "previous_release::", "upgrade-test"),
    ("tests kubectl", "", "judge"),
    ("tests upgrade", "", "upgrade-test"),
];

/// The only tests that are retried after a failure, each as its crate's directory and its module or test binary. They
/// check no invariant, and they depend on the timing of a terminal, of a third-party tool or of a measurement.
const MAY_REPEAT: &[(&str, &str)] = &[
    ("minictl", "terminal"),
    ("store", "etcdctl"),
    ("store", "etcdctl_binary"),
    ("tests", "top"),
    ("tests", "tracing"),
    ("tests/operator", "operator"),
];

/// The xtask commands that run as jobs.
const OF_XTASK: &[(Step, &str)] = &[
    (Step::Demo, "demo --fast"),
    (Step::Compose, "compose test"),
    (Step::ComposeOnEtcd, "compose test --store etcd"),
    (Step::Vm, "vm-test --selection"),
    (Step::Long, "vm-test --clock"),
    (Step::Long, "vm-test"),
    (Step::Long, "vm-test --features"),
    (Step::Long, "vm-test --nfs"),
    (Step::Long, "vm-test --power"),
    (Step::Long, "vm-test --wireguard"),
    (Step::Long, "vm-test --docker"),
    (Step::Long, "chaos outage"),
    // This command runs all rounds of these faults, and the step `chaos` only the first ones.
    (Step::Long, "chaos f38"),
    (Step::Long, "chaos f39"),
    (Step::Long, "chaos f40"),
    (Step::Long, "chaos f41"),
    (Step::Long, "upgrade-test"),
    (Step::Long, "judge"),
];

/// A test that runs longer is considered hung. The slowest takes about a third of this time.
const TEST_TIME_LIMIT: Duration = Duration::from_secs(20 * 60);
/// The same for commands, of which some compile with idle CPU time only.
const COMMAND_TIME_LIMIT: Duration = Duration::from_secs(120 * 60);

pub struct Job {
    /// Unique among all jobs.
    pub name: String,
    pub step: Step,
    pub work: Work,
    pub command: Command,
    /// The expected times, from an earlier run or from an estimate.
    pub cost: Cost,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    Test { may_repeat: bool },
    Command,
}

/// A resource that only one job at a time can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lock {
    CargosDirectory,
    /// The names of the containers in `deploy/compose.yaml`.
    Containers,
    /// The core that qemu has to itself. With two of them, the other jobs would get no CPU time.
    EmulatorsCore,
}

impl Job {
    fn new(name: String, step: Step, work: Work, command: Command, costs: &Costs) -> Job {
        Job { cost: costs.of(&name, step), name, step, work, command }
    }

    /// A job that runs a shell script, which is also its name.
    #[cfg(test)]
    pub fn script(step: Step, script: &str) -> Job {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Job::new(script.to_owned(), step, Work::Command, command, &Costs::default())
    }

    pub fn priority(&self) -> Priority {
        match self.lock() {
            // The lints are not timing-sensitive.
            Some(Lock::CargosDirectory) => Priority::Idle,
            // qemu has one busy thread. Competing with a cluster's many threads, it would get half a core, and miss its
            // deadlines.
            Some(Lock::EmulatorsCore) => Priority::High,
            _ => Priority::Normal,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.priority() == Priority::Idle
    }

    pub fn lock(&self) -> Option<Lock> {
        match self.step {
            Step::Lints | Step::Rustdoc => Some(Lock::CargosDirectory),
            Step::Compose | Step::ComposeOnEtcd => Some(Lock::Containers),
            _ if self.command.get_args().next().is_some_and(|verb| verb == "vm-test") => Some(Lock::EmulatorsCore),
            _ => None,
        }
    }

    /// The minimum number of cores to reserve for the job, regardless of its measured CPU time.
    pub fn min_cores(&self) -> f64 {
        match self.lock() {
            // Docker's processes are not the job's descendants.
            Some(Lock::Containers) => 0.6,
            Some(Lock::EmulatorsCore) => 1.0,
            // Its CPU time comes in bursts, and a restarted agent must be back before its node counts as unreachable.
            _ if self.name.contains(" round_trip::") => 1.0,
            _ => 0.0,
        }
    }

    pub fn time_limit(&self) -> Duration {
        if self.work == Work::Command { COMMAND_TIME_LIMIT } else { TEST_TIME_LIMIT }
    }

    /// The name of the job's log. The hash tells apart names that differ only in punctuation, or in the truncated part.
    pub fn file_name(&self) -> String {
        let words = self.name.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let mut name = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
        name.truncate(160);
        let mut hasher = DefaultHasher::new();
        self.name.hash(&mut hasher);
        format!("{name}.{:08x}.log", hasher.finish() >> 32)
    }
}

/// The jobs that run rustfmt, clippy and rustdoc on these packages. Without packages, they check the whole workspace.
pub fn lints(packages: &[&str], costs: &Costs) -> [Job; 3] {
    let chosen: Vec<String> = packages.iter().map(|package| format!("--package={package}")).collect();
    let cargo = |verb: &str, whole: &str, arguments: &[&str]| {
        let mut cargo = run::cargo_command();
        cargo.arg(verb).args(&chosen).args(chosen.is_empty().then_some(whole)).args(arguments);
        cargo
    };
    let format = cargo("fmt", "--all", &["--check", "--", "--color=never"]);
    let mut clippy = cargo("clippy", "--workspace", &["--quiet", "--all-targets", "--keep-going"]);
    clippy.args((packages.is_empty() || packages.contains(&fuzz::PACKAGE)).then_some(fuzz::FOR_LINTS));
    clippy.args(["--", "-D", "warnings"]);

    // rustdoc finds broken links. Private items are included, because public docs link to them.
    let mut doc = cargo("doc", "--workspace", &["--quiet", "--keep-going", "--no-deps", "--document-private-items"]);
    doc.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private-intra-doc-links");
    [("rustfmt", Step::Format, format), ("clippy", Step::Lints, clippy), ("rustdoc", Step::Rustdoc, doc)]
        .map(|(name, step, command)| Job::new(name.to_owned(), step, Work::Command, command, costs))
}

/// The jobs that are xtask commands.
pub fn commands(costs: &Costs) -> Vec<Job> {
    let job = |&(step, line): &(Step, &str)| {
        let mut xtask = run::outside_of_xtask(run::bin_dir().join("xtask"));
        xtask.args(line.split(' ')).env(crate::programs::BUILT_VARIABLE, super::built_file());
        Job::new(format!("cargo xtask {line}"), step, Work::Command, xtask, costs)
    };
    OF_XTASK.iter().map(job).collect()
}

/// The jobs of one test: one on the default datastore, and for some tests another on etcd.
pub fn of_test(program: &TestBinary, test: &str, costs: &Costs) -> Vec<Job> {
    let work = Work::Test { may_repeat: MAY_REPEAT.contains(&(&program.dir, group_of(&program.name, test))) };

    let mut jobs = Vec::new();
    for step in steps_of(&program.dir, &program.name, program.kind, test) {
        let mut name = format!("{} {test}", title(&program.dir, &program.name));
        let mut command = program.command();
        command.args(["--exact", test, "--include-ignored", "--nocapture"]);
        if step == Step::ClustersOnEtcd {
            name.push_str(" on etcd");
            command.env("MINIPOD_TEST_STORE", "etcd");
        }
        jobs.push(Job::new(name, step, work, command, costs));
    }
    jobs
}

/// The xtask command that runs an `#[ignore]` test.
///
/// # Errors
/// When no command runs it.
pub fn command_for_ignored(program: &TestBinary, test: &str) -> Result<&'static str, String> {
    let title = title(&program.dir, &program.name);
    let row = RUN_BY_COMMANDS.iter().find(|(owner, start, _)| *owner == title && test.starts_with(start));
    let advice = "add the command that runs it to RUN_BY_COMMANDS in xtask/src/suite/jobs.rs";
    row.map(|row| row.2).ok_or_else(|| format!("the test {title} {test} is ignored: {advice}"))
}

/// The crate's directory, and the test binary's name unless it is the usual one.
fn title(dir: &str, binary: &str) -> String {
    if binary == INTEGRATION { dir.to_owned() } else { format!("{dir} {binary}") }
}

/// The steps that run a test of this test binary in the crate at `dir`. The first uses the default datastore.
pub fn steps_of(dir: &str, binary: &str, kind: TargetKind, test: &str) -> Vec<Step> {
    match main_step(dir, binary, kind, test) {
        step @ (Step::Clusters | Step::Heavy) if begins_with_one_of(test, ALSO_ON_ETCD) => {
            vec![step, Step::ClustersOnEtcd]
        }
        step => vec![step],
    }
}

fn main_step(dir: &str, binary: &str, kind: TargetKind, test: &str) -> Step {
    let title = title(dir, binary);
    match dir.split('/').next() {
        _ if kind != TargetKind::Test => Step::Unit,
        _ if HEAVY.iter().any(|(owner, start)| *owner == title && test.starts_with(start)) => Step::Heavy,
        _ if LONG.iter().any(|(owner, start)| *owner == title && test.starts_with(start)) => Step::Long,
        // These tests only read the sources.
        Some("xtask") => Step::Unit,
        Some("tests") if test.starts_with("structure::") => Step::Unit,
        Some("tests") if binary != chaos::PROGRAM => Step::Clusters,
        Some("tests") if begins_with_one_of(test, CHAOS_OF_EVERY_RUN) => Step::Chaos,
        Some("tests") => Step::MoreChaos,
        Some("nodeagent") => Step::Node,
        _ => Step::Crates,
    }
}

fn begins_with_one_of(test: &str, beginnings: &[&str]) -> bool {
    beginnings.iter().any(|start| test.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::super::sources;
    use super::*;
    use crate::workspace;
    use std::path::PathBuf;

    fn program(dir: &str, name: &str) -> TestBinary {
        let kind = if name == workspace::LIBRARY { TargetKind::Library } else { TargetKind::Test };
        TestBinary { dir: dir.to_owned(), kind, name: name.to_owned(), executable: "/program".into() }
    }

    fn assert_found(dir: &str, name: &str, beginnings: &[&str]) {
        let mut targets = workspace::crates().expect("crates").into_iter().flat_map(|member| member.targets);
        let target = targets.find(|target| target.dir == dir && target.name == name).expect("the program");
        let tests = sources::tests_of(&target);
        for start in beginnings {
            assert!(tests.iter().any(|test| test.starts_with(start)), "no test's name begins with {start}");
        }
    }

    #[test]
    fn invariant_tests_are_never_retried() {
        let page = include_str!("../../../ARCHITECTURE.md");
        let (_, table) = page.split_once("## Invariants").expect("the section");
        for (package, name) in MAY_REPEAT {
            let files = [format!("tests/{name}.rs"), format!("{name}.rs")];
            assert!(files.iter().any(|file| run::root().join(package).join(file).is_file()), "{package} has no {name}");
            assert!(!table.contains(&format!("{name}.rs`")), "{name} checks an invariant");
        }
        let work = |test| of_test(&program("tests", INTEGRATION), test, &Costs::default())[0].work;
        assert_eq!(["top::a", "recovery::top"].map(work), [true, false].map(|may_repeat| Work::Test { may_repeat }));
    }

    /// The files with a test of the default run.
    fn files_of_default_run() -> Vec<PathBuf> {
        let mut files = Vec::new();
        for target in workspace::crates().expect("crates").into_iter().flat_map(|member| member.targets) {
            for (file, tests) in sources::tests_by_file(&target) {
                if tests.iter().any(|test| main_step(&target.dir, &target.name, target.kind, test).runs_by_default()) {
                    files.push(file);
                }
            }
        }
        files
    }

    #[test]
    fn the_default_run_has_a_listed_test_of_each_invariant() {
        let page = include_str!("../../../ARCHITECTURE.md");
        let (_, section) = page.split_once("## Invariants").expect("the section");
        let (table, _) = section.split_once("## Glossary").expect("the next section");
        let root = run::root().canonicalize().expect("the root");
        let files = files_of_default_run();
        let runs_by_default = |path: &str| files.iter().any(|file| file.starts_with(root.join(path)));

        // A row without paths refers to another row or page.
        let test_cells = table.lines().filter_map(|row| row.strip_suffix("` |")?.rsplit(" | ").next());
        let test_cells: Vec<&str> = test_cells.collect();
        assert!(test_cells.len() > 30, "{test_cells:?}");

        let is_covered = |cell: &str| cell.split('`').skip(1).step_by(2).any(runs_by_default);
        let uncovered: Vec<&str> = test_cells.into_iter().filter(|cell| !is_covered(cell)).collect();
        assert_eq!(uncovered, [""; 0]);
        assert!(!runs_by_default("tests/tests/dashboard"));
    }

    #[test]
    fn the_tests_for_etcd_exist() {
        assert_found("tests", INTEGRATION, ALSO_ON_ETCD);
    }

    #[test]
    fn the_chaos_tests_of_every_run_exist() {
        assert_found("tests", chaos::PROGRAM, CHAOS_OF_EVERY_RUN);
    }

    #[test]
    fn the_heavy_and_the_long_tests_exist() {
        for (owner, start) in HEAVY.iter().chain(LONG) {
            let (dir, name) = owner.split_once(' ').unwrap_or((owner, INTEGRATION));
            assert_found(dir, name, &[start]);
        }
    }

    #[test]
    fn an_ignored_test_needs_a_command_that_is_a_job() {
        for (_, _, command) in RUN_BY_COMMANDS.iter().filter(|row| row.2 != "install-test") {
            assert!(OF_XTASK.iter().any(|(_, line)| line == command), "{command}");
        }
        assert_eq!(command_for_ignored(&program("tests", INTEGRATION), "nfs::a"), Ok("vm-test --nfs"));
        assert!(command_for_ignored(&program("tests", INTEGRATION), "recovery::a").is_err());
    }

    #[test]
    fn a_test_binary_runs_in_the_step_of_its_package() {
        for (dir, name, test, steps) in [
            ("tests", INTEGRATION, "structure::a", &[Step::Unit][..]),
            ("tests", INTEGRATION, "bad_input::a", &[Step::Clusters, Step::ClustersOnEtcd]),
            ("tests", "chaos", "faults::f01_a", &[Step::Chaos]),
            ("tests", "chaos", "faults::f17_a", &[Step::MoreChaos]),
            ("tests", INTEGRATION, "sidecars::fleet::a", &[Step::Heavy]),
            ("tests", INTEGRATION, "schedulers::ten_schedulers", &[Step::Heavy, Step::ClustersOnEtcd]),
            ("tests/operator", "operator", "a", &[Step::Clusters]),
            ("nodeagent/podshim", INTEGRATION, "lifecycle::a", &[Step::Node]),
            ("minictl", INTEGRATION, "kubectl::a", &[Step::Crates]),
        ] {
            let jobs = of_test(&program(dir, name), test, &Costs::default());
            assert_eq!(jobs.iter().map(|job| job.step).collect::<Vec<_>>(), steps, "{dir} {test}");
            assert_eq!(steps_of(dir, workspace::LIBRARY, TargetKind::Library, test), [Step::Unit]);
        }
    }
}
