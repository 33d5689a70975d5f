//! An ACME (RFC 8555) client that gets the certificate for one host.
//!
//! Each step follows from the state that the CA reports. So any API server can resume a stored order. A host's *record*
//! is the contents of its certificate Secret.

mod dns;
mod error;
mod messages;
mod transport;
mod update;

use std::time::Duration;

use jiff::Timestamp;
use minipod_routing::table::{Certificate, Challenge};
use ring::digest::{SHA256, digest};
use serde_json::json;
use tokio::{sync::OnceCell, time::sleep};

pub use error::AcmeError;
use messages::{Account, Authorization, Directory, NewAccount, NewOrder, OrderState, RenewalInfo, Status};
use transport::{AcmeResponse, Session, Transport, encode};
use update::Change;

use crate::{
    leaf::{self, CertificatePair},
    record::{CertificateRecord, Order},
    settings::{AcmeSettings, ChallengeType},
    site_ca::SiteCa,
};

/// The timeout of an attempt, excluding the wait for DNS propagation.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(300);
/// The initial interval between polls of an order.
const INITIAL_POLL_INTERVAL_S: i64 = 1;
/// The longest interval between polls. If the CA asks for a longer one, the attempt is abandoned.
const MAX_POLL_INTERVAL_S: i64 = 30;

/// Stores the progress of an attempt.
pub trait Journal: Send {
    /// Stores the order. Given a challenge, it returns once the gateways (the ingress proxies on the nodes) serve the
    /// response.
    fn store(
        &mut self,
        order: &Order,
        challenge: Option<Challenge>,
    ) -> impl Future<Output = Result<(), AcmeError>> + Send;
}

/// The client for one CA. Concurrent attempts share it, so that they create only one account.
pub struct Client {
    settings: AcmeSettings,
    key: Vec<u8>,
    server: OnceCell<(Transport, Directory)>,
    /// The URL of the account.
    account: OnceCell<String>,
}

/// The window in which a CA wants a certificate renewed (ARI, RFC 9773), in seconds since 1970.
#[derive(Debug, Clone, Copy)]
pub struct RenewalWindow {
    pub(crate) start: i64,
    pub(crate) end: i64,
    /// The `Retry-After` header, in seconds.
    pub(crate) retry_after: i64,
}

impl Client {
    /// Creates a client with the account key that is stored with `ca`. It sends nothing before the first attempt.
    #[must_use]
    pub fn new(settings: &AcmeSettings, ca: &SiteCa) -> Client {
        let key = ca.account_key().to_vec();
        Client { settings: settings.clone(), key, server: OnceCell::new(), account: OnceCell::new() }
    }

    /// Gets a new certificate for a record. It resumes the record's order, if there is one.
    ///
    /// # Errors
    /// When the CA cannot be reached or refuses, the DNS cannot be changed, or the journal fails.
    pub async fn obtain(
        &self,
        record: &CertificateRecord,
        journal: &mut impl Journal,
    ) -> Result<CertificatePair, AcmeError> {
        let settings = &self.settings;
        let host = record.host.as_str();
        let mut proof = record.order().and_then(|order| order.proof.clone());
        let attempt = async {
            let (transport, directory) = self.server().await?;
            let account = self.account.get_or_try_init(|| self.find_or_create_account()).await?;
            let session = Session { transport, directory, account: Some(account), nonce: None };
            Attempt { session, host, settings, proof: &mut proof }.run(record, journal).await
        };

        let limit = ATTEMPT_TIMEOUT + dns_wait(settings);
        let late = || AcmeError::transient(format!("the CA has not finished within {} s", limit.as_secs()));
        let outcome = tokio::time::timeout(limit, attempt).await.unwrap_or_else(|_| Err(late()));
        if let Some(proof) = proof.filter(|_| !outcome.as_ref().is_err_and(|failure| failure.keeps_order)) {
            // A leftover TXT record validates no other order, so failing to remove it must not cost the certificate.
            let _ = dns::change(settings, host, &proof, Change::Remove).await;
        }

        outcome
    }

