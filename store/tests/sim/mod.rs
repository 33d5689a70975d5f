//! A deterministic, single-threaded simulation of a datastore cluster with simulated disks. The network partitions, and
//! drops, duplicates and delays messages. Clocks drift, and machines can crash at any write. One seed determines
//! everything.

pub mod check;
pub mod machine;
pub mod world;
