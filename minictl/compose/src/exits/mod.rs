//! Containers that have exited: their state in Docker's words, and starting them again.

mod start;
mod state;
#[cfg(test)]
mod tests;

pub use start::{RequestedStart, start_again, start_exited};
pub use state::{DockerState, Health, state_of};
