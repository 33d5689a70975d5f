//! Decides which namespace owns each hostname. The ownership records are stored in the ConfigMap
//! [`minipod_routing::HOSTS`].
//!
//! - A record stays while its namespace uses the host, and for a day after that. No other namespace can remove it.
//! - A host without a record goes to the oldest Ingress. The hosts of a shared Gateway (one that serves on the nodes'
//!   ports 80 and 443) belong to the Gateway's namespace.
//! - A namespace gets a wildcard, or the rules without a host, only while no other namespace has routes.
//! - A wildcard reserves the names that it covers. Rules without a host reserve no name; otherwise one default backend
//!   would shut out all other tenants.
//! - A record that an administrator wrote (a *grant*) overrides these rules.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use jiff::Timestamp;
use minipod_clock::Timers;

use crate::{
    ingress::Ingress,
    sites::SharedHost,
    text::{self, quoted},
};

/// A record stays for this long after its last use.
pub const RETENTION_S: i64 = 24 * 3_600;
/// The size limit for one namespace's records: about 2,000 typical names.
pub const NAMESPACE_BYTES: usize = 128 << 10;
/// The size limit for all records. A ConfigMap holds 1 MiB, and the administrator needs space for grants.
const ALL_BYTES: usize = 896 << 10;
/// The bytes of ` until 2026-01-01T00:00:00Z`, and those that the datastore adds to a key and its value.
const RECORD_BYTES: usize = 27 + 8;

/// The records, by host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostRecords(BTreeMap<String, Record>);

/// The ownership of one host. Its stored form is `NAMESPACE`, `NAMESPACE used` or `NAMESPACE until TIME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// Empty if the record is unreadable.
    pub namespace: String,
    /// Why the namespace owns the host.
    pub tenure: RecordState,
}

/// Why a namespace owns a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordState {
    /// An administrator has assigned it.
    Granted,
    /// One of its routes has the host.
    Used,
    /// Unused, and kept until this time in seconds since 1970.
    Until(i64),
    /// The value cannot be parsed. An administrator meant something by it, so nobody gets the host.
    Unreadable(String),
}

impl Record {
    /// Decodes a value of the ConfigMap. `None` if it is malformed.
    #[must_use]
    pub fn read(value: &str) -> Option<Record> {
        let (namespace, tenure) = match value.split_whitespace().collect::<Vec<_>>()[..] {
            [namespace] => (namespace, RecordState::Granted),
            [namespace, "used"] => (namespace, RecordState::Used),
            [namespace, "until", time] => (namespace, RecordState::Until(time.parse::<Timestamp>().ok()?.as_second())),
            _ => return None,
        };
        text::is_name(namespace).then(|| Record { namespace: namespace.to_owned(), tenure })
    }

    fn text(&self) -> String {
        let Record { namespace, tenure } = self;
        match tenure {
            RecordState::Granted => namespace.clone(),
            RecordState::Used => format!("{namespace} used"),
            RecordState::Until(end) => {
                format!("{namespace} until {}", Timestamp::from_second(*end).unwrap_or_default())
            }
            RecordState::Unreadable(value) => value.clone(),
        }
    }
}

/// The expiry of an unused record. It differs from the stored time if the clock has jumped.
fn end_ms(until_s: i64, timers: Timers) -> i64 {
    timers.end_ms((until_s - RETENTION_S) * 1_000, RETENTION_S)
}

/// The key of a host's record. A ConfigMap key cannot be empty or contain a `*`.
#[must_use]
pub fn key_of(host: &str) -> String {
    if host.is_empty() { "_".to_owned() } else { host.replacen('*', "_", 1) }
}

fn host_of(key: &str) -> String {
    match key.strip_prefix('_') {
        Some("") => String::new(),
        Some(rest) => format!("*{rest}"),
        None => key.to_owned(),
    }
}

