//! Builds the files that the virtual machine boots from. The initramfs finds and mounts the disk. The disk holds the
//! tests at the same paths as on this machine.

use super::copy_into;
use crate::platform::{Platform, packages};
use crate::{images, run, setup};
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Size of the root file system. The image file is sparse.
const DISK: &str = "3G";
/// Kernel modules that the machine needs to read its disk. The cloud kernel has the last two built in.
const BOOT_MODULES: [&str; 4] = ["virtio_pci", "virtio_blk", "crc32c_generic", "ext4"];
/// Directories of kernel modules. The kernel loads a module from them when a process first uses its file system, link
/// type or firewall rule.
const MODULES: [&str; 7] = ["arch", "crypto", "fs", "lib", "net", "drivers/block", "drivers/net"];
/// Tools that the tests and the agent run.
const PROGRAMS: [&str; 9] =
    ["ip", "nft", "iptables", "unshare", "nsenter", "umount", "apparmor_parser", "wg", "wireguard-go"];
/// The directory of iptables' extensions.
const XTABLES: &str = "/usr/lib/x86_64-linux-gnu/xtables";

/// A kernel from a Debian package.
pub struct Kernel {
    pub image: PathBuf,
    modules: PathBuf,
    platform: Platform,
}

impl Kernel {
    /// Returns the kernel that an earlier run fetched, or else fetches Debian's newest one. It is unpacked below
    /// `target/` and not installed, because an installed kernel could become this machine's own at the next boot.
    ///
    /// # Errors
    /// When no package archive can be reached, or the package lacks a file.
    pub fn fetched(platform: Platform) -> Result<Self, String> {
        let place = platform.dir().join("vm-kernel");
        if let Some(kernel) = Self::in_dir(platform, &place)? {
            return Ok(kernel);
        }

        run::step("fetch a kernel for the machine");
        // A rename at the end completes the directory in one step, so an interrupted run leaves no partial kernel.
        let work = place.with_extension(std::process::id().to_string());
        let made = Self::unpack(platform, &work)
            .and_then(|()| fs::rename(work.join("root"), &place).map_err(|e| format!("make {}: {e}", place.display())));
        let cleaned = fs::remove_dir_all(&work).map_err(|e| format!("remove {}: {e}", work.display()));
        made.and(cleaned)?;
        Self::in_dir(platform, &place)?.ok_or_else(|| format!("{} has no kernel with modules", place.display()))
    }

    fn unpack(platform: Platform, work: &Path) -> Result<(), String> {
        let into = work.join("packages");
        let root = work.join("root");
        if platform == Platform::Native {
            setup::unpack(&[&setup::kernel_package()?], &into, &root)?;
        } else {
            // Single-board computers run this kernel, and not the cloud kernel.
            let foreign = packages::Foreign::open(platform.arch())?;
            let name = setup::dependency(foreign.apt("apt-cache"), "linux-image-arm64", ("linux-image-", "-arm64"))?;
            foreign.unpack(&[&name], &into, &root)?;
        }

        // Write the list of module dependencies, `modules.dep`, as Debian's package scripts would during installation.
        for version in run::entries(&root.join("lib/modules"))? {
            let version = version.file_name().unwrap_or_default().to_owned();
            run::output(Command::new("depmod").arg("--basedir").arg(&root).arg(version))?;
        }
        Ok(())
    }

    fn in_dir(platform: Platform, dir: &Path) -> Result<Option<Self>, String> {
        let modules = dir.join("lib/modules");
        if !modules.is_dir() {
            return Ok(None);
        }
        let found = run::entries(&modules)?.into_iter().find_map(|modules| {
            let name = format!("vmlinuz-{}", modules.file_name()?.to_str()?);
            Some(Self { image: dir.join("boot").join(name), modules, platform })
        });
        Ok(found.filter(|kernel| kernel.image.is_file() && kernel.modules.join("modules.dep").is_file()))
    }

    /// The files of the kernel modules `names` and of their dependencies, in load order.
    fn load_order(&self, names: &[&str]) -> Result<Vec<String>, String> {
        let path = self.modules.join("modules.dep");
        let text = fs::read_to_string(&path).map_err(|e| format!("read {}: {e}", path.display()))?;
        Ok(load_order(&text, names))
    }
}

/// Reads a load order from the text of `modules.dep`. Each line of `modules.dep` lists all dependencies of a module;
/// the last dependency in the line must be loaded first. A module without a line is built into the kernel.
fn load_order(modules_dep: &str, names: &[&str]) -> Vec<String> {
    let mut order: Vec<String> = Vec::new();
    for name in names {
        let file = format!("/{name}.ko");
        let line = modules_dep.lines().filter_map(|line| line.split_once(':')).find(|(path, _)| path.ends_with(&file));
        let Some((path, needs)) = line else { continue };
        for module in needs.split_whitespace().rev().chain([path]) {
            if !order.iter().any(|known| known == module) {
                order.push(module.to_owned());
            }
        }
    }

    order
}

