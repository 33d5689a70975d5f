//! Builds OCI images from Debian's packages with `tar`, `gzip` and `sha256sum`, so that tests need no registry.
//!
//! - `minipod.local/busybox`: Debian's static busybox with its applets.
//! - `minipod.local/toolbox`: busybox with a second layer, which holds OpenBSD's nc (for unix sockets) and its
//!   libraries.
//! - `minipod.local/pause`, for Kubernetes' pods in the benchmark `whole-cluster`.
//! - `minipod.local/nginx`, for the example release-proxy: see [`nginx`].
//! - `minipod.local/tomcat` and `minipod.local/sample`, for the example tomcat-war: see [`tomcat`].
//! - `minipod.local/filebox-app`, `-db` and `-proxy`, for the example filebox: see [`filebox`].
//! - Gitea, WordPress and MariaDB, only for the tests that need them: see [`real_apps`].
//!
//! The archives are OCI layouts. The same packages always give the same bytes.

pub mod filebox;
mod nginx;
pub mod real_apps;
mod tomcat;

use crate::platform::Platform;
use crate::{run, setup};
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The directory of the images' archives.
pub fn dir() -> PathBuf {
    Platform::Native.images_dir()
}

/// Builds all images that are missing or out of date. Also unpacks kubectl, and creates the Debian root directory for
/// the installation tests.
///
/// # Errors
/// When a tool or package is missing, or a file cannot be written.
pub fn build_all() -> Result<(), String> {
    build_base()?;
    crate::kubernetes_tools::unpack_kubectl()?;
    setup::install(setup::TOMCAT)?;
    crate::debian_root::build()?;
    filebox::build()?;
    tomcat::build()
}

/// Builds the images of the demo: nginx, busybox and toolbox.
///
/// # Errors
/// When a tool or package is missing, or a file cannot be written.
pub fn build_base() -> Result<(), String> {
    nginx::build()?;
    build_small(Platform::Native)
}

/// Builds the images of a release: busybox and toolbox. Keeps the existing native ones if they are newer than xtask and
/// the binaries in them.
///
/// # Errors
/// When a tool or package is missing, or a file cannot be written.
pub fn build_small(platform: Platform) -> Result<(), String> {
    let busybox = platform.program("busybox")?;
    let nc = platform.program("nc.openbsd")?;
    let archives = ["busybox.oci.tar", "toolbox.oci.tar"].map(|name| platform.images_dir().join(name));
    let this = std::env::current_exe().map_err(|e| format!("find xtask: {e}"))?;
    if platform == Platform::Native && archives.iter().all(|a| newer(a, &[&busybox, &nc, &this])) {
        return Ok(());
    }

    run::step("build the images minipod.local/busybox and minipod.local/toolbox");
    let work = platform.images_dir().join(format!("work-{}", std::process::id()));
    let built = build_in(platform, &work, &nc, &archives);
    let cleaned = fs::remove_dir_all(&work).map_err(|e| format!("remove {}: {e}", work.display()));
    built.and(cleaned)
}

fn build_in(platform: Platform, work: &Path, nc: &Path, archives: &[PathBuf; 2]) -> Result<(), String> {
    let base = work.join("busybox");
    busybox_rootfs(platform, &base)?;
    let tools = work.join("toolbox");
    copy_with_libraries(platform, nc, &tools, "bin/nc")?;

    // These images are part of an installation, whose size is limited.
    let base = Layer::pack(&base, &work.join("busybox.tar"))?.compressed()?;
    let tools = Layer::pack(&tools, &work.join("toolbox.tar"))?.compressed()?;
    archive(platform, "minipod.local/busybox:latest", &[&base], SHELL, &work.join("busybox-layout"), &archives[0])?;
    archive(
        platform,
        "minipod.local/toolbox:latest",
        &[&base, &tools],
        SHELL,
        &work.join("toolbox-layout"),
        &archives[1],
    )
}

/// Builds `minipod.local/pause`: busybox with a command that only waits.
///
/// # Errors
/// When a tool or package is missing, or a file cannot be written.
pub fn build_pause() -> Result<(), String> {
    let work = dir().join(format!("work-{}", std::process::id()));
    let built = build_pause_in(&work);
    let cleaned = fs::remove_dir_all(&work).map_err(|e| format!("remove {}: {e}", work.display()));
    built.and(cleaned)
}