impl HostRecords {
    /// Reads the ConfigMap's data.
    #[must_use]
    pub fn read<'a>(data: impl IntoIterator<Item = (&'a String, &'a String)>) -> HostRecords {
        let record = |(key, value): (&String, &String)| {
            let host = host_of(key);
            let unreadable = || Record { namespace: String::new(), tenure: RecordState::Unreadable(value.clone()) };
            let record = Record::read(value).filter(|_| text::is_host(&host)).unwrap_or_else(unreadable);
            (host, record)
        };
        HostRecords(data.into_iter().map(record).collect())
    }

    /// The ConfigMap's data.
    #[must_use]
    pub fn to_data(&self) -> BTreeMap<String, String> {
        self.0.iter().map(|(host, record)| (key_of(host), record.text())).collect()
    }

    /// One sentence for each unreadable record.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let problem = |(host, record): (&String, &Record)| match &record.tenure {
            RecordState::Unreadable(value) => Some(format!(
                "found {} with the value {}: write a host in lower case as the key, and a namespace as the value. \
                 Until then no namespace gets this host",
                quoted(&key_of(host)),
                quoted(value)
            )),
            _ => None,
        };
        self.0.iter().filter_map(problem).collect()
    }

    /// The time at which the next record expires, in seconds since 1970.
    #[must_use]
    pub fn next_end_s(&self, timers: Timers) -> Option<i64> {
        let ends =
            self.0.values().filter_map(|it| if let RecordState::Until(end) = it.tenure { Some(end) } else { None });
        ends.map(|end| end_ms(end, timers) / 1_000).min()
    }

    /// The namespace that owns a host.
    #[must_use]
    pub fn owner(&self, host: &str) -> Option<&str> {
        self.0.get(host).map(|record| record.namespace.as_str())
    }

    /// Each host with its namespace.
    pub(crate) fn owners(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(host, record)| (host.as_str(), record.namespace.as_str()))
    }
}

/// Why a namespace does not get a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HostDenial {
    Taken,
    UnderWildcard,
    NotAlone,
    NamespaceIsFull,
    AllIsFull,
}

impl HostDenial {
    /// The reason and the message of the note (diagnostic). The message does not name the other namespace.
    fn explain(self, namespace: &str, host: &str) -> (&'static str, String) {
        let (reason, cause) = match self {
            HostDenial::Taken => ("HostTaken", "another namespace has the record"),
            HostDenial::UnderWildcard => ("HostTaken", "another namespace has the wildcard above it"),
            HostDenial::NotAlone => ("HostNeedsGrant", "other namespaces have routes too"),
            HostDenial::NamespaceIsFull => ("TooManyHosts", "the host records of that namespace have reached 128 KiB"),
            HostDenial::AllIsFull => ("TooManyHosts", "the host records of the cluster have reached 896 KiB"),
        };
        let message = format!(
            "the namespace {namespace} does not get {}, because {cause}. An administrator can run: minictl gateway give \
             '{}' {namespace}",
            text::describe_host(host),
            if host.is_empty() { "*" } else { host }
        );
        (reason, message)
    }
}

/// The records that the Ingresses need.
#[derive(Debug, Default)]
pub struct HostPlan {
    /// The records to store.
    pub records: HostRecords,
    /// The namespaces that own and use at least one host.
    with_routes: HashSet<String>,
    /// By namespace and host.
    refusals: HashMap<(String, String), HostDenial>,
}

impl HostPlan {
    /// Computes the plan. `ingresses` must be sorted [oldest first](Ingress::sort).
    #[must_use]
    pub fn new(stored: &HostRecords, ingresses: &[&Ingress], shared: &[SharedHost], timers: Timers) -> HostPlan {
        let claims =
            ingresses.iter().flat_map(|&ingress| ingress.claims().map(move |host| (&*ingress.namespace, host)));
        let claims = claims.chain(shared.iter().map(|requested| (&*requested.gateway.namespace, &*requested.host)));
        let mut plan = HostPlan { records: stored.clone(), ..HostPlan::default() };
        let mut used = HashSet::new();
        let mut requested_hosts = Vec::new();

        for (namespace, host) in claims {
            if stored.owner(host) == Some(namespace) {
                used.insert(host);
                plan.with_routes.insert(namespace.to_owned());
            } else {
                requested_hosts.push((namespace, host));
            }
        }

        plan.records.0.retain(|host, record| {
            match (&record.tenure, used.contains(host.as_str())) {
                (RecordState::Until(_), true) => record.tenure = RecordState::Used,
                (RecordState::Until(end), false) if !timers.is_ahead((end - RETENTION_S) * 1_000) => {
                    return end_ms(*end, timers) > timers.now_ms;
                }
                // Replace an expiry written while the clock was ahead. Otherwise every restart would start the
                // retention day again.
                (RecordState::Used | RecordState::Until(_), false) => {
                    record.tenure = RecordState::Until(timers.now_ms / 1_000 + RETENTION_S);
                }
                _ => {}
            }
            true
        });

        let mut usage = None;
        for (namespace, host) in requested_hosts {
            if let Err(refusal) = plan.take(namespace, host, &mut usage) {
                plan.refusals.insert((namespace.to_owned(), host.to_owned()), refusal);
            }
        }

        plan
    }

