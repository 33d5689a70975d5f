//! The test fixture: one host with its certificate record (the contents of its Secret), driven as the API server's task
//! drives it.

use std::collections::BTreeMap;

use minipod_apiserver_certificates::{
    CertificatePlanner, CertificateRecord, CertificateStep, Order, Settings, SiteCa,
    acme::{AcmeError, Client, Journal},
};
use minipod_routing::table::Challenge;
use tokio::{net::TcpListener, sync::watch};

use crate::servers::{acceptor, answer_once, identity};

pub const NAME: &str = "shop.example.org";

pub struct Host {
    pub settings: BTreeMap<&'static str, String>,
    pub record: CertificateRecord,
    /// The challenge that the ingress proxy would serve.
    pub published: watch::Sender<Option<Challenge>>,
    /// Whether the attempt is cut off after it has stored a challenge.
    pub is_cut_off: bool,
    /// Each order that the ACME client has stored through `Journal`.
    pub orders: Vec<Order>,
    authority: SiteCa,
    now: i64,
}

impl Host {
    pub fn new(directory: &str, ca_bundle: &str, published: watch::Sender<Option<Challenge>>) -> Host {
        let cluster_key = rcgen::KeyPair::generate().expect("a key").serialize_pem();
        let now = jiff::Timestamp::now().as_second();
        let authority = SiteCa::restore(&cluster_key, &BTreeMap::new(), &[], now).expect("a CA");
        let settings = [("acme-directory", directory.to_owned()), ("acme-ca", ca_bundle.to_owned())].into();
        let record = CertificateRecord::default();
        let mut host = Host { settings, record, published, is_cut_off: false, orders: Vec::new(), authority, now };
        host.rename(NAME);
        host
    }

    /// A host whose CA responds as in [`answer_once`]. `URL` in a body stands for the CA's server.
    pub async fn with_ca(respond: impl FnMut(&str, &str) -> (String, String) + Send + 'static) -> Host {
        let (url, certificate) = serve("127.0.0.1", respond).await;
        Host::new(&format!("{url}/directory"), &certificate, watch::Sender::new(None))
    }

    /// Starts over with a different hostname.
    pub fn rename(&mut self, name: &str) {
        self.record = self.situation(&self.settings()).issue(name, None).expect("a certificate");
    }

    /// Sets settings and credentials.
    pub fn set(&mut self, pairs: &[(&'static str, &str)]) {
        self.settings.extend(pairs.iter().map(|(key, value)| (*key, (*value).to_owned())));
    }

    /// Asks the CA when to renew.
    pub async fn ask(&mut self) {
        let settings = self.settings();
        assert_eq!(self.situation(&settings).decide(Some(&self.record)), CertificateStep::FetchRenewalInfo);
        let client = Client::new(settings.acme.as_ref().expect("valid settings"), &self.authority);
        self.record =
            self.situation(&settings).with_renewal_info(self.record.clone(), client.advice(&self.record.pair).await);
    }

    fn settings(&self) -> Settings {
        let value = |key: &str| self.settings.get(key).map(String::as_str);
        Settings::read(&value, &value)
    }

    fn situation<'a>(&'a self, settings: &'a Settings) -> CertificatePlanner<'a> {
        CertificatePlanner { settings, authority: &self.authority, has_http: true, has_https: true, now: self.now }
    }

    /// Makes one attempt with a new client. The error is the record's problem.
    pub async fn attempt(&mut self) -> Result<(), String> {
        let settings = self.settings();
        let acme = settings.acme.as_ref().expect("valid settings");
        self.record = self.situation(&settings).begin(self.record.clone(), acme);
        let outcome = Client::new(acme, &self.authority).obtain(&self.record.clone(), self).await;
        self.record = self.situation(&settings).end(self.record.clone(), outcome);
        self.record.problem.clone().map_or(Ok(()), Err)
    }

    /// The seconds until the next step.
    pub fn pause(&self) -> i64 {
        match self.situation(&self.settings()).decide(Some(&self.record)) {
            CertificateStep::Wait(time) => time - self.now,
            step => panic!("{step:?} is due at once"),
        }
    }
}

impl Journal for Host {
    async fn store(&mut self, order: &Order, challenge: Option<Challenge>) -> Result<(), AcmeError> {
        self.record = self.record.clone().with_order(order.clone(), challenge.clone());
        self.orders.push(order.clone());
        self.published.send_replace(challenge);
        if self.is_cut_off && self.record.challenge.is_some() { Err(AcmeError::transient("cut off")) } else { Ok(()) }
    }
}

/// Starts a server of a CA at a loopback address. Returns its URL and its certificate.
pub async fn serve(
    address: &str,
    mut respond: impl FnMut(&str, &str) -> (String, String) + Send + 'static,
) -> (String, String) {
    let listener = TcpListener::bind((address, 0)).await.expect("a port");
    let url = format!("https://{}", listener.local_addr().expect("bound"));
    let (certificate, key) = identity(address);
    let served = (url.clone(), certificate.clone());

    let tls = acceptor(&certificate, &key, "http/1.1");
    let mut respond = move |path: &str, request: &str| {
        let (status, body) = respond(path, request);
        let body = body.replace("\"URL", &format!("\"{url}"));
        (format!("{status}\r\nreplay-nonce: 1\r\nlocation: {url}{path}"), body)
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(stream) = tls.accept(stream).await {
                // The client closes the connection if a response is too large.
                let _ = answer_once(stream, &mut respond).await;
            }
        }
    });
    served
}
