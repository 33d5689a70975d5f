//! The compiled routing table of the gateway (the node's ingress proxy). Each *row* is one line of the table file: a
//! site (the routes of a host), a backend, a certificate, and so on. A new version shares all unchanged rows with the
//! old one.

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher, RandomState},
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, atomic::AtomicUsize},
    time::Instant,
};

use http::HeaderValue;
use minipod_routing::{
    gateway_api::Port,
    matching::{Matcher, site_for},
    publishing::{NODE_ROW, NodePublishing},
    route::{Action, Route},
    table::{self as rows, BACKEND_PREFIX, PORT_PREFIX, Row, SITE_PREFIX, Settings},
};
use ring::digest::{SHA256, digest};
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::CertifiedKey,
};
use tokio::sync::Notify;
use x509_parser::extensions::GeneralName;

use crate::report::{
    samples::BackendSamples,
    stats::{Registry, Stats},
    streaks::hash_of,
};

/// The latest routing table, for all threads.
#[derive(Default)]
pub struct CurrentTable {
    table: RwLock<Arc<Table>>,
    changed: Notify,
    /// Wakes all callers of [`CurrentTable::until`].
    replaced: Notify,
    /// Why the table is older than its file; empty if it is not. The node agent queries it, because this process has no
    /// log.
    pub problem: Mutex<String>,
}

