//! `minictl compose` on real clusters.

// Helpers.
#[path = "../install/machine.rs"]
#[allow(dead_code, reason = "the tests of the installation use the rest")]
mod machine;
#[path = "../install/unpacked.rs"]
mod unpacked;

// Tests.
mod daily;
mod data;
mod exits;
mod first_hour;
mod from_docker;
mod gaps;
mod images;
mod judge;
mod lifecycle;
mod names;
mod networks;
mod ports;
mod pull;
mod real_apps;
mod record;
