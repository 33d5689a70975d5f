//! Issues and renews TLS certificates for the *sites* (host names) that the ingress gateway serves, unless users supply
//! their own. The logic is in [`minipod_apiserver_certificates`].
//!
//! | file | purpose |
//! |---|---|
//! | `inputs.rs` | reads the required hosts, the settings and the CA |
//! | `secrets.rs` | reads and writes the Secrets, and records events |
//! | `orders.rs` | runs ACME orders, and fetches renewal information (ARI) |
//!
//! Only the leader writes. Each write is conditional on the resourceVersion, and every order starts with a write, so a
//! stalled former leader cannot duplicate an order.

mod inputs;
mod orders;
mod secrets;

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use minipod_apiserver_cache::{ChangeListener, States};
use minipod_apiserver_certificates::{CertificateStep, HostLimit, retire};
use minipod_apiserver_gateway_rules::hosts;
use minipod_apiserver_nodes::gateway::GatewayTables;
use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_runtime::LeaderElection;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::chain::WriteChain;
use minipod_proto::Kind;
use minipod_routing::{
    NAMESPACE, SETTINGS,
    certificate_names::{CA_CONFIG_MAP, CREDENTIALS, SECRET_PREFIX},
};

use inputs::{PlanInputs, RequiredCertificates};
use orders::Orders;
use secrets::{ManagedSecret, Secrets, Site};

/// Changes within this window are batched into one plan (reconcile pass).
const DEBOUNCE: Duration = Duration::from_millis(50);
/// How often leadership is renewed while work is running or pending.
const TICK: Duration = Duration::from_millis(500);
/// The longest sleep. Certificate deadlines are in wall clock time, and that clock may be adjusted meanwhile.
const MAX_SLEEP: Duration = Duration::from_secs(60);
/// The delay for a host after a failed write or an order attempt, which lets the cache catch up.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The delay after a write failure that only an administrator can fix.
const LONG_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The maximum number of writes in one plan. They run concurrently.
const WRITES_AT_ONCE: usize = 32;
/// Unused certificates count toward the same limit as the host records of their namespace.
const HOST_LIMIT: HostLimit = HostLimit { max_bytes: hosts::NAMESPACE_BYTES, bytes_of: hosts::bytes_of };

/// Manages the certificates. It watches nothing and writes nothing in a cluster that has never had a route.
///
/// `chain` is the API server's write pipeline (admission, validation and storage), not a certificate chain. `tables`
/// delivers each new version of the gateway's routing table.
pub async fn run(chain: Arc<WriteChain>, pki: SharedPki, mut tables: GatewayTables, lead: Arc<impl LeaderElection>) {
    let cluster_key = pki.wait().await.authority.key();
    let cache = Arc::clone(&chain.registry.cache);
    let mut required = RequiredCertificates::next(&mut tables, None).await;
    while required.hosts.is_empty() && secrets::candidates(&cache).is_empty() {
        required = RequiredCertificates::next(&mut tables, Some(&required)).await;
    }

    let change_listener = cache.follow(|kind, _| matches!(kind, Kind::Secret | Kind::ConfigMap | Kind::Ingress));
    let mut manager = CertificateManager {
        chain,
        cluster_key,
        secrets: Secrets::default(),
        orders: Orders::default(),
        paused: HashMap::new(),
        warned: BTreeSet::new(),
    };

    loop {
        let sleep = Box::pin(manager.work(&required, &*lead)).await;
        // All arms are cancel safe.
        tokio::select! {
            new = RequiredCertificates::next(&mut tables, Some(&required)) => required = new,
            () = until_own_object_changes(&change_listener) => {}
            host = manager.orders.ended() => manager.pause(host, RETRY_DELAY),
            () = tokio::time::sleep(sleep) => {}
        }
        tokio::time::sleep(DEBOUNCE).await;
    }
}

