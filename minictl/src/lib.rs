//! The command tree of `minictl`, minipod's kubectl-like command-line client. It builds for Linux and macOS.
//!
//! To follow a command, start at [`cli`], and then open the crate that implements it:
//!
//! ```text
//! minictl/core        kubectl's verbs, one folder for each smaller feature, and what all commands share
//! minictl/compose     minictl compose
//! minictl/backup      minictl backup
//! minictl/dashboard   minictl dashboard
//! minictl/machine     the commands that administer a Linux machine, and the binary that has all commands
//! ```
#![forbid(unsafe_code)]

pub mod cli;
pub mod machine;
pub mod reports;

pub use minictl_core::check;
