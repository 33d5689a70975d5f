//! Clients ("visitors") that call the apps of the all-features chaos test through the nodes' built-in reverse proxies.
//! Each request appends a *note* to the app's volumes, and each response lists all notes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use fastrand::Rng;
use minipod_proto::v1::Time;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::apps::{APPS, App};
use crate::journal::lock;

/// The timeout of a client that retries.
pub const SHORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest delay between a visitor's requests. An idle app scales to zero within a third of it, so requests hit
/// every stage of going to sleep.
const MAX_PAUSE_MS: u64 = 18_000;

#[derive(Debug)]
pub struct AppResponse {
    /// The version of the proxy sidecar.
    pub version: String,
    /// The notes in each PVC.
    pub notes: BTreeMap<String, BTreeSet<String>>,
}

impl AppResponse {
    fn parse(app: App, response: &str) -> Option<AppResponse> {
        let (_, body) = response.split_once("\r\n\r\n").filter(|(head, _)| head.starts_with("HTTP/1.1 200"))?;
        let mut lines = body.lines().filter_map(|line| line.split_once(' '));
        let (_, version) = lines.next().filter(|(name, _)| *name == app.name)?;
        let notes: BTreeMap<_, _> =
            lines.map(|(claim, notes)| (claim.to_owned(), notes.split(' ').map(str::to_owned).collect())).collect();
        (notes.len() == app.claims.len()).then(|| AppResponse { version: version.to_owned(), notes })
    }
}

/// A note that an app has acknowledged.
#[derive(Debug, Clone)]
pub struct Note {
    pub claim: &'static str,
    pub text: String,
    pub sent_ms: i64,
    pub answered_ms: i64,
}

pub struct Visitors {
    /// The addresses of the nodes, for the Ingresses, and that of the Gateway.
    pub entry_ips: Vec<Ipv4Addr>,
    pub notes: Mutex<Vec<Note>>,
    requests: AtomicUsize,
}

impl Visitors {
    pub fn new(entry_ips: Vec<Ipv4Addr>) -> Arc<Visitors> {
        Arc::new(Visitors { entry_ips, notes: Mutex::default(), requests: AtomicUsize::new(0) })
    }

    /// Visits each app now and then, until the result is dropped.
    pub fn visit_periodically(self: &Arc<Self>, rng: &mut Rng) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for app in APPS {
            let visitors = Arc::clone(self);
            let mut rng = rng.fork();
            tasks.spawn(async move {
                loop {
                    tokio::time::sleep(Duration::from_millis(rng.u64(0..MAX_PAUSE_MS))).await;
                    // A request may fail during a fault.
                    let _ = visitors.visit(app, visitors.any_entry_ip(&mut rng), SHORT_TIMEOUT).await;
                }
            });
        }

        tasks
    }

    pub fn any_entry_ip(&self, rng: &mut Rng) -> Ipv4Addr {
        *rng.choice(&self.entry_ips).expect("an address")
    }

    /// Sends one request.
    pub async fn visit(&self, app: App, entry_ip: Ipv4Addr, timeout: Duration) -> Result<AppResponse, String> {
        let name = app.name;
        let text = self.requests.fetch_add(1, Ordering::Relaxed).to_string();
        let sent_ms = now_ms();
        let request =
            format!("GET /cgi-bin/notes?{text} HTTP/1.1\r\nHost: {name}.localhost\r\nConnection: close\r\n\r\n");
        let exchange = async {
            let mut stream = TcpStream::connect((entry_ip, 80)).await?;
            let mut response = String::new();
            stream.write_all(request.as_bytes()).await?;
            stream.read_to_string(&mut response).await.map(|_| response)
        };
        let response = tokio::time::timeout(timeout, exchange).await.unwrap_or_else(|late| Err(late.into()));
        let answer = response.as_ref().ok().and_then(|response| AppResponse::parse(app, response));
        let answer = answer.ok_or_else(|| format!("{name} at {entry_ip} answers {response:?}"))?;
        let notes = app.claims.iter().map(|&claim| Note { claim, text: text.clone(), sent_ms, answered_ms: now_ms() });
        lock(&self.notes).extend(notes);
        Ok(answer)
    }

    /// Removes the acknowledged notes that a response lacks, and returns them.
    pub fn take_lost(&self, answer: &AppResponse) -> Vec<Note> {
        let is_lost = |note: &mut Note| answer.notes.get(note.claim).is_some_and(|kept| !kept.contains(&note.text));
        lock(&self.notes).extract_if(.., is_lost).collect()
    }
}

pub fn now_ms() -> i64 {
    Time::from(SystemTime::now()).unix_ms()
}
