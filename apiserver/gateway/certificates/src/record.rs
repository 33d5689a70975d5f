//! The contents of the Secret for one host of the gateway (the built-in ingress proxy): the certificate, and everything
//! that a restarted API server must know about it.

use std::{collections::BTreeMap, fmt};

use minipod_routing::{
    certificate_names::{
        CHAIN_KEY, CHALLENGE_KEY, HOST_ANNOTATION, NOTES_KEY, PRIVATE_KEY, PROBLEM_ANNOTATION, RENEW_ANNOTATION,
        STATE_ANNOTATION,
    },
    table::{Challenge, Row},
};
use serde::{Deserialize, Serialize};

use crate::leaf::{CertificatePair, Validity};

/// The contents of one host's Secret.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CertificateRecord {
    /// The host; empty for the default certificate.
    pub host: String,
    /// The certificate being served.
    pub pair: CertificatePair,
    /// `None` if the certificate is damaged.
    pub validity: Option<Validity>,
    /// The ACME challenge response that the gateways serve.
    pub challenge: Option<Challenge>,
    /// A one-sentence description of the certificate.
    pub state: String,
    /// Why the host lacks a better certificate.
    pub problem: Option<String>,
    /// Whether an administrator has requested a new certificate.
    pub(crate) is_requested: bool,
    pub(crate) notes: IssuanceState,
}

/// The state of the issuance. Of all clients, only `certificate_names::is_unused` reads a part of it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IssuanceState {
    pub signer: Signer,
    /// Since when no route has needed the certificate.
    pub unused_since: Option<i64>,
    /// The namespace whose routes needed the certificate when it was last written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub attempt: Option<Attempt>,
    pub advice: Option<RenewalAdvice>,
}

/// The CA's latest renewal information (ARI, RFC 9773) for the current certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RenewalAdvice {
    pub renew_at: Option<i64>,
    /// The start of the interval before the next ARI request.
    pub since: i64,
    /// The poll interval in seconds; `None` if the CA does not support ARI.
    pub pause: Option<i64>,
}

/// The issuer of a certificate.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Signer {
    #[default]
    Itself,
    /// The cluster's CA with this id.
    Cluster(String),
    /// The ACME CA with this directory URL.
    Acme(String),
}

/// The last attempt to get a certificate by ACME.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Attempt {
    pub directory: String,
    /// The fingerprint of the settings.
    pub settings: String,
    /// The attempts since the last success. Each is counted when it starts, so that a crash cannot multiply orders.
    pub count: usize,
    /// The attempts since the last success that did not count against the CA's rate limits. They are not included in
    /// `count`.
    pub outages: usize,
    /// The start of the back-off before the next attempt. `pause` is its length in seconds.
    pub since: i64,
    pub pause: i64,
    /// The CA's `Retry-After`, in seconds. It applies even after the settings change.
    #[serde(rename = "demandedPause")]
    pub retry_after: i64,
    pub is_running: bool,
    /// The order that the next attempt resumes.
    pub order: Option<Order>,
    /// The reason for the last failure.
    pub failure: Option<String>,
}

/// An order at a CA.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub(crate) url: String,
    /// The private key for the new certificate, as PEM. It is stored before the CA signs, or a restart would lose it.
    pub(crate) key: String,
    /// The value of the TXT record for `dns-01`. The attempt that finishes the order removes the record.
    pub(crate) proof: Option<String>,
}

impl fmt::Debug for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Order").field("url", &self.url).finish_non_exhaustive()
    }
}

impl CertificateRecord {
    /// Parses a Secret's annotations and data. Damaged parts count as missing.
    pub fn read<'a>(
        host: &str,
        annotation: impl Fn(&str) -> Option<&'a str>,
        data: impl Fn(&str) -> Option<&'a [u8]>,
    ) -> CertificateRecord {
        let text = |key| String::from_utf8_lossy(data(key).unwrap_or_default()).into_owned();
        let pair = CertificatePair { chain: text(CHAIN_KEY), key: text(PRIVATE_KEY) };
        let challenge = match data(CHALLENGE_KEY).map(Row::from_json) {
            Some(Ok(Row::Challenge(challenge))) => Some(challenge),
            _ => None,
        };
        CertificateRecord {
            host: host.to_owned(),
            validity: pair.validity(host),
            pair,
            challenge,
            state: annotation(STATE_ANNOTATION).unwrap_or_default().to_owned(),
            problem: annotation(PROBLEM_ANNOTATION).map(str::to_owned),
            is_requested: annotation(RENEW_ANNOTATION).is_some(),
            notes: data(NOTES_KEY).and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default(),
        }
    }

    /// The data of the Secret.
    #[must_use]
    pub fn data(&self) -> BTreeMap<&'static str, Vec<u8>> {
        let mut data = BTreeMap::from([
            (CHAIN_KEY, self.pair.chain.clone().into_bytes()),
            (PRIVATE_KEY, self.pair.key.clone().into_bytes()),
            // Only a map whose keys are not strings could fail.
            (NOTES_KEY, serde_json::to_vec(&self.notes).unwrap_or_default()),
        ]);
        data.extend(self.challenge.clone().map(|challenge| (CHALLENGE_KEY, Row::Challenge(challenge).to_json())));
        data
    }

    /// The annotations of the Secret. One without a value must be removed.
    #[must_use]
    pub fn annotations(&self) -> [(&'static str, Option<&str>); 4] {
        [
            (HOST_ANNOTATION, Some(&self.host)),
            (STATE_ANNOTATION, Some(&self.state)),
            (PROBLEM_ANNOTATION, self.problem.as_deref()),
            (RENEW_ANNOTATION, self.is_requested.then_some("now")),
        ]
    }

    /// Counts the certificate toward this namespace's limit of hosts.
    pub fn set_namespace(&mut self, namespace: &str) {
        self.notes.namespace = Some(namespace.to_owned());
    }

    /// The record after the CA has accepted an order.
    #[must_use]
    pub fn with_order(mut self, order: Order, challenge: Option<Challenge>) -> CertificateRecord {
        self.notes.attempt.get_or_insert_default().order = Some(order);
        CertificateRecord { challenge, ..self }
    }

    /// The order left over from an earlier attempt.
    #[must_use]
    pub fn order(&self) -> Option<&Order> {
        self.notes.attempt.as_ref()?.order.as_ref()
    }

    /// Whether an attempt to get a certificate by ACME is in progress.
    #[must_use]
    pub fn is_ordering(&self) -> bool {
        self.notes.attempt.as_ref().is_some_and(|attempt| attempt.is_running)
    }

    /// The number of attempts since the last ACME certificate was issued.
    #[must_use]
    pub fn attempts(&self) -> usize {
        self.notes.attempt.as_ref().map_or(0, |attempt| attempt.count.saturating_add(attempt.outages))
    }

    /// The validity of the certificate, if the CA with this directory has signed it.
    pub(crate) fn validity_from(&self, directory: &str) -> Option<Validity> {
        self.validity.filter(|_| matches!(&self.notes.signer, Signer::Acme(signer) if signer == directory))
    }
}
