//! `minictl compose` on real clusters.

mod daily;
mod data;
mod exits;
mod first_hour;
mod from_docker;
mod gaps;
mod images;
mod judge;
mod lifecycle;
mod names;
mod networks;
mod ports;
mod pull;
mod record;
