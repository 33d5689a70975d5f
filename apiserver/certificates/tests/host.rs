//! One host with its record, as the API server's task treats it.

use std::collections::BTreeMap;

use minipod_apiserver_certificates::{
    Authority, Order, Record, Settings, Situation, Step,
    acme::{Client, Failure, Journal},
};
use minipod_routing::table::Challenge;
use tokio::sync::watch;

pub const NAME: &str = "shop.example.org";

pub struct Host {
    pub settings: BTreeMap<&'static str, String>,
    pub record: Record,
    /// The challenge that a gateway would get.
    pub published: watch::Sender<Option<Challenge>>,
    /// Whether the attempt is cut off after it has stored a challenge.
    pub is_cut_off: bool,
    /// Each order that the journal has got.
    pub orders: Vec<Order>,
    authority: Authority,
    now: i64,
}

impl Host {
    pub fn new(directory: &str, authorities: &str, published: watch::Sender<Option<Challenge>>) -> Host {
        let cluster_key = rcgen::KeyPair::generate().expect("a key").serialize_pem();
        let now = jiff::Timestamp::now().as_second();
        let authority = Authority::restore(&cluster_key, &BTreeMap::new(), &[], now).expect("a CA");
        let settings = [("acme-directory", directory.to_owned()), ("acme-ca", authorities.to_owned())].into();
        let record = Record::default();
        let mut host = Host { settings, record, published, is_cut_off: false, orders: Vec::new(), authority, now };
        host.record = host.situation(&host.settings()).issue(NAME, None).expect("a certificate");
        host
    }

    fn settings(&self) -> Settings {
        Settings::read(|key| self.settings.get(key).map(String::as_str))
    }

    fn situation<'a>(&'a self, settings: &'a Settings) -> Situation<'a> {
        Situation { settings, authority: &self.authority, has_http: true, has_https: true, now: self.now }
    }

    /// Makes one attempt with a new client. The error is the record's problem.
    pub async fn attempt(&mut self) -> Result<(), String> {
        let settings = self.settings();
        let acme = settings.acme.as_ref().expect("valid settings");
        self.record = self.situation(&settings).begin(self.record.clone(), acme);
        let outcome = Client::new(acme, &self.authority).obtain(NAME, self.record.order().cloned(), self).await;
        self.record = self.situation(&settings).end(self.record.clone(), outcome);
        self.record.problem.clone().map_or(Ok(()), Err)
    }

    /// The seconds until the next step.
    pub fn pause(&self) -> i64 {
        match self.situation(&self.settings()).decide(Some(&self.record)) {
            Step::Wait(time) => time - self.now,
            step => panic!("{step:?} is due at once"),
        }
    }
}

impl Journal for Host {
    async fn store(&mut self, order: &Order, challenge: Option<Challenge>) -> Result<(), Failure> {
        self.record = self.record.clone().with_order(order.clone(), challenge.clone());
        self.orders.push(order.clone());
        self.published.send_replace(challenge);
        if self.is_cut_off && self.record.challenge.is_some() { Err(Failure::passing("cut off")) } else { Ok(()) }
    }
}