fn build_pause_in(work: &Path) -> Result<(), String> {
    busybox_rootfs(Platform::Native, &work.join("root"))?;
    let layer = Layer::pack(&work.join("root"), &work.join("root.tar"))?;
    let name = "minipod.local/pause:latest";
    let process = r#""Cmd":["sleep","infinity"]"#;
    archive(Platform::Native, name, &[&layer], process, &work.join("layout"), &dir().join("pause.oci.tar"))
}

/// The config's `Cmd` for images that specify no other command.
const SHELL: &str = r#""Cmd":["sh"]"#;

fn busybox_rootfs(platform: Platform, root: &Path) -> Result<(), String> {
    let busybox = &platform.program("busybox")?;
    for dir in ["bin", "dev", "etc", "proc", "root", "run", "sys", "tmp", "usr", "var"] {
        make_dir(&root.join(dir))?;
    }

    fs::set_permissions(root.join("tmp"), fs::Permissions::from_mode(0o1777))
        .map_err(|e| format!("chmod /tmp: {e}"))?;
    copy(busybox, &root.join("bin/busybox"))?;
    for applet in run::output(platform.command(busybox).arg("--list"))?.lines().filter(|a| *a != "busybox") {
        link("busybox", &root.join("bin").join(applet))?;
    }
    for (destination, target) in [("sbin", "bin"), ("usr/bin", "../bin"), ("usr/sbin", "../bin")] {
        link(target, &root.join(destination))?;
    }

    write(&root.join("etc/passwd"), "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n")?;
    write(&root.join("etc/group"), "root:x:0:\nnogroup:x:65534:\n")?;
    write(&root.join("etc/nsswitch.conf"), "hosts: files dns\n")
}

/// Copies a binary to the path `to` below `root`, and its shared libraries to their usual paths there.
fn copy_with_libraries(platform: Platform, program: &Path, root: &Path, to: &str) -> Result<(), String> {
    copy(program, &root.join(to))?;
    let libraries = platform.shared_libraries(program)?;
    for library in &libraries {
        let destination = library.strip_prefix("/").unwrap_or(library);
        copy(&platform.file(library), &root.join(destination))?;
    }
    Ok(())
}

/// The shared libraries that `ldd` lists for a binary, including the dynamic loader.
///
/// # Errors
/// When `ldd` fails.
pub fn shared_libraries(program: &Path) -> Result<Vec<PathBuf>, String> {
    let ldd = run::output(Command::new("ldd").arg(program))?;
    Ok(ldd.split_whitespace().filter(|word| word.starts_with('/')).map(PathBuf::from).collect())
}

struct Layer {
    file: PathBuf,
    media_type: &'static str,
    digest: String,
    /// The digest of the uncompressed archive.
    diff_id: String,
}

impl Layer {
    fn pack(root: &Path, tar: &Path) -> Result<Layer, String> {
        let mut pack = Command::new("tar");
        pack.args([
            "--create",
            "--sort=name",
            "--owner=0",
            "--group=0",
            "--numeric-owner",
            "--mtime=@0",
            "--format=pax",
        ]);

        // By default, pax headers contain the times at which files were last read and changed. Leave them out, so that
        // each run gives the same bytes.
        pack.arg("--pax-option=exthdr.name=%d/PaxHeaders/%f,delete=atime,delete=ctime");
        run::output(pack.arg("--file").arg(tar).arg("--directory").arg(root).arg("."))?;
        let digest = sha256(tar)?;
        let media_type = "application/vnd.oci.image.layer.v1.tar";
        Ok(Layer { file: tar.to_path_buf(), media_type, diff_id: digest.clone(), digest })
    }

    fn compressed(self) -> Result<Layer, String> {
        run::output(Command::new("gzip").args(["--no-name", "--force"]).arg(&self.file))?;
        let file = self.file.with_added_extension("gz");
        Ok(Layer { media_type: "application/vnd.oci.image.layer.v1.tar+gzip", digest: sha256(&file)?, file, ..self })
    }

    fn descriptor(&self) -> Result<String, String> {
        let size = fs::metadata(&self.file).map_err(|e| format!("stat {}: {e}", self.file.display()))?.len();
        Ok(descriptor(self.media_type, &self.digest, size, ""))
    }
}

