//! Keeps the cluster's Services, and makes the node follow them: its packet rules, and its DNS
//! server. A copy on the disk serves that server, and the next start of the agent.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use minipod_proto::v1::{NetworkRules, ServiceRoute};
use prost::Message as _;
use tokio::sync::Notify;

use super::dns::DnsProcess;
use super::lock;
use super::network::NodeNetwork;
use crate::net::{NAMESERVER, Network, ServiceRules};
use crate::report::chain;

/// How often the agent checks that the DNS server runs, and on which ports programs of the machine listen.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How often it checks that no other program has deleted the packet rules.
const REPAIR_EVERY: Duration = Duration::from_secs(30);

/// The Services, by key.
#[derive(Debug, Default, Clone)]
struct Known {
    services: BTreeMap<String, Arc<ServiceRoute>>,
}

/// The parts that follow [`Known`].
#[derive(Debug)]
struct Followers {
    rules: ServiceRules,
    dns: DnsProcess,
    /// The state that the file has.
    saved: Option<Arc<Known>>,
    repaired: Instant,
    /// The last problem, which is logged only once.
    problem: String,
}

/// The Services of this node.
#[derive(Debug)]
pub struct NodeServices {
    network: Arc<NodeNetwork>,
    file: PathBuf,
    /// `None`: no API server has sent Services, as none of version 0.1.0 does.
    known: Mutex<Option<Arc<Known>>>,
    followers: Mutex<Followers>,
    /// Whether this agent has seen the DNS server run.
    has_dns: AtomicBool,
    changed: Notify,
}

impl NodeServices {
    /// Reads the copy in `file`, and changes nothing yet.
    #[must_use]
    pub fn load(network: Arc<NodeNetwork>, file: PathBuf, rules: ServiceRules, dns: DnsProcess) -> Self {
        let copy = std::fs::read(&file).ok().and_then(|bytes| NetworkRules::decode(&*bytes).ok());
        let followers =
            Mutex::new(Followers { rules, dns, saved: None, repaired: Instant::now(), problem: String::new() });
        let services = Self {
            network,
            file,
            known: Mutex::default(),
            followers,
            has_dns: AtomicBool::new(false),
            changed: Notify::new(),
        };
        copy.filter(|copy| copy.is_complete).into_iter().for_each(|copy| services.take(copy));
        services
    }

    /// Takes a message of the API server. [`NodeServices::keep`] acts on it.
    pub fn take(&self, message: NetworkRules) {
        let mut known = lock(&self.known);
        known.take_if(|_| message.is_complete);
        let known = Arc::make_mut(known.get_or_insert_default());
        message.removed_services.iter().for_each(|key| drop(known.services.remove(key)));
        known.services.extend(message.services.into_iter().map(|service| (service.key.clone(), Arc::new(service))));
        self.changed.notify_one();
    }

    /// The nameserver for new pods; `None` if the node has none.
    #[must_use]
    pub fn nameserver(&self) -> Option<Ipv4Addr> {
        self.has_dns.load(Ordering::Relaxed).then_some(NAMESERVER)
    }

    /// Whether this address is an endpoint of a Service. With `counts_ending` it may be one that is about to stop.
    #[must_use]
    pub fn is_endpoint(&self, ip: &str, counts_ending: bool) -> bool {
        let known = lock(&self.known).clone().unwrap_or_default();
        known.services.values().filter(|service| service.cluster_ip != "None").any(|service| {
            let found = service.endpoints.binary_search_by(|endpoint| endpoint.ip.as_str().cmp(ip));
            found.is_ok_and(|at| counts_ending || !service.endpoints[at].is_ending)
        })
    }

    /// Makes the node follow each change, and repairs what others have changed. Never returns.
    pub async fn keep(self: &Arc<Self>) {
        loop {
            // Cancel safe: `Notify` keeps a wake-up.
            let _ = tokio::time::timeout(CHECK_EVERY, self.changed.notified()).await;
            self.apply().await;
        }
    }

    /// Makes the node follow the present state.
    pub async fn apply(self: &Arc<Self>) {
        let Some(network) = self.network.now() else { return };
        let services = Arc::clone(self);
        let work = move || {
            let mut followers = lock(&services.followers);
            let problem =
                services.follow(&network, &mut followers).err().map(|error| chain(&error)).unwrap_or_default();
            if !problem.is_empty() && problem != followers.problem {
                tracing::warn!(problem, "Services or their names may not work on this node");
            }
            followers.problem = problem;
        };
        // An error means that the agent is ending.
        let _ = tokio::task::spawn_blocking(work).await;
    }

    fn follow(&self, network: &Network, followers: &mut Followers) -> io::Result<()> {
        let Some(known) = lock(&self.known).clone() else { return Ok(()) };
        if followers.repaired.elapsed() > REPAIR_EVERY {
            followers.repaired = Instant::now();
            followers.rules.check()?;
        }
        let services = known.services.values().map(|it| &**it);
        // Without packet rules, pods cannot reach the DNS server either.
        followers.rules.apply(network, services).map_err(io::Error::other)?;
        let mut saved = Ok(());
        if !followers.saved.as_ref().is_some_and(|saved| Arc::ptr_eq(saved, &known)) {
            saved = save(&known, &self.file).map(|()| followers.saved = Some(known));
        }
        // On a full disk, the names of an older copy are better than none.
        if self.file.exists() {
            followers.dns.ensure(network.ranges().0.gateway())?;
            self.has_dns.store(true, Ordering::Relaxed);
        }
        saved
    }
}

fn save(known: &Known, file: &Path) -> io::Result<()> {
    // The fields of `NetworkRules`, without a copy of the messages. The mark comes last, so a cut file lacks it.
    let mut bytes = Vec::new();
    known.services.values().for_each(|service| prost::encoding::message::encode(1, &**service, &mut bytes));
    bytes.extend(NetworkRules { is_complete: true, ..NetworkRules::default() }.encode_to_vec());
    let draft = file.with_extension("draft");
    std::fs::write(&draft, bytes)?;
    std::fs::rename(&draft, file)
}
