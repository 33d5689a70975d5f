//! `cargo xtask code-order`: finds the functions that run in an idle cluster, and writes the linker script that puts
//! them side by side. docs/design/code-order.md explains why.

mod script;
mod staleness;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::dist::{self, Profile};
use crate::platform::Platform;
use crate::{images, run, setup};
use staleness::CodeSize;

const SCRIPT: &str = "multicall/code-order.ld";
/// This environment variable makes `multicall/build.rs` request a linker map.
const MAP_VARIABLE: &str = "MINIPOD_LINKER_MAP";
const MAP: &str = "minipod.map";
/// The daemons that run in callgrind. A node agent does not become ready in it.
const PROFILED: [&str; 2] = ["apiserver", "scheduler"];
const CLUSTER: &str = "code-order";
/// Long enough for the tasks that run once a minute.
const IDLE_PERIOD: Duration = Duration::from_secs(65);

/// Builds a release, or uses the binaries and linker map in the `--programs` directory.
///
/// # Errors
/// When the build fails, or the cluster does not work.
pub fn run(arguments: &[&str]) -> Result<(), String> {
    let built = match arguments {
        [] => build()?,
        ["--programs", dir] => fs::canonicalize(dir).map_err(|e| format!("--programs {dir}: {e}"))?,
        _ => return Err(format!("code-order takes only --programs DIR, not {}", arguments.join(" "))),
    };
    let map = run::read(&built.join(MAP))?;
    setup::install(setup::CODE_ORDER)?;

    let work = run::target().join(CLUSTER);
    let _ = fs::remove_dir_all(&work);
    prepare(&built, &work)?;
    run::step("run a small cluster in callgrind");
    let used = use_cluster(&work);

    // callgrind writes a profile when the process exits.
    used.and(run::command(minictl(&work).args(["down", CLUSTER])))?;
    let profiles: Result<Vec<String>, String> = PROFILED.iter().map(|part| run::read(&work.join(part))).collect();
    let profiles = profiles?;
    let have_run = BTreeSet::from_iter(profiles.iter().flat_map(|profile| script::functions_of(profile)));
    images::write(&run::root().join(SCRIPT), &script::make(&map, &have_run)?)?;
    run::step(&format!("{} functions have run; the next release is linked with the new {SCRIPT}", have_run.len()));
    Ok(())
}

/// Prints a warning if the script no longer fits the `minipod` binary in `built`.
///
/// # Errors
/// When the binary or the script cannot be read.
pub fn warn_if_stale(platform: Platform, built: &Path) -> Result<(), String> {
    let symbols = run::output(platform.binutil("nm").arg("--no-sort").arg(built.join("minipod")))?;
    // Only some platforms link with the script.
    let Some(size) = CodeSize::of_symbols(&symbols) else { return Ok(()) };
    let profiled = CodeSize::of_script(&run::read(&run::root().join(SCRIPT))?);
    let profiled = profiled.ok_or_else(|| format!("{SCRIPT} records no size: run `cargo xtask code-order`"))?;

    if let Some(drift) = size.drift_from(profiled) {
        eprintln!("warning: {SCRIPT} is stale: {drift}. Idle daemons use more memory than they need to.");
        eprintln!("         Run `cargo xtask code-order`, and commit the result.");
    }
    Ok(())
}

fn build() -> Result<PathBuf, String> {
    setup::install(setup::BASE).and_then(|()| images::build_base())?;
    let built = Platform::Native.programs_dir(Profile::Release);
    run::command(dist::build_command(Platform::Native, Profile::Release, &[]).env(MAP_VARIABLE, built.join(MAP)))?;
    Ok(built)
}

/// Creates a binary directory for `minictl up` (the local cluster launcher), with wrapper scripts for the profiled
/// daemons.
fn prepare(built: &Path, work: &Path) -> Result<(), String> {
    images::make_dir(work)?;
    let link = |program: &str, name: &str| images::link(&built.join(program).to_string_lossy(), &work.join(name));
    dist::PROGRAMS.iter().try_for_each(|program| link(program, program))?;
    ["minictl", "minipod-nodeagent"].iter().try_for_each(|name| link("minipod", name))?;
    for part in PROFILED {
        let file = work.join(format!("minipod-{part}"));
        let options = "--quiet --tool=callgrind --demangle=no --compress-strings=no";
        let start = format!(r#"exec valgrind {options} --callgrind-out-file="$dir/{part}" "$dir/minipod" {part} "$@""#);
        images::write(&file, &format!("#!/bin/sh\ndir=$(dirname \"$0\")\n{start}\n"))?;
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(&file, executable).map_err(|e| format!("make {} executable: {e}", file.display()))?;
    }

    Ok(())
}

/// Starts one node with the `shop` example and an alert receiver, and lets them idle.
fn use_cluster(work: &Path) -> Result<(), String> {
    let mut up = minictl(work);
    up.args(["up", "--isolated", "--node=a", "--name", CLUSTER, "--bin-dir"]).arg(work);
    let output = run::output(up.arg("--images").arg(images::dir()))?;
    let server = output.lines().find_map(|line| line.strip_prefix("export MINIPOD_SERVER="));
    let server = server.ok_or_else(|| format!("`minictl up` has named no server: {output}"))?;

    // No alert is ever sent, because the cluster is healthy.
    let add_target = format!("alarms add quiet {server} --format=alertmanager --no-test");
    for words in [&add_target, "apply -f deploy/examples/shop.yaml", "rollout status deployment/shop", "problems"] {
        run::command(minictl(work).env("MINIPOD_SERVER", server).args(words.split(' ')))?;
    }

    std::thread::sleep(IDLE_PERIOD);
    Ok(())
}

fn minictl(work: &Path) -> Command {
    let mut minictl = Command::new(work.join("minictl"));
    minictl.current_dir(run::root());
    minictl
}