impl CurrentTable {
    /// The latest routing table.
    pub fn get(&self) -> Arc<Table> {
        Arc::clone(&self.table.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces the table. The caller still has the old one, so the lock is not held while that is freed.
    pub fn set(&self, table: Table) {
        *self.table.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(table);
        self.changed.notify_one();
        self.replaced.notify_waiters();
    }

    /// Waits for a table that `is_wanted` accepts.
    pub async fn until(&self, is_wanted: impl Fn(&Table) -> bool) -> Arc<Table> {
        loop {
            // Created before the check, so that no later change is missed.
            let replaced = self.replaced.notified();
            let table = self.get();
            if is_wanted(&table) {
                return table;
            }
            drop(table);
            replaced.await;
        }
    }

    /// Waits for a new table. Only one task may call it.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}

/// A compiled row, with the hash of its JSON. `None`: the gateway cannot read the row.
pub struct Compiled<T> {
    hash: u64,
    /// The row.
    pub row: Option<T>,
}

/// The rows of one kind, indexed by their key without the kind prefix.
pub type Rows<T> = HashMap<Arc<str>, Arc<Compiled<T>>>;

/// One version of the table.
#[derive(Default)]
pub struct Table {
    /// The settings.
    pub settings: Settings,
    /// What this node publishes.
    pub node: NodePublishing,
    /// By host. A site that cannot be read keeps its host, so its requests do not go to a wildcard.
    pub sites: Rows<Site>,
    /// By name.
    pub certificates: Rows<Certificate>,
    /// By [`Port::name_of`].
    pub ports: Rows<Port>,
    backends: Rows<Backend>,
    challenges: Rows<Challenge>,
    /// Randomly keyed, so that nobody can craft two rows with the same hash.
    hasher: RandomState,
}

/// The routes of a host.
pub struct Site {
    /// The name of its certificate.
    pub certificate: Option<String>,
    /// The Gateway API `Gateway` that handles its requests.
    pub gateway: Option<String>,
    /// Finds the position of a route.
    pub matcher: Matcher,
    /// The routes.
    pub routes: Box<[CountedRoute]>,
    /// The value of `Strict-Transport-Security`.
    pub hsts: Option<HeaderValue>,
    /// The TLS passthrough route.
    pub passthrough: Option<Box<CountedRoute>>,
}

impl Site {
    /// The TLS passthrough route, if it is served at this local address.
    pub fn passthrough_at(&self, local: IpAddr) -> Option<&CountedRoute> {
        self.passthrough.as_deref().filter(|route| route.is_at(local))
    }

    /// Whether all routes are for other addresses of the gateway.
    pub fn is_hidden_at(&self, local: IpAddr) -> bool {
        !self.routes.is_empty() && !self.routes.iter().any(|route| route.is_at(local))
    }
}

/// A route with the counters of its Ingresses.
pub struct CountedRoute {
    /// A hash of the host and of everything that decides where a request goes.
    pub id: u64,
    /// The route.
    pub route: Route,
    /// The counters of its Ingress.
    pub stats: Arc<Stats>,
    /// The counters of its canary's Ingress.
    pub canary_stats: Option<Arc<Stats>>,
}

impl CountedRoute {
    /// Whether the route is served on this local address.
    pub fn is_at(&self, local: IpAddr) -> bool {
        self.route.guards.addresses.as_ref().is_none_or(|addresses| addresses.contains(&local))
    }
}

/// The endpoints of a Service's port.
pub struct Backend {
    /// A hash of its name.
    pub id: u64,
    /// Changes when a NetworkPolicy or the Service changes, or an endpoint leaves other than by scaling to zero.
    /// Earlier failures then predict nothing.
    pub epoch: u64,
    policy_digest: Option<u64>,
    service_digest: Option<u64>,
    /// The endpoints.
    pub endpoints: Vec<Endpoint>,
    /// Counts the requests for the round robin. All versions of the row share it.
    pub round_robin: Arc<AtomicUsize>,
    /// Some recent requests of each endpoint.
    pub samples: BackendSamples,
    /// How to wake its workload. Set while that is scaled to zero.
    pub wake: Option<rows::Wake>,
    /// Set while requests wait for its next pod.
    pub gap: Option<rows::Gap>,
    /// When the first request began to wait for the workload. The row is replaced once that has woken.
    pub waking_since: OnceLock<Instant>,
    /// The requests that do not keep its workload from counting as idle.
    pub ignored: Option<Box<rows::IgnoredTraffic>>,
}

/// One endpoint.
#[derive(Debug, Clone, Copy)]
pub struct Endpoint {
    /// Its address.
    pub address: SocketAddr,
    /// Its identifier in a sticky cookie, which is the same at all gateways.
    pub token: u64,
}

/// A certificate with its key.
pub struct Certificate {
    /// The form that rustls needs.
    pub key: Arc<CertifiedKey>,
    /// Its expiry, as a Unix timestamp in seconds.
    pub not_after: Option<i64>,
    /// Its DNS names, in lower case.
    pub names: Vec<String>,
}

/// The responses to an ACME challenge.
pub struct Challenge {
    /// The HTTP-01 token.
    pub token: String,
    /// The body for that token.
    pub answer: String,
    /// The TLS-ALPN-01 certificate.
    pub key: Option<Arc<CertifiedKey>>,
}

impl Table {
    /// Builds the next version from `file`, compiling only the rows that differ from those in `self`.
    pub fn next(&self, file: &str, registry: &Arc<Registry>) -> Table {
        let mut next = Table { hasher: self.hasher.clone(), ..Table::default() };
        for (key, json) in rows::rows_of(file) {
            let line = Line { key, json, hash: self.hasher.hash_one(json) };
            if let Some(host) = key.strip_prefix(SITE_PREFIX) {
                line.add(host, &self.sites, &mut next.sites, |row| site(row, registry));
            } else if let Some(name) = key.strip_prefix(BACKEND_PREFIX) {
                line.add(name, &self.backends, &mut next.backends, |row| backend(row, self.backend(name)));
            } else if let Some(name) = key.strip_prefix("certificate/") {
                line.add(name, &self.certificates, &mut next.certificates, certificate);
            } else if let Some(host) = key.strip_prefix("challenge/") {
                line.add(host, &self.challenges, &mut next.challenges, challenge);
            } else if let Some(name) = key.strip_prefix(PORT_PREFIX) {
                line.add(name, &self.ports, &mut next.ports, port);
            } else if key == NODE_ROW {
                next.node = match Row::from_json(json.as_bytes()) {
                    Ok(Row::Node(node)) => node,
                    _ => NodePublishing { is_only_on_request: true, ..self.node.clone() },
                };
            } else if key == "settings" {
                next.settings = match Row::from_json(json.as_bytes()) {
                    Ok(Row::Settings(settings)) => settings,
                    _ => self.settings.clone(),
                };
            }
        }

        next
    }

    /// The site for a host name.
    pub fn site(&self, host: &str) -> Option<&Compiled<Site>> {
        site_for(host, |host| self.sites.get(host).map(|site| &**site))
    }

    /// All routes, each after its host.
    pub fn routes(&self) -> impl Iterator<Item = (&str, &CountedRoute)> {
        let sites = self.sites.iter().filter_map(|(key, site)| Some((key.rsplit('/').next()?, site.row.as_ref()?)));
        sites.flat_map(|(host, site)| {
            site.routes.iter().chain(site.passthrough.as_deref()).map(move |route| (host, route))
        })
    }

    /// The backend with this name.
    pub fn backend(&self, name: &str) -> Option<&Backend> {
        self.backends.get(name)?.row.as_ref()
    }

    /// The port with this name.
    pub fn port(&self, name: &str) -> Option<&Port> {
        self.ports.get(name)?.row.as_ref()
    }

    /// The challenge for a host name.
    pub fn challenge(&self, host: &str) -> Option<&Challenge> {
        self.challenges.get(host)?.row.as_ref()
    }

    /// The certificate of a host's site, else the default certificate.
    pub fn certificate(&self, host: Option<&str>) -> Option<&Certificate> {
        let named = |name: &Option<String>| self.certificates.get(name.as_deref()?)?.row.as_ref();
        let site = host.and_then(|host| self.site(host)?.row.as_ref());
        site.and_then(|site| named(&site.certificate)).or_else(|| named(&self.settings.default_certificate))
    }
}

/// Why a row cannot be compiled. The message never quotes the row, because rows contain private keys and password
/// hashes.
type RowError = &'static str;

const OTHER_KIND: RowError = "its key does not fit its kind";

struct Line<'a> {
    key: &'a str,
    json: &'a str,
    hash: u64,
}

impl Line<'_> {
    fn add<T>(&self, name: &str, old: &Rows<T>, new: &mut Rows<T>, compile: impl FnOnce(Row) -> Result<T, RowError>) {
        if let Some((name, same)) = old.get_key_value(name).filter(|(_, old)| old.hash == self.hash) {
            new.insert(Arc::clone(name), Arc::clone(same));
            return;
        }

        let row = Row::from_json(self.json.as_bytes()).map_err(|_| "it is damaged, or from a newer release");
        let row = row.and_then(compile);
        if let Err(problem) = row {
            tracing::warn!(key = ?self.key, "the gateway cannot use a row of its table: {problem}");
        }
        new.insert(name.into(), Arc::new(Compiled { hash: self.hash, row: row.ok() }));
    }
}

fn site(row: Row, registry: &Arc<Registry>) -> Result<Site, RowError> {
    let Row::Site(site) = row else { return Err(OTHER_KIND) };
    let matcher = Matcher::new(&site.routes).map_err(|_| "a pattern is invalid")?;
    let counted = |route: Route| {
        let canary_stats = match &route.action {
            Action::Forward(forward) => forward.canary.as_ref().map(|canary| registry.stats_of(&canary.source)),
            _ => None,
        };
        let identity =
            (&site.host, &route.source, &route.path, &route.conditions, &route.guards.external, &route.action);
        let id = hash_of(serde_json::to_vec(&identity).unwrap_or_default());
        CountedRoute { id, stats: registry.stats_of(&route.source), canary_stats, route }
    };
    let routes = site.routes.into_iter().map(counted).collect();
    let passthrough = site.passthrough.map(|route| Box::new(counted(*route)));
    let hsts = site.hsts.map(HeaderValue::try_from).transpose().map_err(|_| "its value for HSTS is invalid")?;
    Ok(Site { certificate: site.certificate, gateway: site.gateway, matcher, routes, hsts, passthrough })
}

fn port(row: Row) -> Result<Port, RowError> {
    if let Row::Port(port) = row { Ok(port) } else { Err(OTHER_KIND) }
}

fn backend(row: Row, old: Option<&Backend>) -> Result<Backend, RowError> {
    let Row::Backend(backend) = row else { return Err(OTHER_KIND) };
    let endpoint = |address: &SocketAddr| {
        let hash = digest(&SHA256, format!("{} {address}", backend.name).as_bytes());
        let token = hash.as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes);
        Endpoint { address: *address, token }
    };
    let round_robin = old.map(|old| Arc::clone(&old.round_robin)).unwrap_or_default();
    let samples = BackendSamples::new(&backend.endpoints, old.map(|old| &old.samples));
    let endpoints = backend.endpoints.iter().map(endpoint).collect();
    Ok(Backend {
        id: hash_of(&backend.name),
        epoch: old.filter(|old| keeps_epoch(old, &backend)).map_or_else(|| fastrand::u64(..), |old| old.epoch),
        policy_digest: backend.policy_digest,
        service_digest: backend.service_digest,
        endpoints,
        round_robin,
        samples,
        wake: backend.wake,
        gap: backend.gap,
        waking_since: OnceLock::new(),
        ignored: backend.ignored,
    })
}

