//! Runs ACME orders for the *sites* (host names) that the gateway, the built-in ingress proxy, serves. An attempt can
//! be cancelled at any time: the order is stored in the Secret, and the next attempt resumes it. `chain` is the API
//! server's write pipeline, not a certificate chain.

use std::{collections::HashMap, sync::Arc, time::Duration};

use minipod_apiserver_certificates::{
    AcmeSettings, CertificateRecord, CertificateStep, Order,
    acme::{AcmeError, Client, Journal},
};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::chain::WriteChain;
use minipod_routing::table::Challenge;
use tokio::task::{AbortHandle, JoinSet};

use super::{
    inputs::{PlanInputs, RequiredCertificates},
    secrets::{ManagedSecret, Site},
};

/// The maximum number of concurrent attempts.
const MAX_CONCURRENT_ORDERS: usize = 4;
/// The time for a challenge to reach all gateways, which usually takes milliseconds. For the cluster's first route,
/// they must also start up. A CA checks only once, and counts the failures.
const CHALLENGE_PROPAGATION_DELAY: Duration = Duration::from_secs(5);

/// The attempts in progress.
#[derive(Default)]
pub(super) struct Orders {
    tasks: JoinSet<()>,
    /// By host.
    running: HashMap<String, AbortHandle>,
    /// The ACME client that the attempts share, with its settings and the id of the built-in CA that holds its account
    /// key.
    client: Option<(AcmeSettings, String, Arc<Client>)>,
}

impl Orders {
    pub fn is_busy(&self) -> bool {
        !self.running.is_empty()
    }

    pub fn has(&self, host: &str) -> bool {
        self.running.contains_key(host)
    }

    /// Cancels the attempts that are no longer required, or all if there are no inputs.
    pub fn keep(&mut self, inputs: Option<&PlanInputs>, required: &RequiredCertificates) {
        self.running.retain(|host, task| {
            let is_current = inputs.zip(self.client.as_ref()).is_some_and(|(inputs, (acme, id, _))| {
                inputs.planner(0).usable_acme(host).is_some_and(|it| it.fingerprint() == acme.fingerprint())
                    && inputs.authority.id() == id
            });
            let is_wanted = is_current && required.hosts.contains_key(host);
            if !is_wanted {
                task.abort();
            }
            is_wanted
        });
        if self.running.is_empty() {
            self.client = None;
        }
    }

    /// Starts as many of these attempts as the concurrency limit allows.
    pub fn start(
        &mut self,
        chain: &Arc<WriteChain>,
        inputs: &Arc<PlanInputs>,
        mut due: Vec<(Site, Arc<ManagedSecret>, CertificateStep)>,
    ) {
        let Some(acme) = &inputs.settings.acme else { return };
        // Hosts that keep failing must not delay the others.
        due.sort_by_key(|(_, own, step)| {
            (*step == CertificateStep::FetchRenewalInfo, !own.record.is_ordering(), own.record.attempts())
        });
        for (site, own, step) in due.into_iter().take(MAX_CONCURRENT_ORDERS.saturating_sub(self.running.len())) {
            let (.., client) = self.client.get_or_insert_with(|| {
                (acme.clone(), inputs.authority.id().to_owned(), Arc::new(Client::new(acme, &inputs.authority)))
            });
            let host = site.host.clone();
            let attempt = OrderAttempt { chain: Arc::clone(chain), inputs: Arc::clone(inputs), site, own };
            self.running.insert(host, self.tasks.spawn(attempt.run(step, acme.clone(), Arc::clone(client))));
        }
    }

    /// Waits until an attempt finishes, and returns its host. Cancel safe.
    pub async fn ended(&mut self) -> String {
        while let Some(ended) = self.tasks.join_next_with_id().await {
            let id = ended.map_or_else(|error| error.id(), |(id, ())| id);
            if let Some((host, _)) = self.running.extract_if(|_, task| task.id() == id).next() {
                return host;
            }
        }
        std::future::pending().await
    }
}

struct OrderAttempt {
    chain: Arc<WriteChain>,
    inputs: Arc<PlanInputs>,
    site: Site,
    /// The Secret after this attempt's last write.
    own: Arc<ManagedSecret>,
}

impl OrderAttempt {
    async fn run(mut self, step: CertificateStep, acme: AcmeSettings, client: Arc<Client>) {
        let written = if step == CertificateStep::FetchRenewalInfo {
            self.fetch_renewal_info(&client).await
        } else {
            self.obtain(&acme, &client).await
        };
        if let Err(error) = written {
            tracing::debug!(host = self.site.host, %error, "an attempt to get a certificate goes on later");
        }
    }

    async fn fetch_renewal_info(&mut self, client: &Client) -> Result<(), ApiError> {
        let answer = client.advice(&self.own.record.pair).await;
        tracing::debug!(host = self.site.host, ?answer, "the CA was asked for the time of the renewal");
        self.write(self.inputs.planner(self.now()).with_renewal_info(self.own.record.clone(), answer)).await
    }

    async fn obtain(&mut self, acme: &AcmeSettings, client: &Client) -> Result<(), ApiError> {
        self.write(self.inputs.planner(self.now()).begin(self.own.record.clone(), acme)).await?;
        let host = self.site.host.clone();
        let begun = Arc::clone(&self.own);
        let outcome = client.obtain(&begun.record, self).await;
        let record = self.inputs.planner(self.now()).end(self.own.record.clone(), outcome);
        match &record.problem {
            Some(problem) => tracing::warn!(host, problem, "the host has got no certificate by ACME"),
            None => tracing::info!(host, "the host has got a certificate by ACME"),
        }

        self.write(record).await
    }

    fn now(&self) -> i64 {
        self.chain.registry.now().seconds
    }

    async fn write(&mut self, record: CertificateRecord) -> Result<(), ApiError> {
        self.own = Arc::new(self.site.store(&self.chain, Some(&self.own), record).await?);
        Ok(())
    }
}

impl Journal for OrderAttempt {
    async fn store(&mut self, order: &Order, challenge: Option<Challenge>) -> Result<(), AcmeError> {
        let has_challenge = challenge.is_some();
        let written = self.write(self.own.record.clone().with_order(order.clone(), challenge)).await;
        written.map_err(|error| AcmeError::transient(format!("the order cannot be stored: {error}")))?;
        if has_challenge {
            tokio::time::sleep(CHALLENGE_PROPAGATION_DELAY).await;
        }
        Ok(())
    }
}
