//! Generates and mutates random test trees that use every feature that a copy preserves.

use crate::support::{Fixture, random_bytes, short_path};
use fastrand::Rng;
use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags, lremovexattr, lsetxattr, mknodat};
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

/// Few names, so that changes collide. `a-` and `a.b` sort between `a` and `a/` as plain bytes.
const NAMES: [&[u8]; 7] = [b"a", b"a-", b"a.b", b"secret", b"\xff\xfe\n", b" \x01", "ü".as_bytes()];
/// Version 2 of `security.capability`, with CAP_NET_RAW.
const CAPABILITY: [u8; 20] = [1, 0, 0, 2, 0, 0x20, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
const XATTRS: [&str; 5] =
    ["user.note", "trusted.note", "security.capability", "system.posix_acl_access", "system.posix_acl_default"];

/// An ACL in the kernel's format with an entry for one additional user.
fn acl(user: u32) -> Vec<u8> {
    let mut acl = vec![2, 0, 0, 0];
    for (tag, id) in [(1, u32::MAX), (2, user), (4, u32::MAX), (0x10, u32::MAX), (0x20, u32::MAX)] {
        acl.extend([tag, 0, 5, 0]);
        acl.extend(id.to_le_bytes());
    }
    acl
}

/// Fills the source with one of everything, and with random files.
pub fn fill(fixture: &Fixture, rng: &mut Rng) {
    let fixed = fixture.source.join("fixed");
    fs::create_dir(&fixed).unwrap();
    let program = fixed.join("program");
    fs::write(&program, "text").unwrap();
    lchown(&program, Some(7), Some(8)).unwrap();
    lsetxattr(&program, "system.posix_acl_access", &acl(9), XattrFlags::empty()).unwrap();
    fs::set_permissions(&program, Permissions::from_mode(0o6755)).unwrap();
    lsetxattr(&program, "security.capability", &CAPABILITY, XattrFlags::empty()).unwrap();
    fs::hard_link(&program, fixed.join("same")).unwrap();
    symlink(fixture.outside.join("secret"), fixed.join("link")).unwrap();
    lchown(fixed.join("link"), Some(7), Some(8)).unwrap();
    lsetxattr(fixed.join("link"), "trusted.note", b"of the link", XattrFlags::empty()).unwrap();

    let mut directory = File::open(&fixed).unwrap();
    for _ in 0..20 {
        let deeper = short_path(&directory).join("d".repeat(255));
        fs::create_dir(&deeper).unwrap();
        directory = File::open(&deeper).unwrap();
    }

    fs::write(short_path(&directory).join("deep"), "beyond PATH_MAX").unwrap();
    fs::hard_link(short_path(&directory).join("deep"), fixed.join("shallow")).unwrap();

    // A new file in the copy inherits this ACL, and must lose it.
    lsetxattr(&fixture.copy, "system.posix_acl_default", &acl(11), XattrFlags::empty()).unwrap();
    for _ in 0..300 {
        change(fixture, rng);
    }
}

/// Attempts one random change. Many do not apply to the chosen path and fail.
pub fn change(fixture: &Fixture, rng: &mut Rng) {
    let path = pick(&fixture.source, rng);
    let other = pick(&fixture.source, rng);
    let _ = try_change(fixture, &path, &other, rng);
}

/// A path through real directories only.
fn pick(root: &Path, rng: &mut Rng) -> PathBuf {
    let mut path = root.to_owned();
    loop {
        path.push(OsStr::from_bytes(NAMES[rng.usize(..NAMES.len())]));
        if !fs::symlink_metadata(&path).is_ok_and(|metadata| metadata.is_dir()) || rng.u8(..4) == 0 {
            return path;
        }
    }
}

fn remove(path: &Path) {
    let _ = fs::remove_file(path).or_else(|_| fs::remove_dir_all(path));
}

fn try_change(fixture: &Fixture, path: &Path, other: &Path, rng: &mut Rng) -> io::Result<()> {
    let metadata = fs::symlink_metadata(path).ok();
    let can_open = metadata.as_ref().is_none_or(|metadata| metadata.is_file());
    let open = || File::options().write(true).create(true).truncate(false).open(path);
    match rng.u8(..32) {
        0..8 if can_open => open()?.write_all_at(&random_bytes(rng.u64(..), rng.usize(..100_000)), rng.u64(..200_000)),
        8..10 if can_open => open()?.write_all_at(&vec![0; rng.usize(..150_000)], rng.u64(..100_000)),
        10..12 if can_open => open()?.set_len(rng.u64(..300_000)),
        12..16 => fs::create_dir(path),
        16..19 => fs::rename(path, other),
        19..22 => fs::hard_link(path, other),
        22 => {
            remove(path);
            symlink(if rng.bool() { fixture.outside.clone() } else { fixture.outside.join("secret") }, path)
        }
        23 | 24 => {
            remove(path);
            Ok(())
        }
        25 => {
            let kinds = [FileType::Fifo, FileType::Socket, FileType::CharacterDevice, FileType::BlockDevice];
            // Major 60 is reserved for local use, so no driver is behind it.
            Ok(mknodat(CWD, path, kinds[rng.usize(..4)], Mode::RUSR, rustix::fs::makedev(60, rng.u32(..9)))?)
        }
        26 => lchown(path, Some(rng.u32(..3)), Some(rng.u32(..70_000))),
        27 if metadata.is_some_and(|metadata| !metadata.is_symlink()) => {
            fs::set_permissions(path, Permissions::from_mode(rng.u32(..0o10000)))
        }
        28 | 29 => {
            let which = rng.usize(..XATTRS.len());
            let value = if which == 2 { CAPABILITY.to_vec() } else { acl(rng.u32(..5)) };
            Ok(lsetxattr(
                if rng.u8(..8) == 0 { &fixture.source } else { path },
                XATTRS[which],
                &value,
                XattrFlags::empty(),
            )?)
        }
        30 => Ok(lremovexattr(path, XATTRS[rng.usize(..XATTRS.len())])?),
        _ => {
            let time = Timespec { tv_sec: rng.i64(-1000..2_000_000_000), tv_nsec: rng.i64(0..1_000_000_000) };
            let times = Timestamps { last_access: time, last_modification: time };
            Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
        }
    }
}
