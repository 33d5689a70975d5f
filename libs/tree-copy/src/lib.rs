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
//! links. All calls block. They need `/proc` and Linux 5.6.

mod addition;
mod apply;
mod attributes;
mod builder;
mod content;
mod destination;
mod directory;
mod entry;
mod error;
mod filter;
mod frame;
mod handle;
mod index;
mod item;
mod memory;
mod receiver;
mod repeatable;
mod scan;
mod sender;
mod sync_point;
mod target;
mod usage;
mod walk;

pub use addition::Addition;
pub use builder::{Builder, NewFile};
pub use content::read_padded;
pub use destination::Destination;
pub use directory::OpenDirectory;
pub use entry::{Attributes, Entry, FileKind, FileState, MAX_DEPTH, Timestamp, compare_paths};
pub use error::Error;
pub use filter::Filter;
pub use memory::{Content, Memory};
pub use receiver::receive;
pub use repeatable::{Ending, Incoming, Outgoing, Sent, receive_tree, send_tree};
pub use scan::Totals;
pub use sender::{Pass, Sender};
pub use sync_point::SyncPoint;
pub use usage::{Usage, measure};
pub use walk::Walker;
