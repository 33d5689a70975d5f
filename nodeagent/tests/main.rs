//! The integration tests of the node agent. They are modules of one binary, because each binary is slow to link.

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
mod failures;
mod files;
mod fill;
mod hostile;
mod image_pins;
mod images;
mod injected_sidecars;
mod kubelet_dirs;
mod lifecycle;
mod power_cut;
mod pressure;
mod probes;
mod pull;
mod resize;
mod retained_logs;
mod runc;
mod security;
mod spare;
mod status_details;
mod streams;
mod users;
mod volumes;
mod web;
