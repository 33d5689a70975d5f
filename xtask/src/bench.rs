//! `cargo xtask bench NAME`: runs a binary that prints `key value` lines, and turns them into a table and a JSON file.

use crate::dist::Profile;
use crate::docker::Daemon;
use crate::platform::Platform;
use crate::{compose, dist, images, kubernetes_tools, programs, run, setup};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A benchmark of `cargo xtask bench`.
struct Bench {
    name: &'static str,
    binary: &'static str,
    arguments: &'static [&'static str],
    /// The Debian packages of the tools that the benchmark compares minipod with.
    needs: &'static [setup::RequiredPackage],
}

const QUICK_BUILD: &str = "--quick-build";
const DEBUG_BUILD: &str = "--debug-build";
/// The benchmark that counts work instead of timing it, and so needs no optimised build.
const COSTS: &str = "costs";

/// Which build of the binaries a benchmark runs.
#[derive(Clone, Copy)]
enum Build {
    Optimised(Profile),
    /// The debug build that the tests use. It shows whether a benchmark works, and how a cost scales.
    Debug,
}

impl Build {
    fn chosen_by(name: &str, arguments: &[&str]) -> Build {
        if arguments.contains(&DEBUG_BUILD) {
            Build::Debug
        } else if arguments.contains(&QUICK_BUILD) {
            Build::Optimised(Profile::Quick)
        } else if name == COSTS {
            Build::Debug
        } else {
            Build::Optimised(Profile::Release)
        }
    }

    /// The key that marks results as not coming from a release build.
    fn marker(self) -> Option<&'static str> {
        match self {
            Build::Optimised(Profile::Release) => None,
            Build::Optimised(Profile::Quick) => Some("quick_build"),
            Build::Debug => Some("debug_build"),
        }
    }

    /// Builds the benchmark and minipod. Returns the benchmark's binary, and the directory of minipod's binaries.
    fn make(self, bench: &Bench) -> Result<(PathBuf, PathBuf), String> {
        let binary = bench.binary;
        let binaries: &[&str] = if bench.name == COSTS { &[binary, "minipod-counted"] } else { &[binary] };

        let Build::Optimised(profile) = self else {
            programs::build_binaries(&[programs::OF_CLUSTER, binaries].concat())?;
            images::build_base()?;
            return Ok((run::bin_dir().join(binary), run::bin_dir()));
        };

        dist::build(Platform::Native, profile, binaries)?;
        images::build_base()?;

        // Measure the binaries as they are shipped: stripped, with all daemons in one file.
        let installed = dist::install_programs(profile, &run::target().join("bench/installed"))?;
        Ok((Platform::Native.programs_dir(profile).join(binary), installed))
    }
}

const BENCHES: &[Bench] = &[
    Bench { name: "podstart", binary: "minipod-bench", arguments: &["podstart"], needs: setup::PODMAN },
    Bench { name: COSTS, binary: "minipod-bench", arguments: &[COSTS], needs: setup::COSTS },
    Bench { name: "footprint", binary: "minipod-bench", arguments: &["footprint"], needs: setup::PODMAN },
    Bench { name: "density", binary: "minipod-bench", arguments: &["density"], needs: &[] },
    Bench { name: "sidecar-release", binary: "minipod-bench", arguments: &["sidecar-release"], needs: &[] },
    Bench { name: "image-update", binary: "minipod-bench", arguments: &["image-update"], needs: &[] },
    Bench { name: "app-pause", binary: "minipod-bench", arguments: &["app-pause"], needs: &[] },
    Bench { name: "boot-alone", binary: "minipod-bench", arguments: &["boot-alone"], needs: &[] },
    Bench { name: "overload", binary: "minipod-bench", arguments: &["overload"], needs: &[] },
    Bench { name: "sleep", binary: "minipod-bench", arguments: &["sleep"], needs: &[] },
    Bench { name: "network", binary: "minipod-bench", arguments: &["network"], needs: &[] },
    Bench { name: "published-ports", binary: "minipod-bench", arguments: &["published-ports"], needs: &[] },
    Bench { name: "access", binary: "minipod-bench", arguments: &["access"], needs: &[] },
    Bench { name: "login", binary: "minipod-bench", arguments: &["login"], needs: &[] },
    Bench { name: "up", binary: "minipod-bench", arguments: &["up"], needs: &[] },
    Bench { name: "compose", binary: "minipod-bench", arguments: &["compose"], needs: &[] },
    Bench { name: "failover", binary: "minipod-bench", arguments: &["failover"], needs: &[] },
    Bench { name: "volumes", binary: "minipod-bench", arguments: &["volumes"], needs: setup::VOLUME_PEERS },
    Bench { name: "endurance", binary: "minipod-bench", arguments: &["endurance"], needs: setup::CHAOS },
    Bench { name: "gateway", binary: "minipod-bench", arguments: &["gateway"], needs: setup::GATEWAY_PEERS },
    Bench { name: "scheduler", binary: "minipod-scheduler-bench", arguments: &[], needs: &[] },
    Bench { name: "apiserver", binary: "minipod-bench", arguments: &["apiserver"], needs: &[] },
    Bench { name: "one-change", binary: "minipod-bench", arguments: &["one-change"], needs: &[] },
    Bench { name: "problems", binary: "minipod-bench", arguments: &["problems"], needs: &[] },
    // These four compare with a real Kubernetes control plane, which `kubernetes_tools` installs.
    Bench { name: "workloads", binary: "minipod-bench", arguments: &["workloads"], needs: &[] },
    Bench { name: "kubernetes-api", binary: "minipod-bench", arguments: &["kubernetes-api"], needs: &[] },
    Bench { name: "whole-cluster", binary: "minipod-bench", arguments: &["whole-cluster"], needs: &[] },
    Bench { name: "updates", binary: "minipod-bench", arguments: &["updates"], needs: &[] },
    Bench { name: "schedule-e2e", binary: "minipod-bench", arguments: &["schedule-e2e"], needs: &[] },
    // This benchmark compares the datastore with Debian's etcd, on the file system of the working directory.
    Bench { name: "store", binary: "minipod-store-bench", arguments: &[], needs: &[] },
    // This benchmark kills a datastore with a gigabyte of keys and starts it again.
    Bench { name: "store-start", binary: "minipod-store-bench", arguments: &["--workloads", "start"], needs: &[] },
];