    /// Whether the gateway (the built-in ingress proxy) has something to serve once the records are stored.
    #[must_use]
    pub fn has_routes(&self) -> bool {
        !self.with_routes.is_empty()
    }

    /// The reason and the message of the note for a host that a namespace does not get.
    pub(crate) fn refusal(&self, namespace: &str, host: &str) -> Option<(&'static str, String)> {
        Some(self.refusals.get(&(namespace.to_owned(), host.to_owned()))?.explain(namespace, host))
    }

    /// Everything in the records and this plan that affects the routing table: each host with its owner, and with each
    /// namespace that was denied it.
    pub(crate) fn verdicts<'a>(&'a self, stored: &'a HostRecords) -> BTreeSet<(&'a str, &'a str, Option<HostDenial>)> {
        let refused = self.refusals.iter().map(|((namespace, host), refusal)| (&**host, &**namespace, Some(*refusal)));
        stored.owners().map(|(host, namespace)| (host, namespace, None)).chain(refused).collect()
    }

    fn take(&mut self, namespace: &str, host: &str, usage: &mut Option<RecordUsage>) -> Result<(), HostDenial> {
        if let Some(owner) = self.records.owner(host) {
            return if owner == namespace { Ok(()) } else { Err(HostDenial::Taken) };
        }
        if text::is_wildcard_or_catch_all(host) && self.with_routes.iter().any(|other| other != namespace) {
            return Err(HostDenial::NotAlone);
        }
        if text::wildcard_of(host).and_then(|it| self.records.owner(&it)).is_some_and(|owner| owner != namespace) {
            return Err(HostDenial::UnderWildcard);
        }

        usage.get_or_insert_with(|| RecordUsage::of(&self.records)).reserve(namespace, host, &mut self.records)?;
        self.records.0.insert(host.to_owned(), Record { namespace: namespace.to_owned(), tenure: RecordState::Used });
        self.with_routes.insert(namespace.to_owned());
        Ok(())
    }
}

/// The space that the records occupy.
#[derive(Default)]
struct RecordUsage {
    bytes: usize,
    namespaces: HashMap<String, NamespaceRecords>,
}

#[derive(Default)]
struct NamespaceRecords {
    /// Without the administrator's grants.
    bytes: usize,
    /// The expiry and host of each unused record. The last one expires first.
    unused: Vec<(i64, String)>,
}

/// What a host counts toward its namespace's limit.
#[must_use]
pub fn bytes_of(namespace: &str, host: &str) -> usize {
    host.len() + namespace.len() + RECORD_BYTES
}

impl RecordUsage {
    fn of(records: &HostRecords) -> RecordUsage {
        let mut usage = RecordUsage::default();
        for (host, Record { namespace, tenure }) in &records.0 {
            usage.bytes += bytes_of(namespace, host);
            if matches!(tenure, RecordState::Used | RecordState::Until(_)) {
                let share = usage.namespaces.entry(namespace.clone()).or_default();
                share.bytes += bytes_of(namespace, host);
                if let RecordState::Until(end) = tenure {
                    share.unused.push((*end, host.clone()));
                }
            }
        }

        usage.namespaces.values_mut().for_each(|share| share.unused.sort_by(|a, b| b.cmp(a)));
        usage
    }

    /// A namespace at its limit gives up its own unused records, so that short-lived hosts do not block it for a day.
    fn reserve(&mut self, namespace: &str, host: &str, records: &mut HostRecords) -> Result<(), HostDenial> {
        let share = self.namespaces.entry(namespace.to_owned()).or_default();
        let needed = bytes_of(namespace, host);
        while share.bytes + needed > NAMESPACE_BYTES {
            let (_, unused) = share.unused.pop().ok_or(HostDenial::NamespaceIsFull)?;
            records.0.remove(&unused);
            share.bytes -= bytes_of(namespace, &unused);
            self.bytes -= bytes_of(namespace, &unused);
        }

        if self.bytes + needed > ALL_BYTES {
            return Err(HostDenial::AllIsFull);
        }

        share.bytes += needed;
        self.bytes += needed;
        Ok(())
    }
}
