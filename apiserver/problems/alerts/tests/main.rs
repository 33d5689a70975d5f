//! Tests alert delivery to servers on loopback, and compares the messages with those of Debian's Alertmanager.

// Helpers.
#[allow(dead_code, reason = "the tests of clusters use the rest")]
#[path = "../../../../tests/src/alert_receiver.rs"]
mod alert_receiver;

// Tests.
mod alertmanager;
mod delivery;
mod email;
