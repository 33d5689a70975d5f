//! A client of ACME (RFC 8555) that gets the certificate for one host.
//!
//! Each step follows from the state that the CA reports. So any API server can go on with a stored order.

mod failure;
mod messages;
mod transport;

use std::time::Duration;

use minipod_routing::table::{Certificate, Challenge};
use serde_json::json;
use tokio::{sync::OnceCell, time::sleep};

pub use failure::Failure;
use messages::{Account, Authorization, Directory, OrderState, Status};
use transport::{Answer, Session, Transport, encode};

use crate::{
    authority::Authority,
    leaf::{self, Pair},
    record::Order,
    settings::{Acme, Method},
};

/// The time limit of an attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(300);
/// The first and the longest pause between two looks at an order, in seconds. If the CA asks for a longer one, the
/// attempt ends.
const POLL_PAUSES: (i64, i64) = (1, 30);

/// Stores the progress of an attempt.
pub trait Journal: Send {
    /// Stores the order. With a challenge, it returns when the gateways answer that challenge.
    fn store(
        &mut self,
        order: &Order,
        challenge: Option<Challenge>,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// The client of one CA. Attempts that run at the same time share it, so that they create only one account.
pub struct Client {
    settings: Acme,
    key: Vec<u8>,
    login: OnceCell<Login>,
}

struct Login {
    transport: Transport,
    directory: Directory,
    account: String,
}

impl Client {
    /// Makes a client. It sends nothing before the first attempt.
    #[must_use]
    pub fn new(settings: &Acme, authority: &Authority) -> Client {
        Client { settings: settings.clone(), key: authority.account_key().to_vec(), login: OnceCell::new() }
    }

    /// Gets a certificate. It goes on with `order`, if there is one.
    ///
    /// # Errors
    /// When the CA cannot be reached or refuses, or the journal fails.
    pub async fn obtain(&self, host: &str, order: Option<Order>, journal: &mut impl Journal) -> Result<Pair, Failure> {
        let attempt = async {
            let Login { transport, directory, account } = self.login.get_or_try_init(|| self.log_in()).await?;
            let session = Session { transport, directory, account: Some(account), nonce: None };
            Attempt { session, host, method: self.settings.method }.run(order, journal).await
        };
        let late = || Failure::passing(format!("the CA has not finished within {} s", ATTEMPT_TIMEOUT.as_secs()));
        tokio::time::timeout(ATTEMPT_TIMEOUT, attempt).await.unwrap_or_else(|_| Err(late()))
    }

    /// Finds the account of the key, or creates it.
    async fn log_in(&self) -> Result<Login, Failure> {
        let transport = Transport::new(&self.settings, &self.key).map_err(Failure::lasting)?;
        let directory = transport.fetch_directory().await?;
        let contact: Vec<_> = self.settings.email.iter().map(|email| format!("mailto:{email}")).collect();
        let mut session = Session { transport: &transport, directory: &directory, account: None, nonce: None };
        let wish = json!({"termsOfServiceAgreed": true, "contact": contact});
        let answer = session.post(&directory.new_account, Some(&wish)).await?;
        let account = answer.location()?;
        // A CA ignores the contact in a request for an account that exists.
        if answer.json::<Account>()?.contact.unwrap_or_default() != contact {
            session.account = Some(&account);
            session.post(&account, Some(&json!({"contact": contact}))).await?;
        }
        Ok(Login { transport, directory, account })
    }
}

struct Attempt<'a> {
    session: Session<'a>,
    host: &'a str,
    method: Method,
}

impl Attempt<'_> {
    async fn run(&mut self, order: Option<Order>, journal: &mut impl Journal) -> Result<Pair, Failure> {
        let (order, mut answer) = match order {
            Some(order) => {
                let answer = self.session.post(&order.url, None).await?;
                (order, answer)
            }
            None => self.create(journal).await?,
        };
        let (mut has_answered, mut has_requested) = (false, false);
        let mut pause = POLL_PAUSES.0;
        loop {
            let state: OrderState = answer.json()?;
            match state.status {
                Status::Valid => return self.download(state, order).await,
                Status::Invalid => return Err(self.refusal(state).await),
                Status::Pending if !has_answered => {
                    self.answer_challenge(&state, &order, journal).await?;
                    has_answered = true;
                }
                Status::Ready if !has_requested => {
                    let request = json!({"csr": encode(leaf::signing_request(self.host, &order.key)?)});
                    answer = self.session.post(&state.finalize, Some(&request)).await?;
                    (has_requested, pause) = (true, POLL_PAUSES.0);
                    continue;
                }
                _ => {}
            }
            let demanded_pause = answer.demanded_pause();
            if demanded_pause > POLL_PAUSES.1 {
                return Err(Failure { demanded_pause, ..Failure::passing("the CA needs more time for the order") });
            }
            sleep(Duration::from_secs(pause.max(demanded_pause).unsigned_abs())).await;
            pause = (pause * 2).min(POLL_PAUSES.1);
            answer = self.session.post(&order.url, None).await?;
        }
    }

