//! `cargo xtask vm-test`: runs the node's tests as root in a virtual machine that has only cgroup v2.
//!
//! The machine runs Debian's cloud kernel in qemu. qemu emulates the processor, so `/dev/kvm` is not needed. The disk
//! image holds the test binaries that cargo built, at the same paths as on this machine. The tests report on the serial
//! console. The machine's only network is its loopback.

pub mod arm;
mod debian;
mod disk;
mod machine;
mod nfs;

use crate::{
    chaos, images,
    platform::Platform,
    programs::{self, Built, TestBinary},
    run, setup,
    workspace::{self, INTEGRATION, LIBRARY},
};
use machine::Time;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Time limit of a run of all suites. If the machine's power is cut, the limit applies to each boot.
const FULL_TIME_LIMIT: Duration = Duration::from_secs(60 * 60);
/// Time limit of the selection that `cargo xtask test` runs. A slow CI machine still finishes within it.
const QUICK_TIME_LIMIT: Duration = Duration::from_secs(15 * 60);

/// The memory of a machine. It can be small: tests fill only 64 MB at a time, and the test binaries are on the disk.
const MEMORY_MB: u32 = 2048;

/// The binaries that a node needs.
const BINARIES: [&str; 3] = ["minipod-podshim", "minipod-pause", "minipod-nodeagent"];

/// The additional binaries that a whole cluster needs.
const CLUSTER_BINARIES: [&str; 3] = ["minipod-apiserver", "minipod-scheduler", "minictl"];

const PODSHIM: &str = "nodeagent/podshim";
const NODEAGENT: &str = "nodeagent";

/// A package's test binary, and which of its tests run.
#[derive(Clone, Copy)]
struct Suite {
    /// The package's directory.
    dir: &'static str,
    /// The name of a test binary, or of a module of the integration tests.
    program: &'static str,
    /// Arguments for the test binary: filters, and tests to skip.
    arguments: &'static [&'static str],
}

const fn suite(dir: &'static str, program: &'static str, arguments: &'static [&'static str]) -> Suite {
    Suite { dir, program, arguments }
}

/// The suites of a full run: tests that depend on cgroups, mounts or namespaces. Tests that need cargo, runc or a
/// registry are not among them, because the virtual machine has none of these.
const ALL: &[Suite] = &[
    suite(PODSHIM, LIBRARY, &["cgroup::"]),
    suite(PODSHIM, "containers", &[]),
    suite(PODSHIM, "containers_of_spares", &["--skip", "exchanged_for_a_link"]),
    suite(PODSHIM, "spare", &[]),
    suite(PODSHIM, "lifecycle", &[]),
    suite(PODSHIM, "exec", &[]),
    suite(PODSHIM, "attach", &[]),
    suite(PODSHIM, "users", &[]),
    suite(NODEAGENT, "lifecycle", &[]),
    suite(NODEAGENT, "spare", &[]),
    suite(NODEAGENT, "change", &[]),
    suite(NODEAGENT, "bounds", &[]),
    suite(NODEAGENT, "in_container", &[]),
    suite(NODEAGENT, "check", &[]),
    suite(NODEAGENT, "files", &[]),
    suite(NODEAGENT, "status_details", &[]),
    suite(NODEAGENT, "conformance", &[]),
    suite(NODEAGENT, "probes", &[]),
    suite(NODEAGENT, "streams", &[]),
    suite(NODEAGENT, "copy_debug", &[]),
    suite(NODEAGENT, "volumes", &[]),
    suite(NODEAGENT, "apparmor", &[]),
    suite(NODEAGENT, "resize", &[]),
    suite(NODEAGENT, "pressure", &[]),
    suite(NODEAGENT, "users", &[]),
];

/// The suites of `--features`: small tests of freezing, backups, devices, injected sidecars, metrics and a machine's
/// shutdown.
const FEATURES: &[Suite] = &[
    suite(PODSHIM, "devices", &[]),
    suite(NODEAGENT, LIBRARY, &["freezer::"]),
    suite(NODEAGENT, "devices", &["--skip", "may_fail_hang_or_end"]),
    suite(NODEAGENT, "injected_sidecars", &["--skip", "an_agent_that_dies"]),
    suite("tests", "volume_data::frozen", &[]),
    suite("tests", "node_pages", &[]),
    suite("tests", "shutdown", &["pods_end_in_order"]),
];

