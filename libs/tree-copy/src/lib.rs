//! Copies a volume's directory tree, as root, while an untrusted pod modifies it.
//!
//! - [`Sender`] and [`receive`] keep a copy on another machine in sync, in incremental passes over one byte stream.
//!   `frame` defines the protocol, `scan` and `index` find the changes, and `apply` and `target` write them.
//! - [`Walker`], [`SyncPoint`] and [`Builder`] read and build trees for backups.
//! - [`measure`] reports a tree's disk usage.
//!
//! A copy preserves owners, modes, timestamps, hard and symbolic links, holes, extended attributes, ACLs, named pipes,
//! sockets and devices. All-zero pages become holes. SELinux labels and `chattr` flags are not copied.
//!
//! All access goes through directory descriptors and never follows symlinks, so a path may exceed `PATH_MAX`, up to
//! [`MAX_DEPTH`] components. Memory grows only with the entries of the open directories and with partly visited hard
//! links. All calls block. They need `/proc` and Linux 5.6.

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