    async fn create(&mut self, journal: &mut impl Journal) -> Result<(Order, Answer), Failure> {
        let wish = json!({"identifiers": [{"type": "dns", "value": self.host}]});
        let answer = self.session.post(&self.session.directory.new_order, Some(&wish)).await?;
        let order = Order { url: answer.location()?, key: rcgen::KeyPair::generate()?.serialize_pem() };
        journal.store(&order, None).await?;
        Ok((order, answer))
    }

    /// An order for one name has one authorization.
    async fn authorization(&mut self, state: &OrderState) -> Result<Authorization, Failure> {
        let url =
            state.authorizations.first().ok_or_else(|| Failure::lasting("the CA's order has no authorization"))?;
        self.session.post(url, None).await?.json()
    }

    async fn answer_challenge(
        &mut self,
        state: &OrderState,
        order: &Order,
        journal: &mut impl Journal,
    ) -> Result<(), Failure> {
        let authorization = self.authorization(state).await?;
        if authorization.status != Status::Pending {
            return Ok(());
        }
        let name = self.method.name();
        let Some(offer) = authorization.challenges.into_iter().find(|offer| offer.r#type == name) else {
            return Err(Failure::lasting(format!("the CA does not offer the challenge {name}; change acme-challenge")));
        };
        journal.store(order, Some(self.challenge(offer.token)?)).await?;
        if offer.status == Status::Pending {
            self.session.post(&offer.url, Some(&json!({}))).await?;
        }
        Ok(())
    }

    fn challenge(&self, token: String) -> Result<Challenge, Failure> {
        // The token becomes a part of a path and of a page.
        let is_plain = token.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_');
        if !is_plain || !(1..=256).contains(&token.len()) {
            return Err(Failure::lasting(format!("the CA's token is invalid: {token}")));
        }
        let host = self.host.to_owned();
        let answer = format!("{token}.{}", self.session.transport.thumbprint());
        Ok(match self.method {
            Method::Http => Challenge { host, token, answer, certificate: None },
            Method::TlsAlpn => {
                let Pair { chain, key } = leaf::for_challenge(&host, &answer, jiff::Timestamp::now().as_second())?;
                let certificate = Certificate { name: format!("challenge/{host}"), chain, key };
                Challenge { host, certificate: Some(certificate), ..Challenge::default() }
            }
        })
    }

    /// The reason of an invalid order. The challenge has a more exact one than the order.
    async fn refusal(&mut self, state: OrderState) -> Failure {
        let offers = self.authorization(&state).await.map(|it| it.challenges).unwrap_or_default();
        Failure::lasting(match offers.into_iter().find_map(|offer| offer.error) {
            Some(problem) => format!("the CA could not check the host: {problem}"),
            None => format!("the CA has given the order up: {}", state.error.unwrap_or_default()),
        })
    }

    async fn download(&mut self, state: OrderState, order: Order) -> Result<Pair, Failure> {
        let url = state.certificate.ok_or_else(|| Failure::lasting("the CA's order has no certificate"))?;
        let chain = String::from_utf8(self.session.post(&url, None).await?.body).unwrap_or_default();
        let pair = Pair { chain, key: order.key };
        match pair.validity(self.host) {
            Some(_) => Ok(pair),
            None => Err(Failure::lasting("the CA's certificate is damaged, or not for this host and its key")),
        }
    }
}
