//! Container confinement for the node agent: seccomp filters and AppArmor profiles.
//!
//! # Entry points
//!
//! - [`seccomp::choice`] finds the seccomp profile of a container, and [`seccomp::Profiles`] compiles it to a filter.
//! - [`apparmor::Support`] says what the node supports, and [`apparmor::profile`] finds the AppArmor profile of a
//!   container.
//! - [`privileges`] maps Linux capability names to bits.
//!
//! This crate starts no tasks. [`apparmor::Support::detect`] runs `apparmor_parser` and waits for it to exit.
#![forbid(unsafe_code)]

pub mod apparmor;
pub mod privileges;
pub mod seccomp;
