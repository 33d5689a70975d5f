//! `cargo xtask arm-test`: installs the release for arm64 on Debian for arm64, in qemu, and runs pods there.
//!
//! The machine boots once for each script of [`BOOTS`], always from the same clean Debian. A second disk holds the
//! release, the script and the node's tests.

mod debian;

use super::disk::{self, Kernel};
use super::machine::{self, Disk, Guest, Machine, Time};
use super::{FULL_TIME_LIMIT, MEMORY_MB, Work, quoted};
use crate::platform::{Platform, packages};
use crate::{dist, images, programs, run, setup};
use std::path::Path;
use std::process::Command;

const PLATFORM: Platform = Platform::CrossArm64;
/// Size of the second disk. The image file is sparse.
const FILES_DISK: &str = "1G";

/// Each script, with additional kernel arguments.
const BOOTS: [(&str, &str); 2] =
    [(include_str!("board.sh"), "cgroup_disable=memory"), (include_str!("cluster.sh"), "")];

/// Tests the release of `--release DIR`, or else a package with binaries built with the quick profile.
///
/// # Errors
/// When something cannot be fetched or built, or a script fails.
pub fn test(arguments: &[&str]) -> Result<(), String> {
    let release = match arguments {
        [] => None,
        ["--release", dir] => Some(Path::new(dir)),
        _ => return Err(format!("arm-test {}: want no argument, or --release DIR", arguments.join(" "))),
    };

    PLATFORM.prepare()?;
    setup::install(setup::MACHINE)?;
    setup::install(setup::ARM_MACHINE)?;
    let work = Work::new()?;
    let kernel = Kernel::fetched(PLATFORM)?;
    let initramfs = disk::initramfs(&kernel, &work.0)?;
    let boot = |disk: Disk<'_>, second_disk: Option<&Path>, kernel_arguments: &str| {
        machine::run(&Machine {
            guest: Guest::Arm64 { second_disk, kernel_arguments },
            kernel: &kernel.image,
            initramfs: &initramfs,
            disk,
            memory_mb: MEMORY_MB,
            time_limit: FULL_TIME_LIMIT,
            time: Time::Real,
        })
    };
    let debian = debian::disk(&kernel, &work.0, |draft| boot(Disk::Plain(draft), None, ""))?;
    let files = work.0.join("files");
    let settings = gather(release, &files, &work.0)?;

    for (script, kernel_arguments) in BOOTS {
        images::write(&files.join("test.sh"), &[&settings, include_str!("common.sh"), script].concat())?;
        let second_disk = work.0.join("files.img");
        disk::format(&files, &second_disk, FILES_DISK, false)?;
        boot(Disk::Lossy(&disk::overlay(&debian, &work.0)?), Some(&second_disk), kernel_arguments)?;
    }

    println!("{} passed, 0 failed", BOOTS.len());
    Ok(())
}

/// Puts the content of the second disk into `files`. Returns the assignments of the scripts' variables.
fn gather(release: Option<&Path>, files: &Path, work: &Path) -> Result<String, String> {
    images::make_dir(files)?;
    let armhf = work.join("armhf");
    packages::Foreign::open("armhf")?.unpack(&["busybox-static"], &work.join("armhf-packages"), &armhf)?;
    images::copy(&armhf.join("bin/busybox"), &files.join("armhf/busybox"))?;
    run::step("build the node's tests for arm64");

    let tests = programs::build_node_tests(PLATFORM, release.is_none())?;
    run::output(PLATFORM.binutil("strip").arg("-o").arg(files.join("node-tests")).arg(&tests))?;

    // Cargo puts binaries next to the `deps` directory, which holds the tests.
    let built = tests.ancestors().nth(2).unwrap_or(&tests);
    let to = files.join("release");
    match release {
        Some(dir) => {
            run::output(Command::new("cp").args(["--archive", "--dereference"]).arg(dir).arg(&to)).map(drop)?
        }
        None => dist::run(&[
            "--arch",
            PLATFORM.arch(),
            "--programs",
            &built.to_string_lossy(),
            "--to",
            &to.to_string_lossy(),
        ])?,
    }

    let agent = built.join("minipod-nodeagent");
    let now = run::output(Command::new("date").arg("+%s"))?;
    Ok(format!("agent_of_tests={}\nnow={now}", quoted(&agent.to_string_lossy())))
}
