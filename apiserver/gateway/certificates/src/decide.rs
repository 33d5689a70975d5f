//! Decides the next step for the certificate of one host that the gateway (the built-in ingress proxy) serves, and
//! computes its *record* (the contents of its Secret) after each step. Nothing here reads a clock or the datastore. In
//! the record, `notes` is the issuance state, `advice` the CA's renewal information, and `pause` a back-off.

use minipod_clock::Timers;
use minipod_routing::{HTTP_PORT, HTTPS_PORT, SETTINGS};

use crate::{
    acme::{AcmeError, RenewalWindow},
    leaf::{self, CertificatePair, DAY, EARLIEST, Validity},
    record::{Attempt, CertificateRecord, Signer},
    schedule::{self, CLOCK_SKEW, time_of_ari_poll, time_of_order},
    settings::{AcmeSettings, ChallengeType, Settings},
    site_ca::SiteCa,
    text::time,
};

/// A certificate is kept this long after its last route is removed, so that a recreated Ingress needs no new order.
const UNUSED_RETENTION: i64 = 7 * DAY;

/// The next step for a host.
#[derive(Debug, Clone, PartialEq)]
pub enum CertificateStep {
    /// Store the result of [`CertificatePlanner::issue`].
    Issue,
    /// Store this record. It has the same certificate.
    Store(Box<CertificateRecord>),
    /// Store the result of [`CertificatePlanner::begin`], and then place an order with the CA.
    Order,
    /// Ask the CA when to renew (ARI), and store the result of [`CertificatePlanner::with_renewal_info`].
    FetchRenewalInfo,
    /// Delete the Secret.
    Delete,
    /// Do nothing before this time.
    Wait(i64),
}

/// The next step for a record that no route needs.
#[must_use]
pub fn retire(record: &CertificateRecord, timers: Timers) -> CertificateStep {
    let now = timers.now_ms / 1_000;
    let since_ms = record.notes.unused_since.map(|since| since.saturating_mul(1_000));
    match since_ms
        .filter(|since_ms| !timers.is_ahead(*since_ms))
        .map(|since_ms| timers.end_ms(since_ms, UNUSED_RETENTION) / 1_000)
    {
        Some(end) if now >= end => CertificateStep::Delete,
        Some(end) => CertificateStep::Wait(end),
        None => {
            let mut record = stopped(record.clone());
            record.notes.unused_since = Some(now);
            record.state =
                format!("no route needs the certificate, so it is deleted at {}", time(now + UNUSED_RETENTION));
            record.problem = None;
            CertificateStep::Store(Box::new(record))
        }
    }
}

fn stopped(mut record: CertificateRecord) -> CertificateRecord {
    record.challenge = None;
    if let Some(attempt) = &mut record.notes.attempt {
        attempt.is_running = false;
    }
    record
}

/// Plans the certificates of the hosts that routes use, from these inputs.
#[derive(Clone, Copy)]
pub struct CertificatePlanner<'a> {
    /// The administrator's settings.
    pub settings: &'a Settings,
    /// The cluster's CA for private hostnames.
    pub authority: &'a SiteCa,
    /// Whether a gateway listens on port 80.
    pub has_http: bool,
    /// Whether a gateway listens on port 443.
    pub has_https: bool,
    /// In seconds since 1970.
    pub now: i64,
}

impl<'a> CertificatePlanner<'a> {
    /// The next step for a host that a route needs a certificate for.
    #[must_use]
    pub fn decide(&self, stored: Option<&CertificateRecord>) -> CertificateStep {
        let Some((record, validity)) = stored.and_then(|record| Some((record, record.validity?))) else {
            return CertificateStep::Issue;
        };
        let issue_at = self.time_of_issue(record, validity);
        if issue_at <= self.now {
            return CertificateStep::Issue;
        }

        let described = self.described(record.clone());
        if described != *record {
            return CertificateStep::Store(Box::new(described));
        }

        let Some(acme) = self.usable_acme(&record.host) else { return CertificateStep::Wait(issue_at) };
        match (time_of_order(record, acme), time_of_ari_poll(record, acme, self.now)) {
            (order_at, _) if order_at <= self.now => CertificateStep::Order,
            (_, ask_at) if ask_at <= self.now => CertificateStep::FetchRenewalInfo,
            (order_at, ask_at) => CertificateStep::Wait(issue_at.min(order_at).min(ask_at)),
        }
    }