    /// Asks the CA when to renew one of its certificates. Returns `None` if the CA does not support ARI.
    ///
    /// # Errors
    /// When the CA cannot be reached, rejects the request, or returns no valid window.
    pub async fn advice(&self, pair: &CertificatePair) -> Result<Option<RenewalWindow>, AcmeError> {
        let (transport, directory) = self.server().await?;
        let Some((url, id)) = directory.renewal_info.as_ref().zip(pair.id()) else { return Ok(None) };
        let response =
            transport.get_renewal_info(&self.settings, &format!("{}/{id}", url.trim_end_matches('/'))).await?;
        let window = response.json::<RenewalInfo>()?.suggested_window;
        match [window.start, window.end].map(|time| time.parse().map(Timestamp::as_second)) {
            [Ok(start), Ok(end)] if start < end => {
                Ok(Some(RenewalWindow { start, end, retry_after: response.retry_after() }))
            }
            _ => Err(AcmeError::permanent("the CA's window for the renewal is invalid")),
        }
    }

    async fn server(&self) -> Result<&(Transport, Directory), AcmeError> {
        let connect = || async {
            let transport = Transport::new(&self.settings, &self.key).map_err(AcmeError::permanent)?;
            let directory = transport.get(&self.settings.directory).await?.json()?;
            Ok((transport, directory))
        };
        // A proxy in front of an unavailable CA can return anything, and this request counts against no rate limit.
        self.server.get_or_try_init(connect).await.map_err(|failure| AcmeError { keeps_order: true, ..failure })
    }

    /// Finds the account for the key, or creates it.
    async fn find_or_create_account(&self) -> Result<String, AcmeError> {
        let (transport, directory) = self.server().await?;
        let contact: Vec<_> = self.settings.email.iter().map(|email| format!("mailto:{email}")).collect();
        let mut session = Session { transport, directory, account: None, nonce: None };
        let binding = self.settings.external_account.as_ref().map(|it| transport.binding(it, &directory.new_account));
        let order_request =
            NewAccount { terms_of_service_agreed: true, contact: &contact, external_account_binding: binding };
        let response = session.post(&directory.new_account, Some(&json!(order_request))).await?;
        let account = response.location()?;

        // A CA ignores the contact in a request for an account that exists.
        if response.json::<Account>()?.contact.unwrap_or_default() != contact {
            session.account = Some(&account);
            session.post(&account, Some(&json!({"contact": contact}))).await?;
        }
        Ok(account)
    }
}

fn dns_wait(settings: &AcmeSettings) -> Duration {
    settings.dns.as_ref().map_or(Duration::ZERO, |dns| dns.wait)
}

struct Attempt<'a> {
    session: Session<'a>,
    host: &'a str,
    settings: &'a AcmeSettings,
    /// The value of the TXT record that the order may have in the DNS.
    proof: &'a mut Option<String>,
}

