//! Mounts NFS shares and local disks by running the host's `mount` command. It supports all mount options and, unlike a
//! system call, can be killed when a server does not respond.

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use minipod_fs::file_error;
use minipod_proto::v1::VolumeDescription;
use nix::mount::{MntFlags, umount2};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::process::Command;

use crate::error::{MountError, blocking};
use crate::mount_points::{self, is_mounted};

const MOUNT_TIMEOUT: Duration = Duration::from_secs(30);
/// A disk is formatted only if it starts with this many zero bytes.
const BLANK_BYTES: u64 = 1 << 20;
/// blkid's exit code when it finds no signature.
const NOTHING_FOUND: i32 = 2;

/// The kind of mount source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Share,
    Disk,
    Directory,
}

/// The arguments of `mount`, without the target.
fn arguments(source: Source, volume: &VolumeDescription) -> Vec<String> {
    let (fs_type, first_option, what) = match source {
        // The node agent retries a failed mount itself, and meanwhile reports the reason.
        Source::Share => ("nfs", "retry=0", volume.nfs_share.as_str()),
        Source::Disk if volume.fs_type.is_empty() => ("auto", "defaults", volume.local_path.as_str()),
        Source::Disk => (volume.fs_type.as_str(), "defaults", volume.local_path.as_str()),
        Source::Directory => ("none", "bind", volume.local_path.as_str()),
    };

    // With `bg`, `mount` would report success without mounting, and mount later, when the pod may have been deleted.
    let given = volume.mount_options.iter().flat_map(|options| options.split(',')).filter(|option| *option != "bg");

    // All mounts of one disk must agree on this option, so for a disk only the container's mount is read-only.
    let read_only = (volume.read_only && source != Source::Disk).then_some("ro");
    let options: Vec<&str> = [first_option].into_iter().chain(given).chain(read_only).collect();
    ["-t", fs_type, "-o", &options.join(","), "--", what].map(str::to_owned).into()
}

/// Mounts the volume at `target`, unless something is mounted there. Dropping the future kills the `mount` process.
pub(crate) async fn mount(source: Source, volume: &VolumeDescription, target: &Path) -> Result<(), MountError> {
    mount_points::make(target)?;
    let lock = lock(target)?;
    if is_mounted(target)? {
        return Ok(());
    }

    let mut command = Command::new("mount");
    command.args(arguments(source, volume)).arg(target).stdin(lock);
    let problem = match tokio::time::timeout(MOUNT_TIMEOUT, run(command)).await {
        Ok(Ok(_)) if is_mounted(target)? => return Ok(()),
        Ok(output) => stderr_line(&output?),
        Err(_) => format!("no response within {} s", MOUNT_TIMEOUT.as_secs()),
    };

    let has_nfs = ["/sbin/mount.nfs", "/usr/sbin/mount.nfs"].iter().any(|path| Path::new(path).exists());
    Err(MountError::Precondition(match source {
        Source::Share if has_nfs => format!("mount failed: {}: {problem}", volume.nfs_share),
        Source::Share => "mount failed: this node lacks mount.nfs: install the package nfs-common or nfs-utils".into(),
        _ => format!("mount failed: {}: {problem}", volume.local_path),
    }))
}

/// Unmounts everything at `target`. The kernel may block if it still has data to flush to an unreachable server.
pub(crate) async fn unmount(target: &Path) -> Result<(), MountError> {
    let target = target.to_owned();
    blocking(move || {
        let _lock = target.parent().is_some_and(Path::exists).then(|| lock(&target)).transpose()?;
        while is_mounted(&target)? {
            umount2(&target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)
                .map_err(|errno| file_error("unmount", &target)(errno.into()))?;
        }
        Ok(())
    })
    .await
}

/// Locks the parent directory of `target`. The `mount` process inherits the lock, so if it outlives a killed agent, the
/// restarted agent neither mounts a second time nor considers the volume unmounted.
fn lock(target: &Path) -> Result<File, MountError> {
    let dir = target.parent().unwrap_or(target);
    let file = File::open(dir).map_err(file_error("open", dir))?;
    file.try_lock()
        .map_err(|_| MountError::Precondition("an earlier attempt to mount the volume is still running".into()))?;
    Ok(file)
}

/// Formats a blank disk. A disk with unknown content may be in use, so it is left alone.
pub(crate) async fn format_if_blank(volume: &VolumeDescription) -> Result<(), MountError> {
    let disk = volume.local_path.clone();
    let mut probe = Command::new("blkid");
    probe.args(["-p", "--", &disk]).stdin(Stdio::null());
    if run(probe).await?.status.code() != Some(NOTHING_FOUND) {
        return Ok(());
    }

    let fs_type = if volume.fs_type.is_empty() { "ext4" } else { &volume.fs_type };
    if !fs_type.chars().all(|letter| letter.is_ascii_alphanumeric()) {
        return Err(MountError::Precondition(format!(
            "spec.local.fsType: found {fs_type:?}: want a name such as ext4"
        )));
    }

    let program = format!("mkfs.{fs_type}");
    if volume.read_only || !is_blank(disk.clone()).await? {
        return Err(MountError::Precondition(format!(
            "{disk} has no file system, and minipod makes one only on a blank disk that the pod may write to: if the \
             content is not needed, run {program} on it"
        )));
    }

    let mut format = Command::new(&program);
    format.arg(&disk).stdin(Stdio::null());
    match run(format).await? {
        output if output.status.success() => Ok(()),
        output => Err(MountError::Precondition(format!("{program} {disk}: {}", stderr_line(&output)))),
    }
}

