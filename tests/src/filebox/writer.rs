//! A client that uploads numbered documents, and records the outcome of each. It never retries a write.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::wait;

/// Shared by all writers, so that none of them repeats a write that the app has lost.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1);

/// The app's response once a document is durable.
const CREATED: u16 = 201;
/// Longer than the front end's own timeout.
const TIMEOUT: Duration = Duration::from_secs(35);

/// What the client knows about a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The app has promised to keep the document.
    Acknowledged,
    /// No connection was established, so nothing was sent.
    Refused(io::ErrorKind),
    /// The response had this other HTTP status. The document may be stored anyway.
    Failed(u16),
    /// The connection broke or timed out before a response. The document may be stored.
    Unknown(io::ErrorKind),
}

/// One upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Write {
    /// Unique in this process.
    pub number: u64,
    /// The length of the document.
    pub size_bytes: usize,
    /// When the client began to connect.
    pub started: Instant,
    /// The time from `started` until the outcome was known.
    pub latency: Duration,
    /// The outcome.
    pub outcome: Outcome,
}

impl Write {
    /// The name of the document.
    #[must_use]
    pub fn name(&self) -> String {
        name(self.number)
    }

    /// The content of the document.
    #[must_use]
    pub fn content(&self) -> String {
        content(self.number, self.size_bytes)
    }

    /// Whether the app has promised to keep the document.
    #[must_use]
    pub fn is_acknowledged(&self) -> bool {
        self.outcome == Outcome::Acknowledged
    }
}

fn name(number: u64) -> String {
    format!("write-{number}")
}

/// Each number has its own content, and neighbours have different word counts.
fn content(number: u64, size_bytes: usize) -> String {
    let line = format!("{number}{}\n", " word".repeat(number as usize % 50));
    let mut content = line.repeat(size_bytes.div_ceil(line.len()));
    content.truncate(size_bytes);
    content
}

/// How a [`Writer`] writes.
#[derive(Clone, Debug)]
pub struct Load {
    /// The number of clients. Each sends one write at a time, on a new connection.
    pub clients: usize,
    /// How long a client waits after each write.
    pub interval: Duration,
    /// The length of each document. The app accepts up to 3 MiB.
    pub size_bytes: usize,
    /// The `Host` header, which selects the app behind a gateway.
    pub host: String,
    /// Makes the HTTP request from the host, the document's name and its content. Another app needs its own.
    pub request: fn(&str, &str, &str) -> String,
}

impl Default for Load {
    /// At most 40 small writes a second.
    fn default() -> Load {
        Load {
            clients: 2,
            interval: Duration::from_millis(50),
            size_bytes: 4096,
            host: "filebox.localhost".to_owned(),
            request: put_request,
        }
    }
}

type Record = Mutex<Vec<Write>>;

/// Clients that write until they are stopped or dropped.
pub struct Writer {
    record: Arc<Record>,
    /// The clients stop when this is dropped.
    running: Arc<()>,
    clients: Vec<JoinHandle<()>>,
}

impl Writer {
    /// Starts the clients.
    #[must_use]
    pub fn start(address: SocketAddr, load: &Load) -> Writer {
        let mut writer = Writer { record: Arc::default(), running: Arc::default(), clients: Vec::new() };
        for _ in 0..load.clients {
            let load = load.clone();
            let record = Arc::clone(&writer.record);
            let running = Arc::downgrade(&writer.running);
            writer.clients.push(std::thread::spawn(move || run_client(address, &load, &record, &running)));
        }
        writer
    }

    /// The finished writes, in the order in which they finished.
    #[must_use]
    pub fn writes(&self) -> Vec<Write> {
        copy_of(&self.record)
    }

    /// Waits until the app has acknowledged `count` writes that start after this call.
    ///
    /// # Panics
    /// When that does not happen in time.
    pub fn until_acknowledged(&self, count: usize) {
        let since = Instant::now();
        wait::blocking(&format!("{count} acknowledged writes"), || {
            let writes = self.writes();
            let found = writes.iter().filter(|write| write.started > since && write.is_acknowledged()).count();
            if found >= count { Ok(()) } else { Err(format!("{found}, and then {:?}", writes.last())) }
        });
    }

    /// Waits for the writes in progress, and returns all writes.
    ///
    /// # Panics
    /// When a client has panicked.
    #[must_use]
    pub fn stop(self) -> Vec<Write> {
        drop(self.running);
        self.clients.into_iter().for_each(|client| client.join().expect("no client panics"));
        copy_of(&self.record)
    }
}

fn copy_of(record: &Record) -> Vec<Write> {
    record.lock().expect("no client panics").clone()
}

