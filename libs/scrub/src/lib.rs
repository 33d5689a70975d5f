//! The scrubber: rereads the files that a daemon has stored, repairs them, and reports what it found.
//! `docs/design/scrubbing.md` explains the design.
//!
//! The owner of some files implements [`ScrubTarget`]. A daemon creates one [`Scrubber`] before its other components,
//! and later runs it with all targets. Code that meets damage between passes, such as at startup, records it in a
//! [`Pass::unlimited`] and hands that to [`Scrubber::report`].
//!
//! | file | purpose |
//! |---|---|
//! | `area.rs` | the kinds of stored data, and when each is due |
//! | `pass.rs` | one reading of an area, and its findings |
//! | `reader.rs`, `throttle.rs` | reads that bypass the page cache, at a limited rate |
//! | `history.rs` | the findings and times of earlier passes |
//! | `scrubber.rs` | runs the passes |
//! | [`protected`] | small files with a checksummed second copy |
#![forbid(unsafe_code)]

mod area;
mod history;
mod page_cache;
mod pass;
pub mod protected;
mod reader;
mod scrubber;
mod throttle;

pub use area::Area;
pub use pass::{Finding, Outcome, Pass, ScrubError, ScrubTarget};
pub use reader::{DiskReader, is_damage};
pub use scrubber::Scrubber;
