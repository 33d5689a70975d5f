//! The commands that work on a deployed project. They need no Compose files, except for [`build`].
//!
//! [`deployed`] reads the project, and [`containers`] lists its containers as Docker would. [`lifecycle`] stops, starts
//! and restarts services, in the [`order`] of their dependencies, and waits as [`progress`] decides. [`edited_files`]
//! reports edits that do not arrive, or break a service. `up` and `down` use [`stopped`], [`scaling`] and [`run_pods`].

pub mod build;
mod command_line;
mod containers;
mod deployed;
mod edited_files;
pub mod exec;
pub mod lifecycle;
pub mod logs;
pub mod ls;
mod order;
pub mod process_args;
mod progress;
pub mod ps;
mod run_pods;
mod scaling;
mod start_faults;
mod stopped;
#[cfg(test)]
pub mod tests;

pub use edited_files::restart_with_replaced_directories;
pub use run_pods::{RUN_LABEL, list_runs, remove_runs};
pub use scaling::{UpScaleArgs, anonymous_volumes, apply_scale};
pub use start_faults::until_lasting_fault;
pub use stopped::{StopRecord, has_finished, is_stopped, resume, set_stop_timeout};