fn keeps_epoch(old: &Backend, new: &rows::Backend) -> bool {
    if old.policy_digest != new.policy_digest || old.service_digest != new.service_digest {
        return false;
    }

    // Sleep repairs nothing: the next request starts the same app again.
    let addresses: HashSet<&SocketAddr> = new.endpoints.iter().collect();
    new.wake.is_some() || old.endpoints.iter().all(|endpoint| addresses.contains(&endpoint.address))
}

fn certificate(row: Row) -> Result<Certificate, RowError> {
    let Row::Certificate(certificate) = row else { return Err(OTHER_KIND) };
    let key = certified_key(&certificate)?;
    if matches!(key.keys_match(), Err(rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch))) {
        return Err("the key does not belong to the certificate");
    }

    let parsed = key.cert.first().and_then(|leaf| x509_parser::parse_x509_certificate(leaf).ok());
    let not_after = parsed.as_ref().map(|(_, leaf)| leaf.validity().not_after.timestamp());
    let alternatives = parsed.as_ref().and_then(|(_, leaf)| leaf.subject_alternative_name().ok()?);
    let names = alternatives.iter().flat_map(|it| &it.value.general_names).filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        _ => None,
    });
    let names = names.collect();
    Ok(Certificate { key, not_after, names })
}

