//! `minipod-counted DAEMON SOCKET FLAG...` runs one of minipod's daemons, and counts its allocations for the `costs`
//! benchmark. No release contains this binary.
//!
//! Each client of the Unix socket gets the number of allocations so far and their bytes, as two little-endian `u64`.
#![forbid(unsafe_code)]

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::unix::net::UnixListener;
use std::process::ExitCode;

use minipod_component_base::memory::Allocator;
use stats_alloc::StatsAlloc;

#[global_allocator]
static ALLOCATOR: StatsAlloc<Allocator> = StatsAlloc::new(Allocator);

fn main() -> io::Result<ExitCode> {
    let mut words: Vec<OsString> = std::env::args_os().collect();
    let daemon_main = match words.get(1).and_then(|daemon| daemon.to_str()) {
        Some("minipod-apiserver") => minipod_apiserver::program::main,
        Some("minipod-scheduler") => minipod_scheduler::program::main,
        Some("minipod-nodeagent") => minipod_nodeagent::program::main,
        // The agent starts its own binary as the DNS server.
        _ => return Ok(minipod_nodeagent::program::main(words)),
    };

    let socket = words.get(2).ok_or_else(|| io::Error::other("usage: minipod-counted DAEMON SOCKET FLAG..."))?;
    let listener = UnixListener::bind(socket)?;
    // `trace.rs` ignores the thread with this name.
    std::thread::Builder::new().name("allocations".to_owned()).spawn(move || serve(&listener))?;

    words.remove(2);
    words.remove(0);
    Ok(daemon_main(words))
}

/// Allocates nothing itself. A reallocation counts as an allocation, with the bytes by which the block grows.
fn serve(listener: &UnixListener) {
    for mut client in listener.incoming().flatten() {
        let stats = ALLOCATOR.stats();
        let counts = [stats.allocations + stats.reallocations, stats.bytes_allocated];
        // A client that has gone needs no response.
        let _ = client.write_all(counts.map(|count| (count as u64).to_le_bytes()).as_flattened());
    }
}
