//! Clients that continuously send requests to the test web site and tolerate no failures.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use super::client::Client;
use crate::wait;

/// The host of all requests.
pub const HOST: &str = "web.localhost";
/// The first client of each address opens a connection for each request. The others keep theirs.
const CLIENTS: usize = 6;

/// Clients that send one request after the other.
pub struct Load {
    /// Request counts, by response or error.
    outcomes: Arc<Mutex<BTreeMap<String, usize>>>,
    /// The clients stop when this is dropped.
    running: Arc<()>,
    clients: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts the clients, assigning the addresses round-robin. Each client waits for `interval` after a response.
    #[must_use]
    pub fn start(addresses: &[Ipv4Addr], interval: Duration) -> Load {
        let mut load = Load { outcomes: Arc::default(), running: Arc::default(), clients: Vec::new() };
        for number in 0..CLIENTS {
            let outcomes = Arc::clone(&load.outcomes);
            let running = Arc::downgrade(&load.running);
            let node = addresses[number % addresses.len()];
            let is_brief = number < addresses.len();
            load.clients.push(std::thread::spawn(move || {
                let mut client = Client::new(node);
                while running.strong_count() > 0 {
                    if is_brief {
                        client = Client::new(node);
                    }
                    let outcome = client.get(HOST, "/").unwrap_or_else(|error| format!("failed: {error}"));
                    *outcomes.lock().expect("no client panics").entry(outcome).or_default() += 1;
                    std::thread::sleep(interval);
                }
            }));
        }

        load
    }

    /// The requests so far.
    #[must_use]
    pub fn count(&self) -> usize {
        self.outcomes.lock().expect("no client panics").values().sum()
    }

    /// Waits for a thousand more requests, and checks all responses so far.
    pub fn assert_continues(&self, after: &str) {
        let wanted = self.count() + 1_000;
        wait::blocking("more requests", || if self.count() >= wanted { Ok(()) } else { Err(after.to_owned()) });
        let outcomes = self.outcomes.lock().expect("no client panics").clone();
        assert!(outcomes.keys().all(|outcome| outcome.starts_with("200 version ")), "after {after}: {outcomes:#?}");
    }

    /// Stops the clients.
    pub fn stop(self) {
        drop(self.running);
        self.clients.into_iter().for_each(|client| client.join().expect("no client panics"));
    }
}
