//! This node: its machine, its address, its pod network, and the status that the agent reports for it.

pub mod address;
pub mod admission;
pub mod allocatable;
pub mod capacity;
mod control_socket;
pub mod daemon;
pub mod dns;
pub mod encryption;
pub mod gateway;
mod health_ports;
pub mod kernel_tables;
pub mod local;
mod location;
pub mod machine;
pub mod network;
pub mod overcommit;
pub mod policies;
pub mod pressure;
pub mod problems;
pub mod requirements;
mod saved_rules;
mod server_addresses;
pub mod services;
pub mod sleep;
pub mod status;
pub mod virtual_ips;
pub mod watchdog;
pub mod write_tests;

use minipod_component_base::lock;