/// Builds the initramfs: busybox, the disk's kernel modules, and the script that mounts the disk and continues there.
///
/// # Errors
/// When a file cannot be read or written.
pub fn initramfs(kernel: &Kernel, work: &Path) -> Result<PathBuf, String> {
    let order = kernel.load_order(&BOOT_MODULES)?;
    let mut archive = Archive::default();
    for dir in ["bin", "proc", "dev", "root"] {
        archive.put(dir, 0o040_755, b"");
    }

    archive.put("bin/busybox", 0o100_755, &read(&kernel.platform.program("busybox")?)?);
    archive.put("init", 0o100_755, include_bytes!("init.sh"));
    let mut names = Vec::new();
    for (number, module) in order.iter().enumerate() {
        let name = format!("{number}.ko");
        archive.put(&name, 0o100_644, &read(&kernel.modules.join(module))?);
        names.push(name);
    }

    archive.put("modules", 0o100_644, names.join("\n").as_bytes());
    let path = work.join("initramfs");
    fs::write(&path, archive.finish()).map_err(|e| format!("write {}: {e}", path.display()))?;
    Ok(path)
}

/// A cpio archive in the format `newc`, which the kernel can unpack.
#[derive(Default)]
struct Archive {
    bytes: Vec<u8>,
    entries: u32,
}

impl Archive {
    fn put(&mut self, name: &str, mode: u32, content: &[u8]) {
        self.entries += 1;
        // The fields: inode, mode, uid, gid, links, time, size, device (2), special device (2), length of the name,
        // checksum.
        let fields = [self.entries, mode, 0, 0, 1, 0, length(content), 0, 0, 0, 0, length(name.as_bytes()) + 1, 0];
        let head: String = fields.iter().map(|field| format!("{field:08x}")).collect();
        self.bytes.extend_from_slice(b"070701");
        self.bytes.extend_from_slice(head.as_bytes());
        self.bytes.extend_from_slice(name.as_bytes());
        self.bytes.push(0);
        self.pad();
        self.bytes.extend_from_slice(content);
        self.pad();
    }

    fn pad(&mut self) {
        self.bytes.resize(self.bytes.len().next_multiple_of(4), 0);
    }

    fn finish(mut self) -> Vec<u8> {
        self.put("TRAILER!!!", 0, b"");
        self.bytes
    }
}

/// The size as a cpio field. The field holds at most 4 GB, and no file here comes near that. The kernel would refuse an
/// archive with a larger file.
fn length(content: &[u8]) -> u32 {
    u32::try_from(content.len()).unwrap_or(u32::MAX)
}

/// The directory from which [`root`] builds the disk.
pub fn tree(work: &Path) -> PathBuf {
    work.join("root")
}

/// Builds the disk image with the root file system. It holds `files` without their debug information, the other files
/// that the tests need, and the `script` that runs the tests. With `journal`, the file system can recover after a power
/// cut.
///
/// # Errors
/// When a file is missing or cannot be written.
pub fn root(kernel: &Kernel, files: &[PathBuf], script: &str, journal: bool, work: &Path) -> Result<PathBuf, String> {
    run::step("make the machine's disk");
    let root = tree(work);
    for dir in ["bin", "sbin", "dev", "proc", "sys", "run", "tmp", "root", "etc", "var"] {
        make_dir(&root.join(dir))?;
    }

    fs::set_permissions(root.join("tmp"), fs::Permissions::from_mode(0o1777))
        .map_err(|e| format!("chmod /tmp: {e}"))?;
    programs(&root)?;
    for file in files {
        let place = copy_into(&root, file)?;
        run::output(Command::new("strip").arg("--strip-debug").arg(place))?;
    }

    copy_test_data(&root)?;
    modules(kernel, &root)?;
    write(&root.join("sbin/vm-init"), &format!("{}{script}", include_str!("vm-init.sh")))?;
    let image = work.join("disk");
    format(&root, &image, DISK, journal)?;
    fs::remove_dir_all(&root).map_err(|e| format!("remove {}: {e}", root.display()))?;
    Ok(image)
}

/// Creates an ext4 image of `size` that holds the files of `tree`. A disk without power cuts needs no `journal`.
///
/// # Errors
/// When the files do not fit, or the image cannot be written.
pub fn format(tree: &Path, image: &Path, size: &str, journal: bool) -> Result<(), String> {
    let features = if journal { "has_journal" } else { "^has_journal" };
    let mut command = Command::new("mke2fs");
    run::output(command.args(["-q", "-F", "-t", "ext4", "-O", features, "-d"]).arg(tree).arg(image).arg(size)).map(drop)
}

/// Creates a qcow2 image on top of another image. The new image stores all writes, so `image` stays unchanged.
///
/// # Errors
/// When the overlay cannot be created.
pub fn overlay(image: &Path, work: &Path) -> Result<PathBuf, String> {
    let overlay = work.join("overlay");
    let mut command = Command::new("qemu-img");
    command.args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b"]).arg(image).arg(&overlay);
    run::output(&mut command).map(|_| overlay)
}