fn challenge(row: Row) -> Result<Challenge, RowError> {
    let Row::Challenge(challenge) = row else { return Err(OTHER_KIND) };
    let key = challenge.certificate.as_ref().map(certified_key).transpose()?;
    Ok(Challenge { token: challenge.token, answer: challenge.answer, key })
}

/// Does not parse the certificate, because rustls refuses the critical extension of TLS-ALPN-01.
fn certified_key(certificate: &rows::Certificate) -> Result<Arc<CertifiedKey>, RowError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate.chain.as_bytes()).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or("the certificate is not PEM")?;
    let key = PrivateKeyDer::from_pem_slice(certificate.key.as_bytes()).map_err(|_| "the key is not PEM")?;
    let key = rustls::crypto::ring::sign::any_supported_type(&key).map_err(|_| "the key's type is not supported")?;
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_table_shares_unchanged_rows_and_the_round_robin() {
        let registry = Arc::default();
        let file = |port: u16| {
            let site = Row::Site(rows::Site { host: "a".into(), ..rows::Site::default() });
            let backend = Row::Backend(rows::Backend {
                name: "b".into(),
                endpoints: vec![([10; 4], port).into()],
                ..rows::Backend::default()
            });
            String::from_utf8(rows::to_file([site, backend].map(|row| (row.key(), row.to_json())))).expect("JSON")
        };
        let old = Table::default().next(&file(1), &registry);
        let new = old.next(&file(2), &registry);
        assert!(Arc::ptr_eq(&old.sites["a"], &new.sites["a"]));

        let [old, new] = [&old, &new].map(|table| table.backend("b").expect("a backend"));
        assert_eq!(new.endpoints[0].address.port(), 2);
        assert!(Arc::ptr_eq(&old.round_robin, &new.round_robin));
    }
}