async fn until_own_object_changes(change_listener: &ChangeListener) {
    let matters = |(before, after): &States| {
        after.as_ref().or(before.as_ref()).is_some_and(|entry| {
            let name = entry.key.strip_prefix(NAMESPACE).and_then(|rest| rest.strip_prefix('/'));
            let is_ingress = entry.object.stored_kind() == Kind::Ingress;
            let inputs = [SETTINGS, CA_CONFIG_MAP, CREDENTIALS];
            name.is_some_and(|it| is_ingress || inputs.contains(&it) || it.starts_with(SECRET_PREFIX))
        })
    };
    while change_listener.next().await.is_some_and(|changes| !changes.iter().any(matters)) {}
}

struct CertificateManager {
    chain: Arc<WriteChain>,
    /// The PEM key of the cluster CA, which signs client certificates.
    cluster_key: String,
    secrets: Secrets,
    orders: Orders,
    /// The hosts in back-off, each with its expiry.
    paused: HashMap<String, Instant>,
    /// The warnings that were recorded and still apply.
    warned: BTreeSet<Warning>,
}

/// An event about a ConfigMap or an Ingress.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Warning {
    kind: Kind,
    key: String,
    reason: &'static str,
    message: String,
}

/// The work that is due.
#[derive(Default)]
struct Plan {
    writes: Vec<(Site, Option<Arc<ManagedSecret>>, CertificateStep)>,
    orders: Vec<(Site, Arc<ManagedSecret>, CertificateStep)>,
    warnings: BTreeSet<Warning>,
    /// The next time at which work is due, in seconds since 1970.
    wake: Option<i64>,
}

impl CertificateManager {
    fn pause(&mut self, host: String, delay: Duration) {
        self.paused.insert(host, Instant::now() + delay);
    }

    /// Does the work that is due. Returns the time until the next call.
    async fn work(&mut self, required: &RequiredCertificates, lead: &impl LeaderElection) -> Duration {
        let chain = Arc::clone(&self.chain);
        let now = chain.registry.now().seconds;
        let inputs = match PlanInputs::read(&chain.registry.cache, &self.cluster_key, required, now) {
            Ok(inputs) => inputs.map(Arc::new),
            Err(error) => {
                tracing::warn!(error, "the CA for sites cannot be made");
                return MAX_SLEEP;
            }
        };
        let may_lead = lead.may_lead();
        self.orders.keep(inputs.as_deref().filter(|_| may_lead), required);
        self.paused.retain(|_, until| *until > Instant::now());
        let plan = self.plan(required, inputs.as_deref(), now);
        self.warned.retain(|warning| plan.warnings.contains(warning));

        let new_ca = inputs.as_ref().and_then(|inputs| inputs.new_ca.clone());
        let has_work = new_ca.is_some() || !plan.writes.is_empty() || !plan.orders.is_empty() || self.orders.is_busy();
        if has_work && !(may_lead && lead.confirm().await) {
            // The first call only acquires leadership. The next plan will see the previous leader's writes.
            return if lead.may_lead() { DEBOUNCE } else { TICK };
        }
        for warning in plan.warnings.into_iter().filter(|_| may_lead) {
            if self.warned.insert(warning.clone()) {
                secrets::record_event(&chain, warning.kind, &warning.key, ("Warning", warning.reason, warning.message));
            }
        }
        if let Some(config_map) = new_ca {
            // The CA signs nothing before the cache has it, because another server may have stored another key.
            return match inputs::store_ca(&chain, config_map).await {
                Err(error) if is_permanent(&error) => {
                    tracing::warn!(%error, "no host gets a certificate, because {CA_CONFIG_MAP} cannot be written");
                    LONG_RETRY_DELAY
                }
                _ => RETRY_DELAY,
            };
        }

        let writes = plan.writes.into_iter().take(WRITES_AT_ONCE).map(|(site, managed, step)| {
            let chain = &chain;
            let inputs = inputs.as_deref();
            async move { (write(chain, inputs, &site, managed.as_deref(), step).await, site) }
        });
        for (written, site) in join_all(writes.collect::<Vec<_>>()).await {
            let Err(error) = written else { continue };
            tracing::debug!(host = site.host, %error, "a certificate is stored later");
            if is_permanent(&error) {
                site.warn(&chain, &format!("the Secret cannot be written: {error}"));
            }
            self.pause(site.host, if is_permanent(&error) { LONG_RETRY_DELAY } else { RETRY_DELAY });
        }
        if let Some(inputs) = &inputs {
            self.orders.start(&chain, inputs, plan.orders);
        }
        if has_work || !self.paused.is_empty() {
            return TICK;
        }
        let seconds = plan.wake.map_or(u64::MAX, |wake| wake.saturating_sub(now).unsigned_abs());
        Duration::from_secs(seconds).min(MAX_SLEEP)
    }