fn run_client(address: SocketAddr, load: &Load, record: &Record, running: &Weak<()>) {
    while running.strong_count() > 0 {
        let write = upload(address, load);
        record.lock().expect("no client panics").push(write);
        std::thread::sleep(load.interval);
    }
}

fn upload(address: SocketAddr, load: &Load) -> Write {
    let size_bytes = load.size_bytes;
    let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
    let request = (load.request)(&load.host, &name(number), &content(number, size_bytes));

    let started = Instant::now();
    let outcome = match TcpStream::connect_timeout(&address, TIMEOUT).map(|stream| send(stream, &request)) {
        Err(error) => Outcome::Refused(error.kind()),
        Ok(Err(error)) => Outcome::Unknown(error.kind()),
        Ok(Ok(CREATED)) => Outcome::Acknowledged,
        Ok(Ok(status)) => Outcome::Failed(status),
    };
    Write { number, size_bytes, started, latency: started.elapsed(), outcome }
}

fn put_request(host: &str, name: &str, content: &str) -> String {
    let length = content.len();
    format!(
        "PUT /documents/{name} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{content}"
    )
}

/// Returns the status of the response.
fn send(mut stream: TcpStream, request: &str) -> io::Result<u16> {
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(request.as_bytes())?;

    let mut status_line = String::new();
    BufReader::new(stream).read_line(&mut status_line)?;
    let status = status_line.split(' ').nth(1).and_then(|status| status.parse().ok());
    status.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// The number of writes with each [`Outcome`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// [`Outcome::Acknowledged`]
    pub acknowledged: usize,
    /// [`Outcome::Refused`]
    pub refused: usize,
    /// [`Outcome::Failed`]
    pub failed: usize,
    /// [`Outcome::Unknown`]
    pub unknown: usize,
    /// The writes with any outcome that took longer than the limit.
    pub slow: usize,
}

impl Summary {
    /// Counts the writes.
    #[must_use]
    pub fn new(writes: &[Write], latency_limit: Duration) -> Summary {
        let mut summary = Summary::default();
        for write in writes {
            match write.outcome {
                Outcome::Acknowledged => summary.acknowledged += 1,
                Outcome::Refused(_) => summary.refused += 1,
                Outcome::Failed(_) => summary.failed += 1,
                Outcome::Unknown(_) => summary.unknown += 1,
            }
            summary.slow += usize::from(write.latency > latency_limit);
        }
        summary
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::TcpListener;

    use super::*;

    /// Uploads to a server that reads the request, sends `response` and closes the connection.
    fn upload_with_response(response: &str) -> Write {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        std::thread::scope(|scope| {
            let client = scope.spawn(|| upload(address, &Load { size_bytes: 0, ..Load::default() }));
            let (mut stream, _) = listener.accept().expect("a connection");
            assert!(stream.read(&mut [0; 1024]).expect("a request") > 0);
            stream.write_all(response.as_bytes()).expect("sent");
            drop(stream);
            client.join().expect("no panic")
        })
    }

    #[test]
    fn only_the_status_201_acknowledges_a_write() {
        let responses = ["HTTP/1.1 201 Created\r\n", "HTTP/1.1 200 OK\r\n", "HTTP/1.1 503 Unavailable\r\n", ""];
        let writes = responses.map(upload_with_response);

        let no_response = Outcome::Unknown(io::ErrorKind::UnexpectedEof);
        let expected = [Outcome::Acknowledged, Outcome::Failed(200), Outcome::Failed(503), no_response];
        assert_eq!(writes.map(|write| write.outcome), expected);
        assert!(writes.is_sorted_by(|earlier, later| earlier.number < later.number));
    }

    #[test]
    fn the_summary_counts_outcomes_and_slow_writes() {
        // Nothing can listen on port 0.
        let refused = upload(([127, 0, 0, 1], 0).into(), &Load::default());
        let writes = [
            Write { latency: Duration::ZERO, ..refused },
            Write { latency: Duration::from_secs(1), outcome: Outcome::Acknowledged, ..refused },
            Write { latency: Duration::from_secs(2), outcome: Outcome::Acknowledged, ..refused },
            Write { latency: Duration::ZERO, outcome: Outcome::Failed(502), ..refused },
            Write { latency: TIMEOUT, outcome: Outcome::Unknown(io::ErrorKind::TimedOut), ..refused },
        ];

        let expected = Summary { acknowledged: 2, refused: 1, failed: 1, unknown: 1, slow: 2 };
        assert_eq!(Summary::new(&writes, Duration::from_secs(1)), expected);
    }
}
