//! Everything that walks or changes a tree. It depends on `O_PATH`, openat2(2) and `/proc`, which only Linux has.

mod addition;
mod apply;
mod attributes;
mod builder;
mod content;
mod destination;
mod digest;
mod directory;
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
pub use destination::Destination;
pub use digest::digest;
pub use directory::OpenDirectory;
pub use filter::Filter;
pub use memory::{Content, Memory};
pub use receiver::receive;
pub use repeatable::{Ending, Incoming, Outgoing, Sent, receive_tree, send_tree};
pub use scan::Totals;
pub use sender::{Pass, Sender};
pub use sync_point::SyncPoint;
pub use usage::{Usage, measure};
pub use walk::Walker;
