//! Tests the ACME client against servers on loopback: Pebble (Let's Encrypt's test CA), and misbehaving CAs.

// Helpers.
mod host;
mod pebble;
mod servers;

// Tests.
mod bad_responses;
mod dns;
mod extensions;
mod orders;