    /// The CA from which an API server may order a host's certificate.
    #[must_use]
    pub fn usable_acme(&self, host: &str) -> Option<&'a AcmeSettings> {
        self.settings.acme_for(host).filter(|acme| self.blocker(acme, host).is_none())
    }

    /// The record with a new certificate, from the cluster's CA or self-signed.
    ///
    /// # Errors
    /// When the host is not a DNS name, or the random generator fails.
    pub fn issue(&self, host: &str, stored: Option<&CertificateRecord>) -> Result<CertificateRecord, rcgen::Error> {
        let mut record = CertificateRecord { host: host.to_owned(), ..stored.cloned().unwrap_or_default() };
        record.notes.signer = self.own_signer(host);
        record.is_requested = false;
        record.pair = match record.notes.signer {
            Signer::Cluster(_) => self.authority.issue(host, self.now)?,
            _ => leaf::self_signed(host, self.now)?,
        };
        record.validity = record.pair.validity(host);
        Ok(self.described(record))
    }

    /// The record at the start of an attempt to get a certificate by ACME.
    #[must_use]
    pub fn begin(&self, mut record: CertificateRecord, acme: &AcmeSettings) -> CertificateRecord {
        let last = record.notes.attempt.take().filter(|last| last.directory == acme.directory).unwrap_or_default();
        let settings = acme.fingerprint().to_owned();
        let (count, outages) = if last.settings == settings { (last.count, last.outages) } else { (0, 0) };

        // The attempt of a server that exited is resumed, and is not counted twice.
        let count = if last.is_running && last.order.is_some() { count.max(1) } else { count.saturating_add(1) };
        record.is_requested = false;
        record.notes.attempt = Some(Attempt {
            directory: acme.directory.clone(),
            settings,
            count,
            outages,
            since: self.now,
            pause: schedule::backoff_after_rejection(count, record.validity, self.now),
            retry_after: 0,
            is_running: true,
            order: last.order,
            failure: last.failure,
        });
        self.described(record)
    }

    /// The record at the end of an attempt.
    #[must_use]
    pub fn end(&self, record: CertificateRecord, outcome: Result<CertificatePair, AcmeError>) -> CertificateRecord {
        let mut record = stopped(record);
        let attempt = record.notes.attempt.get_or_insert_default();
        attempt.since = self.now;
        match outcome {
            Ok(pair) => {
                record.validity = pair.validity(&record.host);
                record.pair = pair;
                record.notes.signer = Signer::Acme(attempt.directory.clone());
                record.notes.advice = None;
                attempt.pause = schedule::cooldown_after_success(record.validity);
                (attempt.count, attempt.outages, attempt.order, attempt.failure) = (0, 0, None, None);
            }
            Err(failure) => {
                attempt.retry_after = failure.retry_after;
                if failure.keeps_order {
                    attempt.count = attempt.count.saturating_sub(1);
                    attempt.outages = attempt.outages.saturating_add(1);
                    attempt.pause = schedule::backoff_after_outage(attempt.outages, record.validity, self.now);
                } else {
                    attempt.order = None;
                }
                attempt.failure = Some(failure.reason);
            }
        }

        self.described(record)
    }

    /// The record after an ARI (renewal information) request.
    #[must_use]
    pub fn with_renewal_info(
        &self,
        mut record: CertificateRecord,
        response: Result<Option<RenewalWindow>, AcmeError>,
    ) -> CertificateRecord {
        record.notes.advice = Some(schedule::advice(&record, response, self.now));
        record
    }

    fn own_signer(&self, host: &str) -> Signer {
        if self.settings.is_private(host) { Signer::Cluster(self.authority.id().to_owned()) } else { Signer::Itself }
    }

    /// When the cluster replaces a certificate with one that it issues itself.
    fn time_of_issue(&self, record: &CertificateRecord, validity: Validity) -> i64 {
        match (&record.notes.signer, self.own_signer(&record.host)) {
            _ if record.is_requested && self.settings.acme_for(&record.host).is_none() => i64::MIN,
            // If a CA's certificate seems expired, our clock may be wrong. A self-signed one would be no better.
            (Signer::Acme(_), Signer::Itself) => i64::MAX,
            (signer, wanted) if *signer != wanted => i64::MIN,
            // The clock was ahead when the certificate was issued.
            _ if (EARLIEST..validity.start).contains(&self.now) => i64::MIN,
            _ => validity.renewal(),
        }
    }

    /// The reason why an order would fail or do harm.
    fn blocker(&self, acme: &AcmeSettings, host: &str) -> Option<String> {
        if !self.settings.problems.is_empty() {
            return Some(format!(
                "nothing is ordered while the ConfigMap {SETTINGS} has an invalid value; see its events"
            ));
        }

        let method = acme.method_for(host);
        let port = match method {
            ChallengeType::Http if !self.has_http => HTTP_PORT,
            ChallengeType::TlsAlpn if !self.has_https => HTTPS_PORT,
            _ => return None,
        };
        Some(format!("the challenge {} needs port {port}, and no gateway listens there", method.name()))
    }

    /// The record of a host that is in use, with up-to-date state and problem messages.
    fn described(&self, mut record: CertificateRecord) -> CertificateRecord {
        record.notes.unused_since = None;
        let settings = self.usable_acme(&record.host).map(AcmeSettings::fingerprint);
        if !record.notes.attempt.as_ref().is_some_and(|it| it.is_running && Some(&*it.settings) == settings) {
            record = stopped(record);
        }
        if let Some(attempt) = record.notes.attempt.as_mut().filter(|it| it.since > self.now + CLOCK_SKEW) {
            attempt.since = self.now;
        }

        record.state = self.state(&record);
        record.problem = self.problem(&record);
        record
    }

    fn state(&self, record: &CertificateRecord) -> String {
        let end = time(record.validity.map_or(0, |validity| validity.end));
        let reason = match (&record.notes.signer, self.settings.acme_for(&record.host)) {
            (Signer::Cluster(_), _) => {
                return format!("the cluster's CA has signed the certificate, valid until {end}");
            }
            (Signer::Acme(url), _) => return format!("the CA at {url} has signed the certificate, valid until {end}"),
            (Signer::Itself, Some(acme)) => format!("the CA at {} has not issued one yet", acme.directory),
            _ if record.host.is_empty() => "it stands for no host".to_owned(),
            _ if self.settings.is_public(&record.host) => "the setting acme-directory names no CA".to_owned(),
            _ if record.host.starts_with('*') => "a CA checks a wildcard only with acme-challenge=dns-01".to_owned(),
            _ => "the host is not in private-domains, and ACME cannot check such a name".to_owned(),
        };
        format!("the certificate is self-signed, because {reason}")
    }

    fn problem(&self, record: &CertificateRecord) -> Option<String> {
        let acme = self.settings.acme_for(&record.host)?;
        if let Some(blocker) = self.blocker(acme, &record.host) {
            return Some(blocker);
        }

        let attempt = record.notes.attempt.as_ref().filter(|attempt| attempt.directory == acme.directory)?;
        let failure = attempt.failure.as_ref()?;
        let next = time_of_order(record, acme);
        Some(if attempt.is_running || next == i64::MIN {
            format!("{failure}; minipod tries again now")
        } else {
            format!("{failure}; minipod tries again at {}", time(next))
        })
    }
}

#[cfg(test)]
mod tests;
