//! Whole releases in virtual time.

mod bad_releases;
mod meetings;
mod world;
