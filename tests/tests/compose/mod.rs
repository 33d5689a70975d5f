//! `minictl compose` on real clusters.

mod exits;
mod daily;
mod data;
mod first_hour;
mod from_docker;
mod images;
mod judge;
mod lifecycle;
mod names;
mod ports;
mod pull;
mod record;
