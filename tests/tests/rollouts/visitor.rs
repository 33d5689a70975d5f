//! A client that calls a Service continuously, with a new connection for each request.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use minipod_tests::wait;

const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
/// A busy machine may delay a response, which is not a failure.
const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Visitor {
    /// The client stops when this is dropped.
    running: Arc<()>,
    thread: JoinHandle<BTreeMap<String, usize>>,
}

/// The response body, or the error.
pub fn fetch(address: SocketAddr) -> String {
    let ask = || -> io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).map(|_| answer)
    };
    match ask() {
        Ok(answer) => answer.rsplit("\r\n\r\n").next().unwrap_or_default().trim().to_owned(),
        Err(error) => format!("failed: {error}"),
    }
}

impl Visitor {
    /// Starts counting once the Service has returned this response.
    pub fn start(address: SocketAddr, first_answer: &str) -> Visitor {
        wait::blocking("the first answer", || {
            Some(fetch(address)).filter(|got| got != first_answer).map_or(Ok(()), Err)
        });
        let running = Arc::new(());
        let is_wanted = Arc::downgrade(&running);
        let thread = std::thread::spawn(move || {
            let mut outcomes = BTreeMap::new();
            while is_wanted.strong_count() > 0 {
                *outcomes.entry(fetch(address)).or_default() += 1;
                std::thread::sleep(REQUEST_INTERVAL);
            }
            outcomes
        });
        Visitor { running, thread }
    }

    /// Stops the client, and checks that it received only this response.
    pub fn assert_only_got(self, answer: &str, app: &str) {
        drop(self.running);
        let outcomes = self.thread.join().expect("the client does not panic");
        assert!(outcomes.keys().eq([answer]), "{app}: {outcomes:?}");
    }
}
