//! The client of ACME against servers on loopback: pebble, the test CA of Let's Encrypt, and CAs that answer badly.

// Helpers.
mod host;
mod pebble;
mod servers;

// Tests.
mod bad_responses;
mod dns;
mod extensions;
mod orders;