/// Copies busybox, links for its applets, and [`PROGRAMS`] with their libraries.
fn programs(root: &Path) -> Result<(), String> {
    let busybox = Platform::Native.program("busybox")?;
    let place = root.join("bin/busybox");
    fs::copy(&busybox, &place).map_err(|e| format!("copy {} to {}: {e}", busybox.display(), place.display()))?;
    for applet in run::output(Command::new(&busybox).arg("--list"))?.lines() {
        if applet != "busybox" && !PROGRAMS.contains(&applet) {
            link("busybox", &root.join("bin").join(applet))?;
        }
    }

    // The kernel runs `/sbin/modprobe` to load a module.
    link("../bin/busybox", &root.join("sbin/modprobe"))?;
    for name in PROGRAMS {
        let path = Platform::Native.program(name)?;
        let path = fs::canonicalize(&path).map_err(|e| format!("find {}: {e}", path.display()))?;
        for library in images::shared_libraries(&path)? {
            copy_into(root, &library)?;
        }
        let place = root.join("bin").join(name);
        fs::copy(&path, &place).map_err(|e| format!("copy {} to {}: {e}", path.display(), place.display()))?;
    }

    // The agent compiles its AppArmor profile for these features.
    copy_into(root, "/etc/apparmor.d/abi/3.0".as_ref())?;
    write(&root.join("etc/passwd"), "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n")?;
    write(&root.join("etc/group"), "root:x:0:\nnogroup:x:65534:\n")?;
    write(&root.join("etc/hosts"), "127.0.0.1 localhost\n")
}

/// Copies the files that the tests read. Their paths are compiled into the tests, so each file keeps its path.
fn copy_test_data(root: &Path) -> Result<(), String> {
    for name in ["busybox", "toolbox"] {
        copy_into(root, &images::dir().join(format!("{name}.oci.tar")))?;
    }
    for dir in ["deploy/examples", "nodeagent/testdata"] {
        copy_tree(root, &run::root().join(dir))?;
    }

    copy_tree(root, Path::new(XTABLES))?;
    // This directory is cargo's `CARGO_TARGET_TMPDIR`.
    make_dir(&place_in(root, &run::bin_dir().with_file_name("tmp")))
}

/// Copies the kernel's modules to `/lib/modules`.
///
/// # Errors
/// When a file cannot be copied.
pub fn modules(kernel: &Kernel, root: &Path) -> Result<(), String> {
    let place = root.join("lib/modules").join(kernel.modules.file_name().unwrap_or_default());
    for dir in MODULES {
        let from = kernel.modules.join("kernel").join(dir);
        let to = place.join("kernel").join(dir);
        if from.is_dir() {
            copy(&from, &to)?;
        }
    }

    let mut lists = run::entries(&kernel.modules)?.into_iter().filter(|entry| entry.is_file());
    lists.try_for_each(|list| copy(&list, &place.join(list.file_name().unwrap_or_default())))
}

/// Copies a directory to the same path below `root`.
///
/// # Errors
/// When a file cannot be copied.
pub fn copy_tree(root: &Path, dir: &Path) -> Result<(), String> {
    copy(dir, &place_in(root, dir))
}

/// The file below `root` that has this path in the machine.
pub fn place_in(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

fn copy(from: &Path, to: &Path) -> Result<(), String> {
    make_dir(to.parent().unwrap_or(to))?;
    run::output(Command::new("cp").arg("-a").arg(from).arg(to)).map(|_| ())
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    fs::read(path).map_err(|e| format!("read {}: {e}", path.display()))
}

/// Creates a directory and its missing parents.
///
/// # Errors
/// When the directory cannot be created.
pub fn make_dir(path: &Path) -> Result<(), String> {
    fs::create_dir_all(path).map_err(|e| format!("create {}: {e}", path.display()))
}

/// Writes a world-executable file.
///
/// # Errors
/// When the file cannot be written.
pub fn write(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(|e| format!("write {}: {e}", path.display()))?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).map_err(|e| format!("chmod {}: {e}", path.display()))
}

fn link(target: &str, path: &Path) -> Result<(), String> {
    symlink(target, path).map_err(|e| format!("link {}: {e}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_are_loaded_after_their_dependencies() {
        let dep = "kernel/a/one.ko: kernel/b/two.ko kernel/c/three.ko\nkernel/b/two.ko: kernel/c/three.ko\nkernel/c/three.ko:\n";
        assert_eq!(load_order(dep, &["one"]), ["kernel/c/three.ko", "kernel/b/two.ko", "kernel/a/one.ko"]);
        assert_eq!(load_order(dep, &["two", "one", "built-in"]).len(), 3);
        assert!(load_order(dep, &["wo"]).is_empty());
    }

    #[test]
    fn an_archive_is_padded_to_words() {
        let mut archive = Archive::default();
        archive.put("a", 0o100_644, b"12345");
        let bytes = archive.finish();
        assert_eq!(&bytes[..6], b"070701");
        // Header and name take 112 bytes, the content 8, and the trailer 110 + 11, padded to 124.
        assert_eq!(bytes.len(), 112 + 8 + 124);
        assert_eq!(&bytes[112..117], b"12345");
    }
}
