//! Builds the disk image of a clean Debian for arm64, with systemd and the dependencies of minipod's package.

use super::{Kernel, PLATFORM, disk};
use crate::{debian_root, images, run, setup};
use std::path::{Path, PathBuf};

/// Size of the disk. The image file is sparse.
const SIZE: &str = "4G";

/// The unit that systemd starts in place of its default target.
const UNIT: &str = "\
[Service]
ExecStart=/bin/sh -c 'mount -o ro /dev/vdb /mnt && sh /mnt/test.sh; echo \"minipod-vm: exit $$?\"; sleep 60'
StandardOutput=tty
StandardError=tty
";

/// Returns the disk of an earlier run, or builds one. debootstrap downloads the packages on this machine. Their scripts
/// need an arm64 processor, so `boot` must start a machine from the unfinished disk, which then installs them.
///
/// # Errors
/// When no package archive can be reached, or the installation fails.
pub fn disk(kernel: &Kernel, work: &Path, boot: impl FnOnce(&Path) -> Result<(), String>) -> Result<PathBuf, String> {
    // The disk contains the kernel's modules, so it is stored next to the kernel and removed with it.
    let image = kernel.image.with_file_name("debian.img");
    if image.is_file() {
        return Ok(image);
    }

    setup::install(setup::DEBOOTSTRAP)?;
    run::step("make a clean Debian for arm64 with debootstrap");
    let root = disk::tree(work);
    let depends = debian_root::dependencies()?;
    let names: Vec<&str> = depends.split(',').filter_map(|it| it.split_whitespace().next()).collect();
    let include = format!("--include=systemd,kmod,{}", names.join(","));
    debian_root::debootstrap(&["--foreign", &format!("--arch={}", PLATFORM.arch()), &include], &root)?;
    disk::modules(kernel, &root)?;
    disk::write(&root.join("sbin/vm-init"), include_str!("vm-init.sh"))?;
    images::make_dir(&root.join("etc/systemd/system"))?;
    images::write(&root.join("etc/systemd/system/arm-test.service"), UNIT)?;
    images::write(&root.join("etc/hostname"), "board\n")?;

    let draft = work.join("debian.img");
    disk::format(&root, &draft, SIZE, false)?;
    boot(&draft)?;
    std::fs::rename(&draft, &image).map_err(|e| format!("move {}: {e}", draft.display()))?;
    Ok(image)
}