/// The suites of `--selection`. They show early whether cgroup version 2 works: limits, running out of memory, kills,
/// cleaning up, and nodes in containers.
const SELECTION: &[Suite] = &[
    suite(PODSHIM, LIBRARY, &["cgroup::"]),
    // The skipped test swaps symlinks in and out for half a minute, and does not depend on the cgroup version.
    suite(PODSHIM, "containers", &["--skip", "exchanged_for_a_link"]),
    suite(PODSHIM, "lifecycle", &[]),
    suite(PODSHIM, "spare", &[]),
    suite(PODSHIM, "users", &[]),
    suite(NODEAGENT, "in_container", &[]),
];

/// The chaos test that sets the clock.
const CLOCK: Suite = suite("tests", chaos::PROGRAM, &["--ignored", "--show-output", "f20_clock_jumps"]);

/// The NFS test. Not every kernel supports NFS.
const NFS: Suite = suite("tests", "nfs", &["--ignored", "--nocapture"]);

/// The test of a node that loses its power several times.
const POWER: &[Suite] = &[suite(NODEAGENT, "power_cut", &["--ignored", "--nocapture"])];

/// The tests of encryption, on a kernel that has WireGuard. The ignored ones fail unless the kernel's device is used.
/// The skipped ones are simulations without a device.
const WIREGUARD: Suite =
    suite("nodeagent/network", LIBRARY, &["--include-ignored", "encryption::", "--skip", "encryption::paths::"]);

/// Runs the suites. With filters, only tests whose names contain one of them run. `--quick` runs `--selection` and the
/// chaos test `--clock`. `--power` runs the test of power cuts, and `--nfs` that of NFS. `--features` runs the tests of
/// features that use cgroups, and `--wireguard` those of encryption, which can be filtered too. `--docker` and
/// `--cluster` use [a machine with Debian](debian).
///
/// # Errors
/// When something is missing, a test fails in the machine, or the machine does not finish in time.
pub fn test(filters: &[&str]) -> Result<(), String> {
    match filters {
        ["--quick"] => return test(&["--selection"]).and(test(&["--clock"])),
        ["--selection"] => return suites(SELECTION, &[], Boot { time: Time::Real, ..QUICK }),
        ["--clock"] => return suites(&[CLOCK], &[], QUICK),
        ["--power"] => return suites(POWER, &[], Boot { has_power_cuts: true, time: Time::Real, ..FULL }),
        ["--nfs"] => return suites(&[NFS], &[], FULL),
        ["--features"] => return suites(FEATURES, &[], FULL),
        ["--wireguard"] => return suites(&[WIREGUARD], &[], FULL),
        ["--wireguard", names @ ..] => return suites(&[WIREGUARD], &[&["--include-ignored"], names].concat(), FULL),
        ["--docker", scenarios @ ..] => return debian::docker(scenarios),
        ["--cluster", arguments @ ..] => return debian::cluster(arguments),
        [] => return suites(ALL, &[], FULL),
        _ => {}
    }

    suites(&[ALL, FEATURES].concat(), filters, FULL)
}

/// Installs qemu and fetches the machine's kernel, if they are missing.
///
/// # Errors
/// When no package archive can be reached.
pub fn install() -> Result<(), String> {
    setup::install(setup::MACHINE)?;
    setup::install(setup::NFS_LIBRARIES)?;
    disk::Kernel::fetched(Platform::Native).map(drop)
}

/// Runs the chaos test that sets the clock.
///
/// # Errors
/// As [`test()`].
pub fn clock(chaos_seed: u64) -> Result<(), String> {
    suites(&[CLOCK], &[], Boot { chaos_seed, ..FULL })
}

/// The settings of a machine.
struct Boot {
    time_limit: Duration,
    /// Whether the tests cut the machine's power. The machine then gets a disk that loses unflushed data at each cut.
    has_power_cuts: bool,
    chaos_seed: u64,
    time: Time,
}

const FULL: Boot = Boot { time_limit: FULL_TIME_LIMIT, has_power_cuts: false, chaos_seed: 1, time: Time::Counted };
const QUICK: Boot = Boot { time_limit: QUICK_TIME_LIMIT, ..FULL };