/// The benchmarks' names, for the error message about an unknown one.
pub fn names() -> String {
    BENCHES.iter().map(|bench| bench.name).collect::<Vec<_>>().join(", ")
}

/// Builds and runs one benchmark, prints a table and writes `target/bench/NAME.json`. The benchmark gets the
/// arguments after its name, except `--quick-build` and `--debug-build`, which choose another build.
///
/// # Errors
/// When something cannot be installed or built, or the benchmark fails.
pub fn run(arguments: &[&str]) -> Result<(), String> {
    let mut rest = arguments.iter().copied().filter(|argument| ![QUICK_BUILD, DEBUG_BUILD].contains(argument));
    let name = rest.next().unwrap_or_default();
    let build = Build::chosen_by(name, arguments);
    let known = || format!("no benchmark {name:?}: there are {}", names());
    let bench = BENCHES.iter().find(|bench| bench.name == name).ok_or_else(known)?;
    setup::install(setup::BASE)?;
    setup::install(bench.needs)?;
    if name == "volumes" {
        setup::install(setup::CHAOS)?;
    }

    let mut command = prepare(bench, build)?;
    command.args(bench.arguments).args(rest).stderr(Stdio::inherit());
    let needs_docker = matches!(name, "compose" | "updates");
    let docker = needs_docker.then(|| compose::install().and_then(|()| Daemon::ensure())).transpose()?;
    run::step(&format!("measure {name}"));
    let done = command.stdin(Stdio::null()).output();
    drop(docker);

    let done = done.map_err(|e| format!("start {}: {e}", run::shown(&command)))?;
    let mut measurements = measurements(&String::from_utf8_lossy(&done.stdout))?;

    // If a benchmark fails partway, its earlier results are still valid.
    if !measurements.is_empty() {
        measurements.extend(build.marker().map(|key| (key.to_owned(), "1".to_owned())));
        report(name, &measurements)?;
    }
    if done.status.success() { Ok(()) } else { Err(format!("{} failed: {}", run::shown(&command), done.status)) }
}

/// Builds the minipod and benchmark binaries, and returns the benchmark's command.
fn prepare(bench: &Bench, build: Build) -> Result<Command, String> {
    let (program, bin_dir) = build.make(bench)?;
    let mut command = if bench.name == "apiserver" { in_own_network(&program) } else { Command::new(program) };
    command.env("MINIPOD_BIN_DIR", bin_dir).env("MINIPOD_IMAGES", images::dir());
    if matches!(bench.name, "kubernetes-api" | "workloads" | "whole-cluster" | "updates") {
        command.env("MINIPOD_JUDGES", kubernetes_tools::install()?);
    }
    if matches!(bench.name, "app-pause" | "boot-alone" | "updates") {
        images::filebox::build()?;
    }
    if matches!(bench.name, "whole-cluster" | "updates") {
        images::build_pause()?;
        command.env("MINIPOD_PEER_RUNTIME", unpack_peer_runtime()?);
    }

    Ok(command)
}

/// Unpacks Debian's containerd and CNI plugins into `target/peer-runtime`, and returns that directory. They are not
/// installed, because apt would start containerd, or replace the one that the machine's Docker uses.
fn unpack_peer_runtime() -> Result<PathBuf, String> {
    let root = run::target().join("peer-runtime");
    if !["usr/bin/containerd", "usr/lib/cni/bridge"].iter().all(|program| root.join(program).exists()) {
        setup::unpack(&["containerd", "containernetworking-plugins"], &root.join("packages"), &root)?;
    }
    Ok(root)
}

/// Prints the table, and writes the JSON file.
fn report(name: &str, measurements: &[(String, String)]) -> Result<(), String> {
    let widest = measurements.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
    for (key, value) in measurements {
        println!("{key:widest$}  {value:>14}");
    }

    let lines: Vec<String> = measurements.iter().map(|(key, value)| format!("  \"{key}\": {value}")).collect();
    let file = run::target().join("bench").join(format!("{name}.json"));
    images::make_dir(&run::target().join("bench"))?;
    fs::write(&file, format!("{{\n{}\n}}\n", lines.join(",\n")))
        .map_err(|e| format!("write {}: {e}", file.display()))?;
    eprintln!("written to {}", file.display());
    Ok(())
}

/// A command that runs a binary in a new network namespace. Otherwise each packet on the loopback interface would pass
/// the machine's firewall twice, and the result would depend on its rules.
fn in_own_network(program: &Path) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--net", "--map-root-user", "sh", "-c", r#"ip link set lo up && exec "$0" "$@""#]).arg(program);
    command
}

/// Reads the lines `key value`. Any other line is an error, so that no result is lost silently.
fn measurements(output: &str) -> Result<Vec<(String, String)>, String> {
    let measurement = |line: &str| {
        let pair = line.split_once(' ').filter(|(_, value)| value.parse::<f64>().is_ok_and(f64::is_finite));
        let (key, value) = pair.ok_or_else(|| format!("the benchmark printed {line:?}, want KEY NUMBER"))?;
        Ok((key.to_owned(), value.to_owned()))
    };
    output.lines().filter(|line| !line.is_empty()).map(measurement).collect()
}
