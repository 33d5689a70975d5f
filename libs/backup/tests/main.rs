//! Tests of backups through the public API. They need root, restic and python3.

mod captures;
mod catalog;
mod damage;
mod earlier;
mod failures;
mod fixture;
mod memory;
mod prune;
mod restic;
mod s3;
mod selections;
mod volumes;
mod wire;
