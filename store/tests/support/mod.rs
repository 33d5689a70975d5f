//! A simulated disk and a seeded random number generator for the datastore's tests.
#![allow(dead_code, reason = "each test file uses a part")]

pub mod disk;
pub mod rng;
