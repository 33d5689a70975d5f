//! `cargo xtask vm-test --docker` and `--cluster`: a virtual machine like a user's, with Debian 12, systemd, Docker and
//! only cgroup v2. Its disk has xtask, the binaries and the tests' files at the same paths as on this machine.

use super::disk::{self, Kernel};
use super::machine::{self, Disk, Guest, Machine, Time};
use super::{Work, quoted};
use crate::platform::Platform;
use crate::workspace::INTEGRATION;
use crate::{debian_root, images, programs, run, setup};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Size of the disk. The image file is sparse.
const DISK_SIZE: &str = "16G";
/// The cluster of `deploy/compose.yaml` has eleven daemons.
const MEMORY_MB: u32 = 4096;
/// Less than the limit of a job of `cargo xtask test`, so that the state of a stuck machine is printed.
const TIME_LIMIT: Duration = Duration::from_secs(110 * 60);

/// What `--docker` runs: each name is a function of `docker.sh`.
const SCENARIOS: [&str; 4] = ["node", "job", "demo", "compose"];

/// The files of [`images::build_base`]. The demo would load any other image too, which takes minutes in emulation.
const BASE_IMAGES: [&str; 4] = ["busybox.oci.tar", "toolbox.oci.tar", "nginx.oci.tar", "nginx.recipe"];

/// The directories of the source tree that xtask and the tests read.
const SOURCES: [&str; 3] = ["deploy", "docs", "tests"];

const INIT: &str = "#!/bin/sh\nexec /lib/systemd/systemd --unit=vm-test.service --show-status=no\n";

/// The unit that systemd starts in place of its default target, which would start the daemons of all packages.
const UNIT: &str = "\
[Unit]
Wants=dbus.service docker.service
After=dbus.service docker.service

[Service]
ExecStart=/bin/sh -c 'sh /root/test.sh; echo \"minipod-vm: exit $$?\"; sleep 60'
StandardOutput=tty
StandardError=tty
TasksMax=infinity
";

/// Runs the named [`SCENARIOS`], or all of them.
///
/// # Errors
/// When a name is unknown, something cannot be fetched or built, or a scenario fails.
pub fn docker(names: &[&str]) -> Result<(), String> {
    if let Some(name) = names.iter().find(|name| !SCENARIOS.contains(name)) {
        return Err(format!("vm-test --docker {name}: want any of {}", SCENARIOS.join(", ")));
    }

    install()?;
    let binaries = [programs::OF_CLUSTER, &["minipod-store"]].concat();
    programs::build_binaries(&binaries)?;
    images::build_base()?;

    let mut script = format!("cat >/root/node.sh <<'END_OF_FILE'\n{}END_OF_FILE\n", include_str!("node.sh"));
    script.push_str(include_str!("docker.sh"));
    for name in if names.is_empty() { &SCENARIOS } else { names } {
        let _ = writeln!(script, "check {name} {name}");
    }

    let mut files: Vec<PathBuf> = binaries.iter().chain(&["xtask"]).map(|name| run::bin_dir().join(name)).collect();
    files.extend(BASE_IMAGES.map(|name| images::dir().join(name)));
    boot(&files, &script)
}

/// Runs the tests in `tests/tests` whose names contain one of the filters, each in its own process. A leading
/// `--test BINARY` selects another test binary than that of the integration tests.
///
/// # Errors
/// When no test matches, something cannot be fetched or built, or a test fails.
pub fn cluster(arguments: &[&str]) -> Result<(), String> {
    let (binary, filters) = match arguments {
        ["--test", binary, filters @ ..] => (*binary, filters),
        filters => (INTEGRATION, filters),
    };
    if filters.is_empty() {
        return Err("vm-test --cluster: want parts of test names, such as top::".to_owned());
    }

    install()?;
    let program = programs::build_one(binary)?;
    images::build_all()?;
    let (tests, _) = program.active_and_ignored(filters)?;
    if tests.is_empty() {
        return Err(format!("no test of the binary {binary} has {} in its name", filters.join(" or ")));
    }

    let mut script = "cd tests\n".to_owned();
    for test in &tests {
        let _ = writeln!(script, "check {test} {} --exact {test}", quoted(&program.executable.to_string_lossy()));
    }

    let mut files = run::entries(&run::bin_dir())?;
    files.retain(|file| file.is_file() && file.extension().is_none() && file_name(file).starts_with("mini"));
    files.extend(run::entries(&images::dir())?.into_iter().filter(|entry| entry.is_file()));
    files.extend([program.executable, run::target().join("kubectl")]);
    boot(&files, &script)
}

