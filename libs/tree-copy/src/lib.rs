//! Copies the tree of a volume, as root, while an untrusted pod changes it.
//!
//! - [`Sender`] and [`receive`] keep a copy on another machine equal, in passes over one byte stream.
//! - [`Walker`], [`SyncPoint`] and [`Builder`] read and build trees for backups.
//! - [`measure`] tells how much a tree holds.
//!
//! A copy has owners, modes, times, hard and symbolic links, holes, extended attributes, ACLs, named pipes, sockets
//! and devices. Pages of zeros become holes. It lacks SELinux labels and the flags of `chattr`.
//!
//! All access goes through descriptors of directories and follows no symbolic link, so a path may be longer than
//! `PATH_MAX`, up to [`MAX_DEPTH`] names. Memory grows only with the names of the open directories, and with hard
//! links whose other names are still to come. All calls block. They need `/proc` and Linux 5.6.

mod apply;
mod attributes;
mod builder;
mod content;
mod entry;
mod error;
mod frame;
mod handle;
mod index;
mod item;
mod receiver;
mod scan;
mod sender;
mod sync_point;
mod target;
mod usage;
mod walk;

pub use builder::{Builder, NewFile};
pub use content::read_padded;
pub use entry::{Attributes, Entry, FileKind, FileState, MAX_DEPTH, Timestamp, compare_paths};
pub use error::Error;
pub use receiver::receive;
pub use scan::Totals;
pub use sender::{Pass, Sender};
pub use sync_point::SyncPoint;
pub use usage::{Usage, measure};
pub use walk::Walker;
