//! minictl's integration tests. They share one binary, because linking is slow.

// Helpers.
mod support;

// Tests.
mod alerts;
mod apps;
mod cli;
mod client_only;
mod compose;
mod credential_plugins;
mod dashboard;
mod deleted_pods;
mod deletion;
mod gateway;
mod help;
mod images;
mod known_servers;
mod kubectl;
mod network;
mod problems;
mod restore;
mod revisions;
mod rollouts;
mod sidecars;
mod silences;
mod ssh;
mod terminal;
mod upgrade;
mod upgrade_notes;
mod volume_data;
mod why;