fn install() -> Result<(), String> {
    setup::install(setup::BASE)?;
    setup::install(setup::MACHINE)
}

/// Boots a machine that has `files` and runs `script`, which can use what `start.sh` defines.
fn boot(files: &[PathBuf], script: &str) -> Result<(), String> {
    let work = Work::new()?;
    let kernel = Kernel::fetched(Platform::Native)?;
    let root = disk::tree(&work.0);
    link_tree(&debian_with_packages()?, &root)?;

    run::step("make the machine's disk");
    disk::modules(&kernel, &root)?;
    add_files(files, &root)?;
    disk::write(&root.join("sbin/vm-init"), INIT)?;
    images::write(&root.join("etc/systemd/system/vm-test.service"), UNIT)?;
    let whole_script = [&variables(), include_str!("start.sh"), script, "finish\n"].concat();
    images::write(&root.join("root/test.sh"), &whole_script)?;

    let image = work.0.join("disk");
    disk::format(&root, &image, DISK_SIZE, false)?;
    machine::run(&Machine {
        guest: Guest::Amd64,
        kernel: &kernel.image,
        initramfs: &disk::initramfs(&kernel, &work.0)?,
        disk: Disk::Plain(&image),
        memory_mb: MEMORY_MB,
        time_limit: TIME_LIMIT,
        time: Time::CountedFast,
    })
}

/// The root directory of a Debian in which xtask finds nothing to install.
fn debian_with_packages() -> Result<PathBuf, String> {
    let lists = [setup::BASE, setup::QUEUE, setup::COSTS, setup::DOCKER, setup::COMPOSE];
    let of_tests = lists.into_iter().flatten().map(|need| need.package);
    let packages: Vec<&str> = of_tests.chain(["apparmor", "dbus", "kmod"]).collect();

    debian_root::build_with("docker", &packages)?;
    Ok(images::dir().join("debian-docker"))
}

/// Adds `files` and [`SOURCES`] to the tree `root`.
fn add_files(files: &[PathBuf], root: &Path) -> Result<(), String> {
    for file in files {
        link_tree(file, &disk::place_in(root, file))?;
    }

    // This directory is cargo's `CARGO_TARGET_TMPDIR`.
    disk::make_dir(&disk::place_in(root, &run::bin_dir().with_file_name("tmp")))?;
    SOURCES.iter().try_for_each(|dir| disk::copy_tree(root, &run::root().join(dir)))
}

/// The start of the script: where the files are, and that xtask must build nothing.
fn variables() -> String {
    let [source, target, binaries] =
        [run::root(), run::target(), run::bin_dir()].map(|dir| quoted(&dir.to_string_lossy()));
    let built = programs::BUILT_VARIABLE;
    format!("cd {source}\nexport CARGO_TARGET_DIR={target} BINARIES={binaries} {built}=/dev/null\n")
}

/// Copies a file or directory below `target/` as hard links. Nothing may write to the copied files.
fn link_tree(from: &Path, to: &Path) -> Result<(), String> {
    disk::make_dir(to.parent().unwrap_or(to))?;
    run::output(Command::new("cp").args(["--archive", "--link"]).arg(from).arg(to)).map(drop)
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    /// The guide's example differs only in its image and in where its values come from.
    #[test]
    fn the_node_is_started_with_the_options_of_the_guide() {
        let options = "--privileged --init --tmpfs /run --volume minipod:/var/lib/minipod";

        assert!(include_str!("../../../../docs/guides/small-machines.md").contains(options));
        assert!(include_str!("node.sh").contains(options));
    }
}