/// Writes an image's archive to `to`. `process` holds the config's JSON fields about the command to run, such as `Cmd`.
/// `layout` is a temporary directory for the archive's files.
fn archive(
    platform: Platform,
    name: &str,
    layers: &[&Layer],
    process: &str,
    layout: &Path,
    to: &Path,
) -> Result<(), String> {
    let blobs = layout.join("blobs/sha256");
    make_dir(&blobs)?;
    for layer in layers {
        copy(&layer.file, &blobs.join(&layer.digest))?;
    }

    let diff_ids: Vec<String> = layers.iter().map(|l| format!("\"sha256:{}\"", l.diff_id)).collect();
    let config = format!(
        r#"{{"architecture":"{}","os":"linux","config":{{"Env":["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],{process}}},"rootfs":{{"type":"layers","diff_ids":[{}]}}}}"#,
        platform.arch(),
        diff_ids.join(",")
    );
    let (config_digest, config_size) = blob(&blobs, layout, &config)?;
    let descriptors: Vec<String> = layers.iter().map(|layer| layer.descriptor()).collect::<Result<_, _>>()?;
    let manifest = format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{},"layers":[{}]}}"#,
        descriptor("application/vnd.oci.image.config.v1+json", &config_digest, config_size, ""),
        descriptors.join(",")
    );
    let (digest, size) = blob(&blobs, layout, &manifest)?;
    let named = format!(
        r#","annotations":{{"org.opencontainers.image.ref.name":"{name}","io.containerd.image.name":"{name}"}}"#
    );
    let entry = descriptor("application/vnd.oci.image.manifest.v1+json", &digest, size, &named);
    let index =
        format!(r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[{entry}]}}"#);
    write(&layout.join("index.json"), &index)?;
    write(&layout.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;
    let packed = Layer::pack(layout, &layout.with_extension("tar"))?;
    fs::rename(&packed.file, to).map_err(|e| format!("move {} to {}: {e}", packed.file.display(), to.display()))
}

fn descriptor(media_type: &str, digest: &str, size: u64, more: &str) -> String {
    format!(r#"{{"mediaType":"{media_type}","digest":"sha256:{digest}","size":{size}{more}}}"#)
}

/// Writes a JSON blob to a file named after its digest. Returns the digest and the size.
fn blob(blobs: &Path, layout: &Path, text: &str) -> Result<(String, u64), String> {
    let draft = layout.join("draft");
    write(&draft, text)?;
    let digest = sha256(&draft)?;
    fs::rename(&draft, blobs.join(&digest)).map_err(|e| format!("move blob {digest}: {e}"))?;
    Ok((digest, text.len() as u64))
}

fn sha256(file: &Path) -> Result<String, String> {
    let line = run::output(Command::new("sha256sum").arg("--binary").arg(file))?;
    line.split_whitespace()
        .next()
        .map(str::to_owned)
        .ok_or_else(|| format!("sha256sum of {} said nothing", file.display()))
}

fn newer(file: &Path, than: &[&Path]) -> bool {
    let modified = |p: &Path| fs::metadata(p).and_then(|m| m.modified()).ok();
    let Some(time) = modified(file) else { return false };
    than.iter().all(|p| modified(p).is_some_and(|t| t <= time))
}

/// Copies a file with its mode, and creates the target's directory.
///
/// # Errors
/// When a file cannot be read or written.
pub fn copy(from: &Path, to: &Path) -> Result<(), String> {
    make_dir(to.parent().unwrap_or(Path::new("/")))?;
    fs::copy(from, to).map(|_| ()).map_err(|e| format!("copy {} to {}: {e}", from.display(), to.display()))
}

/// Creates a directory and its missing parents.
///
/// # Errors
/// When the directory cannot be created.
pub fn make_dir(dir: &Path) -> Result<(), String> {
    fs::create_dir_all(dir).map_err(|e| format!("make directory {}: {e}", dir.display()))
}

/// Writes a file.
///
/// # Errors
/// When the file cannot be written.
pub fn write(file: &Path, text: &str) -> Result<(), String> {
    fs::write(file, text).map_err(|e| format!("write {}: {e}", file.display()))
}

/// Creates a symbolic link.
///
/// # Errors
/// When the link cannot be created.
pub fn link(target: &str, destination: &Path) -> Result<(), String> {
    symlink(target, destination).map_err(|e| format!("link {}: {e}", destination.display()))
}