impl Attempt<'_> {
    async fn run(
        &mut self,
        record: &CertificateRecord,
        journal: &mut impl Journal,
    ) -> Result<CertificatePair, AcmeError> {
        let (order, mut response) = match record.order() {
            Some(order) => (order.clone(), self.session.post(&order.url, None).await?),
            None => self.create(record, journal).await?,
        };

        let mut has_answered = false;
        let mut has_requested = false;
        let mut delay = INITIAL_POLL_INTERVAL_S;
        loop {
            let state: OrderState = response.json()?;
            match state.status {
                Status::Valid => return self.download(state, order).await,
                Status::Invalid => return Err(self.refusal(state).await),
                Status::Pending if !has_answered => {
                    self.answer_challenge(&state, &order, journal).await?;
                    has_answered = true;
                }
                Status::Ready if !has_requested => {
                    let request = json!({"csr": encode(leaf::signing_request(self.host, &order.key)?)});
                    response = self.session.post(&state.finalize, Some(&request)).await?;
                    (has_requested, delay) = (true, INITIAL_POLL_INTERVAL_S);
                    continue;
                }
                _ => {}
            }

            let retry_after = response.retry_after();
            if retry_after > MAX_POLL_INTERVAL_S {
                return Err(AcmeError { retry_after, ..AcmeError::transient("the CA needs more time for the order") });
            }

            sleep(Duration::from_secs(delay.max(retry_after).unsigned_abs())).await;
            delay = (delay * 2).min(MAX_POLL_INTERVAL_S);
            response = self.session.post(&order.url, None).await?;
        }
    }

    async fn create(
        &mut self,
        record: &CertificateRecord,
        journal: &mut impl Journal,
    ) -> Result<(Order, AcmeResponse), AcmeError> {
        let directory = self.session.directory;
        let profile = self.settings.profile.as_deref();
        let offered: Vec<_> = directory.meta.iter().flat_map(|meta| &meta.profiles).flat_map(|it| it.keys()).collect();

        // A CA without profiles would ignore the field.
        if let Some(profile) = profile.filter(|profile| !offered.iter().any(|name| name == profile)) {
            return Err(AcmeError::permanent(format!("acme-profile is {profile}, but the CA offers {offered:?}")));
        }

        let is_renewal = directory.renewal_info.is_some() && record.validity_from(&self.settings.directory).is_some();
        let replaces = record.pair.id().filter(|_| is_renewal);
        let mut order_request =
            NewOrder { identifiers: json!([{"type": "dns", "value": self.host}]), profile, replaces };
        let mut response = self.session.post(&directory.new_order, Some(&json!(order_request))).await;

        // A CA refuses to replace a certificate twice, or for another account.
        if response.as_ref().is_err_and(|failure| !failure.keeps_order) && order_request.replaces.take().is_some() {
            response = self.session.post(&directory.new_order, Some(&json!(order_request))).await;
        }

        let response = response?;
        let order = Order {
            url: response.location()?,
            key: rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem(),
            proof: None,
        };
        journal.store(&order, None).await?;
        Ok((order, response))
    }

    /// An order for one name has one authorization.
    async fn authorization(&mut self, state: &OrderState) -> Result<Authorization, AcmeError> {
        let url =
            state.authorizations.first().ok_or_else(|| AcmeError::permanent("the CA's order has no authorization"))?;
        self.session.post(url, None).await?.json()
    }

    async fn answer_challenge(
        &mut self,
        state: &OrderState,
        order: &Order,
        journal: &mut impl Journal,
    ) -> Result<(), AcmeError> {
        let authorization = self.authorization(state).await?;
        if authorization.status != Status::Pending {
            return Ok(());
        }

        let name = self.settings.method_for(self.host).name();
        let Some(offer) = authorization.challenges.into_iter().find(|offer| offer.r#type == name) else {
            return Err(AcmeError::permanent(format!(
                "the CA does not offer the challenge {name}; change acme-challenge"
            )));
        };

        self.publish(offer.token, order, journal).await?;
        if offer.status == Status::Pending {
            self.session.post(&offer.url, Some(&json!({}))).await?;
        }
        Ok(())
    }

    /// Publishes the challenge response, and returns once the CA can find it.
    async fn publish(&mut self, token: String, order: &Order, journal: &mut impl Journal) -> Result<(), AcmeError> {
        // The token becomes part of a URL path and a response body.
        let is_plain = token.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_');
        if !is_plain || !(1..=256).contains(&token.len()) {
            return Err(AcmeError::permanent(format!("the CA's token is invalid: {token}")));
        }

        let host = self.host.to_owned();
        let answer = format!("{token}.{}", self.session.transport.thumbprint());
        let challenge = match self.settings.method_for(&host) {
            ChallengeType::Http => Challenge { host, token, answer, certificate: None },
            ChallengeType::TlsAlpn => {
                let now = Timestamp::try_from(minipod_clock::now()).map_or(0, Timestamp::as_second);
                let CertificatePair { chain, key } = leaf::for_challenge(&host, &answer, now)?;
                let certificate = Certificate { name: format!("challenge/{host}"), chain, key };
                Challenge { host, certificate: Some(certificate), ..Challenge::default() }
            }
            ChallengeType::Dns => {
                let proof = self.proof.insert(encode(digest(&SHA256, answer.as_bytes())));
                journal.store(&Order { proof: Some(proof.clone()), ..order.clone() }, None).await?;
                dns::change(self.settings, &host, proof, Change::Add).await?;
                sleep(dns_wait(self.settings)).await;
                return Ok(());
            }
        };
        journal.store(order, Some(challenge)).await
    }

    /// Why an order is invalid. The challenge's error is more specific than the order's.
    async fn refusal(&mut self, state: OrderState) -> AcmeError {
        let offers = self.authorization(&state).await.map(|it| it.challenges).unwrap_or_default();
        AcmeError::permanent(match offers.into_iter().find_map(|offer| offer.error) {
            Some(problem) => format!("the CA could not check the host: {problem}"),
            None => format!("the CA has given the order up: {}", state.error.unwrap_or_default()),
        })
    }

    async fn download(&mut self, state: OrderState, order: Order) -> Result<CertificatePair, AcmeError> {
        let url = state.certificate.ok_or_else(|| AcmeError::permanent("the CA's order has no certificate"))?;
        let chain = String::from_utf8(self.session.post(&url, None).await?.body).unwrap_or_default();
        let pair = CertificatePair { chain, key: order.key };
        match pair.validity(self.host) {
            Some(_) => Ok(pair),
            None => Err(AcmeError::permanent("the CA's certificate is damaged, or not for this host and its key")),
        }
    }
}
