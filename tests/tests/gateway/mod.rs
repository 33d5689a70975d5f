//! Tests the gateway, minipod's ingress proxy, on real clusters. `nodeagent/gateway/tests` has the tests of HTTP
//! itself.

// Helpers.
pub use minipod_tests::web::client;
pub mod site;

// Tests.
mod acme;
mod browser;
mod commands;
mod continuity;
mod entry_points;
mod gateway_api;
mod guarded_rollouts;
mod hung_daemons;
mod on_the_node;
mod virtual_ips;
