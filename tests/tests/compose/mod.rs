//! `minictl compose` on real clusters.

mod first_hour;
mod lifecycle;
mod ports;
mod pull;
