//! The integration tests of minictl. They are modules of one program, because each program takes long to link.

// Helpers.
mod support;

// Tests.
mod alerts;
mod claim_data;
mod cli;
mod compose;
mod deleted_pods;
mod deletion;
mod gateway;
mod help;
mod images;
mod kubectl;
mod network;
mod problems;
mod restore;
mod rollouts;
mod sidecars;
mod terminal;
mod ui;
