//! Free ports for the servers that tests start. The tests of other crates include this file.

#[path = "../../minictl/machine/src/local/port.rs"]
mod of_minictl;

/// A loopback port on which nothing listens. No other test and no local cluster gets the port as long as this process
/// lives, so a server can stop and start again there.
///
/// # Panics
/// When no port is free.
pub fn free_port() -> u16 {
    of_minictl::reserve().expect("a free port")
}
