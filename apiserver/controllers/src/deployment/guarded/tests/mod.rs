//! Whole releases in virtual time.

mod bad_rollouts;
mod interactions;
mod world;