/// Runs suites in a new machine.
fn suites(suites: &[Suite], filters: &[&str], boot: Boot) -> Result<(), String> {
    let Boot { time_limit, has_power_cuts, chaos_seed, time } = boot;
    setup::install(setup::BASE)?;
    setup::install(setup::MACHINE)?;
    let built = build(suites)?;
    images::build_base()?;

    // Binaries without a matching test are left out. If no test matches at all, the run must fail: a success would be
    // misleading.
    let mut chosen = Vec::new();
    for suite in suites {
        let (program, prefix) = find(suite, &built)?;
        let arguments = if filters.is_empty() { suite.arguments } else { filters };
        let mut tests = program.tests(arguments)?;
        tests.retain(|test| test.starts_with(&prefix));
        if !tests.is_empty() {
            // With `--exact`, only the full names choose tests. The flags among the arguments keep their effect.
            let arguments = arguments.iter().copied().chain(["--exact"]).map(str::to_owned).chain(tests);
            chosen.push((suite, program.executable.clone(), arguments.collect::<Vec<_>>()));
        } else if filters.is_empty() {
            return Err(format!("{} {}: {arguments:?} chooses no test", suite.dir, suite.program));
        }
    }

    if chosen.is_empty() {
        return Err(format!("no test of the node's suites has {} in its name", filters.join(" or ")));
    }

    let mut script = format!("status=0\nexport MINIPOD_CHAOS_SEED={chaos_seed}\n");
    for (suite, program, arguments) in &chosen {
        let name = format!("{} {}", suite.dir, suite.program);
        let _ = writeln!(script, "echo '==> in the machine: {name}'");
        let _ = writeln!(script, "mkdir -p {0}; cd {0}", quoted(&run::root().join(suite.dir).to_string_lossy()));
        let arguments: Vec<String> = arguments.iter().map(|argument| quoted(argument)).collect();
        let _ = writeln!(
            script,
            "{} --test-threads=2 {} || status=1",
            quoted(&program.to_string_lossy()),
            arguments.join(" ")
        );
    }

    script.push_str("end $status\n");
    let work = Work::new()?;
    let mut files: Vec<PathBuf> = chosen.iter().map(|(_, program, _)| program.clone()).collect();
    files.sort();
    files.dedup();
    files.extend(BINARIES.iter().map(|name| run::bin_dir().join(name)));
    if chosen.iter().any(|(suite, ..)| suite.dir == CLOCK.dir) {
        files.extend(CLUSTER_BINARIES.iter().map(|name| run::bin_dir().join(name)));
    }
    if chosen.iter().any(|(suite, ..)| suite.program == NFS.program) {
        nfs::add(&disk::tree(&work.0))?;
    }

    let kernel = disk::Kernel::fetched(Platform::Native)?;
    let initramfs = disk::initramfs(&kernel, &work.0)?;
    let image = disk::root(&kernel, &files, &script, has_power_cuts, &work.0)?;
    let overlay = if has_power_cuts { Some(disk::overlay(&image, &work.0)?) } else { None };
    let disk = overlay.as_deref().map_or(machine::Disk::Plain(&image), machine::Disk::Lossy);
    machine::run(&machine::Machine {
        guest: machine::Guest::Amd64,
        kernel: &kernel.image,
        initramfs: &initramfs,
        disk,
        memory_mb: MEMORY_MB,
        time_limit,
        time,
    })
}

/// Builds the test binaries of the suites, and the binaries that they start.
fn build(suites: &[Suite]) -> Result<Built, String> {
    let targets = Vec::from_iter(workspace::crates()?.into_iter().flat_map(|member| member.targets));
    let mut chosen = BTreeMap::new();
    for suite in suites {
        let named = |name: &str| targets.iter().find(|target| target.dir == suite.dir && target.name == name);
        if let Some(target) = named(suite.program).or_else(|| named(INTEGRATION)) {
            chosen.insert(target.clone(), Vec::new());
        }
    }

    programs::build_binaries(&BINARIES)?;
    programs::build(&chosen)
}

/// A suite's test binary, and the name prefix of its tests.
fn find(suite: &Suite, built: &Built) -> Result<(TestBinary, String), String> {
    match built.program(suite.dir, suite.program) {
        Ok(program) => Ok((program, String::new())),
        Err(_) => Ok((built.program(suite.dir, INTEGRATION)?, format!("{}::", suite.program))),
    }
}

fn quoted(argument: &str) -> String {
    format!("'{}'", argument.replace('\'', r"'\''"))
}

/// A directory for the disk images of one run. Dropping it removes the files.
struct Work(PathBuf);

impl Work {
    fn new() -> Result<Self, String> {
        let dir = run::target().join(format!("vm/{}", std::process::id()));
        std::fs::create_dir_all(&dir).map_err(|e| format!("create {}: {e}", dir.display()))?;
        Ok(Self(dir))
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            eprintln!("remove {}: {error}", self.0.display());
        }
    }
}

/// Copies a file to the same path below `root` and creates the missing directories.
fn copy_into(root: &Path, file: &Path) -> Result<PathBuf, String> {
    let place = disk::place_in(root, file);
    disk::make_dir(place.parent().unwrap_or(root))?;
    std::fs::copy(file, &place).map_err(|e| format!("copy {} to {}: {e}", file.display(), place.display()))?;
    Ok(place)
}