/// The file system type of a disk, such as `ext4`.
pub(crate) async fn type_of(disk: &Path) -> Result<String, MountError> {
    let mut probe = Command::new("blkid");
    probe.args(["-p", "-s", "TYPE", "-o", "value", "--"]).arg(disk).stdin(Stdio::null());
    match run(probe).await? {
        output if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        output => Err(MountError::Precondition(format!("blkid {}: {}", disk.display(), stderr_line(&output)))),
    }
}

/// The command that grows a mounted file system to fill its disk. `None` if this type of file system has none.
pub(crate) fn resize_command(fs_type: &str, disk: &Path, mount_point: &Path) -> Option<Command> {
    let (program, arguments, subject): (_, &[&str], _) = match fs_type {
        "ext3" | "ext4" => ("resize2fs", &[], disk),
        "xfs" => ("xfs_growfs", &["-d"], mount_point),
        "btrfs" => ("btrfs", &["filesystem", "resize", "max"], mount_point),
        _ => return None,
    };
    let mut command = Command::new(program);
    command.args(arguments).arg(subject).stdin(Stdio::null());
    Some(command)
}

/// Runs a command returned by [`resize_command`].
pub(crate) async fn grow(command: Command) -> Result<(), MountError> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    match run(command).await? {
        output if output.status.success() => Ok(()),
        output => Err(MountError::Precondition(format!("{program}: {}", stderr_line(&output)))),
    }
}

async fn is_blank(disk: String) -> Result<bool, MountError> {
    blocking(move || {
        let mut start = Vec::new();
        let read = File::open(&disk).and_then(|file| file.take(BLANK_BYTES).read_to_end(&mut start));
        read.map_err(file_error("read", Path::new(&disk)))?;
        Ok(start.iter().all(|byte| *byte == 0))
    })
    .await
}

/// Kills a command and its child processes on drop.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // An error means that the processes have exited.
            let _ = killpg(group, Signal::SIGKILL);
        }
    }
}

async fn run(mut command: Command) -> Result<Output, MountError> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let failed = |error: std::io::Error| match error.kind() {
        ErrorKind::NotFound => MountError::Precondition(format!("this node lacks the program {program}: install it")),
        _ => MountError::Precondition(format!("run {program}: {error}")),
    };
    let child = command.process_group(0).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(failed)?;
    let mut group = ProcessGroup(child.id().map(|id| Pid::from_raw(id.cast_signed())));
    let output = child.wait_with_output().await.map_err(failed);
    group.0.take();
    output
}

/// A command's stderr, on one line.
fn stderr_line(output: &Output) -> String {
    let words = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    if words.is_empty() { output.status.to_string() } else { words }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_mount_options_come_last_and_a_source_is_never_parsed_as_an_option() {
        let volume = VolumeDescription {
            nfs_share: "-a:/x".into(),
            local_path: "/dev/x".into(),
            mount_options: vec!["noatime,bg".into(), "rw".into()],
            read_only: true,
            ..VolumeDescription::default()
        };

        for (source, expected) in [
            (Source::Share, "-t nfs -o retry=0,noatime,rw,ro -- -a:/x"),
            (Source::Disk, "-t auto -o defaults,noatime,rw -- /dev/x"),
            (Source::Directory, "-t none -o bind,noatime,rw,ro -- /dev/x"),
        ] {
            assert_eq!(arguments(source, &volume).join(" "), expected);
        }
    }

    #[tokio::test]
    async fn only_a_blank_disk_gets_a_file_system() {
        let disk = tempfile::NamedTempFile::new().expect("a file");
        let volume = VolumeDescription { local_path: disk.path().display().to_string(), ..Default::default() };
        let read = || std::fs::read(disk.path()).expect("read");
        let mut content = vec![0; 4 << 20];
        content[70_000] = 1;
        std::fs::write(disk.path(), &content).expect("written");
        let refusal = format_if_blank(&volume).await.expect_err("unknown content").to_string();
        assert!(refusal.contains("run mkfs.ext4") && read() == content, "{refusal}");

        content[70_000] = 0;
        std::fs::write(disk.path(), &content).expect("written");
        format_if_blank(&volume).await.expect("formatted");
        let formatted = read();
        format_if_blank(&volume).await.expect("left alone");
        assert!(formatted != content && read() == formatted);
        assert_eq!(type_of(disk.path()).await.expect("a file system"), "ext4");
    }

    #[test]
    fn each_file_system_is_expanded_with_its_own_tool() {
        for (fs_type, expected) in [
            ("ext4", Some(r#""resize2fs" "/dev/x""#)),
            ("xfs", Some(r#""xfs_growfs" "-d" "/m""#)),
            ("btrfs", Some(r#""btrfs" "filesystem" "resize" "max" "/m""#)),
            ("vfat", None),
        ] {
            let command = resize_command(fs_type, Path::new("/dev/x"), Path::new("/m"));
            assert_eq!(command.map(|command| format!("{:?}", command.as_std())).as_deref(), expected);
        }
    }
}
