//! Tests of backups through the public API. They need root, restic and python3.

mod catalog;
mod damage;
mod failures;
mod fixture;
mod instants;
mod restic;
mod s3;
mod wire;
