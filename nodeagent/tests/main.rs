//! The integration tests of the node agent. They are modules of one program, because each program takes long to link.

// Helpers.
mod support;

// Tests.
mod accounts;
mod apparmor;
mod bounds;
mod change;
mod cluster_images;
mod conformance;
mod copy_debug;
mod crash;
mod devices;
mod files;
mod fill;
mod helpers;
mod hostile;
mod images;
mod kept_logs;
mod kubelet_dirs;
mod life;
mod power_cut;
mod pressure;
mod probes;
mod pull;
mod resize;
mod runc;
mod security;
mod spare;
mod streams;
mod told;
mod trouble;
mod users;
mod volumes;
mod web;