    fn plan(&mut self, required: &RequiredCertificates, inputs: Option<&PlanInputs>, now: i64) -> Plan {
        self.secrets.refresh(&self.chain.registry.cache);
        let mut plan = Plan::default();
        for message in inputs.iter().flat_map(|inputs| inputs.settings.problems.clone()) {
            let key = format!("{NAMESPACE}/{SETTINGS}");
            plan.warnings.insert(Warning { kind: Kind::ConfigMap, key, reason: "InvalidSetting", message });
        }

        let is_used = |host: &str| required.hosts.contains_key(host);
        let surplus = HOST_LIMIT.surplus(self.secrets.records(), is_used);
        let unused = self.secrets.records().map(|record| record.host.as_str()).filter(|host| !is_used(host));
        for host in required.hosts.keys().map(String::as_str).chain(unused) {
            let ingresses = required.hosts.get(host);
            let managed = match self.secrets.find(host) {
                Ok(managed) => managed,
                Err(message) => {
                    let kind = Kind::Ingress;
                    let reason = secrets::FAILED;
                    let warning = |key: &String| Warning { kind, key: key.clone(), reason, message: message.clone() };
                    plan.warnings.extend(ingresses.into_iter().flatten().map(warning));
                    continue;
                }
            };

            if self.paused.contains_key(host) || self.orders.has(host) {
                continue;
            }

            let step = match (inputs.filter(|_| ingresses.is_some()), &managed) {
                (Some(inputs), _) => inputs.planner(now).decide(managed.as_ref().map(|managed| &managed.record)),
                (None, Some(_)) if surplus.contains(host) => CertificateStep::Delete,
                (None, Some(managed)) => retire(&managed.record, minipod_clock::Timers::now()),
                (None, None) => continue,
            };

            let site = || Site { host: host.to_owned(), ingresses: ingresses.cloned().unwrap_or_default() };
            match (step, managed) {
                (CertificateStep::Wait(time), _) => plan.wake = Some(time.min(plan.wake.unwrap_or(time))),
                (step @ (CertificateStep::Order | CertificateStep::FetchRenewalInfo), Some(managed)) => {
                    plan.orders.push((site(), managed, step))
                }
                (step, managed) => plan.writes.push((site(), managed, step)),
            }
        }

        // Deletions come first, or a steady stream of new hosts would postpone them forever.
        plan.writes.sort_by_key(|(_, _, step)| *step != CertificateStep::Delete);
        plan
    }
}

/// Performs a step that needs one write.
async fn write(
    chain: &WriteChain,
    inputs: Option<&PlanInputs>,
    site: &Site,
    managed: Option<&ManagedSecret>,
    step: CertificateStep,
) -> Result<(), ApiError> {
    let record = match (step, inputs, managed) {
        (CertificateStep::Delete, _, Some(managed)) => return secrets::delete(chain, managed).await,
        (CertificateStep::Store(record), ..) => *record,
        (CertificateStep::Issue, Some(inputs), _) => {
            let issued =
                inputs.planner(chain.registry.now().seconds).issue(&site.host, managed.map(|managed| &managed.record));
            issued.map_err(|error| ApiError::invalid_request(error.to_string()))?
        }
        _ => return Ok(()),
    };
    site.store(chain, managed, record).await.map(drop)
}

/// Whether a write fails until an administrator acts, because of a quota, a policy or an immutable object.
fn is_permanent(error: &ApiError) -> bool {
    matches!(
        error,
        ApiError::Invalid(_)
            | ApiError::Refused { .. }
            | ApiError::Forbidden(_)
            | ApiError::ForbiddenBecause { .. }
            | ApiError::Denied(_)
    )
}
