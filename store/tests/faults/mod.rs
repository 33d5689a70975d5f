//! Support code for the linearizability test: network fault injection, clients, and checkers for the recorded
//! histories.

pub mod clients;
pub mod net;
pub mod register;
pub mod watches;
