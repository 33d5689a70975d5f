//! The integration tests of minictl. They are modules of one program, because each program takes long to link.

// Helpers.
mod support;

// Tests.
mod alarms;
mod claim_data;
mod cli;
mod compose;
mod deletion;
mod gateway;
mod gone_pods;
mod help;
mod images;
mod kubectl;
mod network;
mod problems;
mod releases;
mod restore;
mod sidecars;
mod terminal;
mod ui;
