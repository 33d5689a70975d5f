//! Tests of complete guarded rollouts, in virtual time.

mod bad_rollouts;
mod interactions;
mod world;
