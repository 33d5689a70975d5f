//! Copies a volume's directory tree, as root, while an untrusted pod modifies it.
//!
//! - [`Sender`] and [`receive`] keep a copy on another machine in sync, in incremental passes over one byte stream.
//!   `frame` defines the protocol, `scan` and `index` find the changes, and `apply` and `target` write them.
//! - [`send_tree`] and [`receive_tree`] make a copy that a later process can repeat, with a [`Memory`] on each side.
//!   [`Destination`] and [`Addition`] put such a copy in place atomically.
//! - [`Walker`], [`SyncPoint`] and [`Builder`] read and build trees for backups.
//! - [`measure`] reports a tree's disk usage.
//!
//! A copy preserves owners, modes, timestamps, hard and symbolic links, holes, extended attributes, ACLs, named pipes,
//! sockets and devices. All-zero pages become holes. SELinux labels and `chattr` flags are not copied.
//!
//! All access goes through directory descriptors and never follows symlinks, so a path may exceed `PATH_MAX`, up to
//! [`MAX_DEPTH`] components. Memory grows only with the entries of the open directories and with partly visited hard
//! links. All calls block. They need `/proc` and Linux 5.6. On other systems, the crate has only the types that
//! describe entries, which the backup format shares.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only `linux` uses some helpers"))]

mod entry;
mod error;
#[cfg(target_os = "linux")]
mod linux;
mod padding;

pub use entry::{Attributes, Entry, FileKind, FileState, MAX_DEPTH, Timestamp, compare_paths};
pub use error::Error;
#[cfg(target_os = "linux")]
pub use linux::*;
pub use padding::read_padded;
