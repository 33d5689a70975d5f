//! Keeps requesting one URL through a node's gateway.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use minipod_tests::web::client::Client;

const INTERVAL: Duration = Duration::from_millis(200);
/// Longer than the gateway's connect timeout, so that the visitor gets its error response.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A thread that sends requests until this value is dropped.
pub struct Visitor {
    latest: Arc<Mutex<String>>,
}

impl Visitor {
    pub fn start(node: Ipv4Addr, host: String, path: &'static str) -> Visitor {
        let latest = Arc::new(Mutex::new("no response yet".to_owned()));
        let shared = Arc::downgrade(&latest);
        std::thread::spawn(move || {
            while let Some(latest) = shared.upgrade() {
                let response = Client::new(node).with_timeout(TIMEOUT).get(&host, path);
                *latest.lock().expect("not poisoned") = response.unwrap_or_else(|error| error.to_string());
                std::thread::sleep(INTERVAL);
            }
        });
        Visitor { latest }
    }

    /// Fails with the latest response unless it has this status.
    pub fn expect_status(&self, status: u16) -> Result<(), String> {
        let latest = self.latest.lock().expect("not poisoned");
        if latest.starts_with(&format!("{status} ")) {
            Ok(())
        } else {
            Err(format!("visitors get {latest:?} instead of {status}"))
        }
    }
}
