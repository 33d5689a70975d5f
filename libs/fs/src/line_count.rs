//! Stores line counts in a log file's extended attributes: how many lines the container had written when the file was
//! created and when it was rotated. If files are rotated away before a reader gets to them, the reader can compute how
//! many lines it has missed.

use std::ffi::CStr;
use std::os::fd::AsFd;

use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};

/// The attribute of a new file after a rotation: the number of lines in all earlier files.
pub const BEFORE: &CStr = c"user.minipod.lines_before";
/// The attribute of a file that was rotated: the number of lines in it and in all earlier files.
pub const AFTER: &CStr = c"user.minipod.lines_after";

/// Stores a count. Allocates no memory. If the file system has no extended attributes, the count is silently not
/// stored.
pub fn set(file: &impl AsFd, name: &CStr, lines: u64) {
    let _ = fsetxattr(file, name, &lines.to_le_bytes(), XattrFlags::empty());
}

/// Reads a count, if the file has one.
#[must_use]
pub fn get(file: &impl AsFd, name: &CStr) -> Option<u64> {
    let mut value = [0_u8; size_of::<u64>()];
    let got = fgetxattr(file, name, &mut value[..]);
    (got == Ok(value.len())).then(|| u64::from_le_bytes(value))
}
