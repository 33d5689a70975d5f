//! Reads the validity periods of the cluster's certificates, so that `minictl problems` and alerts report expiring or
//! missing ones. This includes the certificates of *sites*: the host names served by the gateway, the built-in ingress
//! proxy.

use std::{collections::HashMap, path::Path};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_gateway_rules::{
    explain::ExplanationInputs, key_pair::LeafCertificate, objects::cluster_secret, table::GatewayTable,
};
use minipod_apiserver_pki::Pki;
use minipod_apiserver_problem_rules::data::{CertificateFacts, CertificateRole, CertificateValidity, OngoingFailure};
use minipod_proto::{
    Kind,
    v1::{Object, Time, object},
};
use minipod_routing::certificate_names::{CHAIN_KEY, HOST_ANNOTATION, PROBLEM_ANNOTATION};

/// In the gateway's routing table, a certificate row's key is this prefix followed by the Secret's key.
const ROW_PREFIX: &str = "certificate/";

/// The cluster CA, and this server's peer certificate if the datastore's member list is static.
pub(super) fn of_server(pki: Option<&Pki>, member_file: Option<&Path>) -> Vec<CertificateFacts> {
    let ca = pki.map(|pki| (CertificateRole::ClusterCa, parse_validity(pki.authority.certificate().as_bytes())));
    let member = member_file.map(|file| {
        (
            CertificateRole::StorePeer(file.display().to_string()),
            std::fs::read(file).ok().and_then(|pem| parse_validity(&pem)),
        )
    });
    ca.into_iter().chain(member).map(|(role, validity)| CertificateFacts { role, validity, failure: None }).collect()
}

fn parse_validity(chain: &[u8]) -> Option<CertificateValidity> {
    let leaf = LeafCertificate::from_pem(chain)?;
    Some(CertificateValidity {
        start_s: leaf.not_before_s,
        end_s: leaf.not_after_s,
        is_self_signed: leaf.is_self_signed,
    })
}

/// Parses each Secret once per revision.
#[derive(Default)]
pub(super) struct SecretReader {
    /// By the Secret's key.
    known: HashMap<String, ReadSecret>,
    /// The hosts that are self-signed because the TLS Secret of their Ingress is missing.
    missing_secrets: HashMap<String, OngoingFailure>,
}

struct ReadSecret {
    /// 0 for a Secret that does not exist.
    revision: i64,
    /// Whether the cluster is responsible for issuing the certificate.
    is_of_site: bool,
    validity: Option<CertificateValidity>,
    failure: Option<OngoingFailure>,
}

impl SecretReader {
    /// The certificates that the cluster must issue for the gateway's hosts, and the user-supplied ones that the
    /// gateway serves.
    pub fn of_gateway(&mut self, table: &GatewayTable, cache: &Cache, now: Time) -> Vec<CertificateFacts> {
        let mut before = std::mem::take(&mut self.known);
        let of_sites = table.uncertified_hosts.iter().map(|(host, ingresses)| {
            let secret = cluster_secret(host);
            let ingresses = ingresses.iter().cloned().collect();
            (secret.clone(), CertificateRole::OfSite { secret, host: host.clone(), ingresses })
        });

        let served = table.rows.keys().filter_map(|key| key.strip_prefix(ROW_PREFIX));
        let of_users = served.map(|secret| (secret.to_owned(), CertificateRole::OfUser(secret.to_owned())));
        let mut all = Vec::new();
        for (key, role) in of_sites.chain(of_users) {
            if self.known.contains_key(&key) {
                continue;
            }

            let entry = cache.get(Kind::Secret, &key);
            let revision = entry.as_ref().map_or(0, |entry| entry.revision);
            let is_of_site = matches!(role, CertificateRole::OfSite { .. });
            let read = match before.remove(&key) {
                Some(known) if (known.revision, known.is_of_site) == (revision, is_of_site) => known,
                known => {
                    let (validity, reason) =
                        read_secret(&key, entry.as_ref().map(|entry| entry.object.peek()).as_deref(), is_of_site);
                    let failure = OngoingFailure::after(known.and_then(|known| known.failure).as_ref(), reason, now);
                    ReadSecret { revision, is_of_site, validity, failure }
                }
            };
            all.push(CertificateFacts { role, validity: read.validity, failure: read.failure.clone() });
            self.known.insert(key, read);
        }

        self.add_missing_secrets(&mut all, &ExplanationInputs { view: cache, table, now, may_read: &|_, _| false });
        all
    }

    /// A missing TLS Secret is a failure only if its substitute is self-signed. Charts often name a Secret for
    /// cert-manager, and work as well with a certificate from ACME or from the cluster's CA.
    fn add_missing_secrets(&mut self, certificates: &mut [CertificateFacts], inputs: &ExplanationInputs) {
        let before = std::mem::take(&mut self.missing_secrets);
        for certificate in certificates {
            if let CertificateRole::OfSite { host, .. } = &certificate.role
                && certificate.failure.is_none()
                && certificate.validity.is_some_and(|validity| validity.is_self_signed)
                && let Some(note) = inputs.missing_secret_note(host)
            {
                let since = before.get(host).map_or(inputs.now, |failure| failure.since);
                let reason = format!("{}; that certificate is self-signed", note.message);
                let failure = OngoingFailure { since, reason };
                self.missing_secrets.insert(host.clone(), failure.clone());
                certificate.failure = Some(failure);
            }
        }
    }
}

/// The validity of a Secret's certificate, and why issuing or renewing it fails.
fn read_secret(key: &str, stored: Option<&Object>, is_of_site: bool) -> (Option<CertificateValidity>, Option<String>) {
    let Some((meta, Some(object::Kind::Secret(secret)))) = stored.map(|stored| (stored.meta(), &stored.kind)) else {
        return (None, is_of_site.then(|| format!("the API server has not written the Secret {key}")));
    };
    let validity = secret.data.get(CHAIN_KEY).and_then(|chain| parse_validity(chain));
    match is_of_site {
        false => (validity, None),
        true if meta.annotations.contains_key(HOST_ANNOTATION) => {
            (validity, meta.annotations.get(PROBLEM_ANNOTATION).cloned())
        }
        true => (None, Some(format!("somebody else has made the Secret {key}"))),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use minipod_apiserver_cache::Limits;
    use minipod_apiserver_gateway_rules::note::{CERTIFICATE_MISSING, Note, Stage};
    use minipod_component_base::metrics::Registry;
    use minipod_identity::authority::CertificateAuthority;
    use minipod_proto::{Resource, v1::Secret};

    use super::*;

    #[test]
    fn only_the_clusters_own_secret_tells_why_a_site_lacks_its_certificate() {
        let pem = CertificateAuthority::create(minipod_clock::now()).expect("a CA").certificate().to_owned();
        for (annotations, is_of_site, has_life, want) in [
            (&[PROBLEM_ANNOTATION][..], false, true, None),
            (&[HOST_ANNOTATION], true, true, None),
            (&[HOST_ANNOTATION, PROBLEM_ANNOTATION], true, true, Some("text")),
            (&[], true, false, Some("somebody else has made the Secret n/s")),
        ] {
            let mut secret = Secret::default();
            secret.data.insert(CHAIN_KEY.to_owned(), pem.clone().into_bytes().into());
            secret.meta_mut().annotations.extend(annotations.iter().map(|key| ((*key).to_owned(), "text".to_owned())));
            let (validity, reason) = read_secret("n/s", Some(&secret.into()), is_of_site);
            assert_eq!(
                (validity.is_some_and(|validity| validity.start_s < validity.end_s), reason.as_deref()),
                (has_life, want)
            );
        }

        assert!(read_secret("n/s", None, true).1.is_some() && read_secret("n/s", None, false).1.is_none());
    }

    #[tokio::test]
    async fn a_missing_tls_secret_is_a_failure_while_its_host_is_self_signed() {
        let cache = Cache::new(Limits::default(), &Registry::default());
        let note = Note::warning(Stage::Certificate, CERTIFICATE_MISSING, "no Secret".to_owned());
        let mut table = GatewayTable::default();
        table.notes.insert("a/web".into(), vec![Note { host: Some("shop".into()), ..note }]);
        for host in ["shop", "blog"] {
            Arc::make_mut(&mut table.uncertified_hosts).entry(host.into()).or_default().insert("a/web".into());
        }

        let mut reader = SecretReader::default();
        for (now_s, host, is_self_signed, want_since_s) in [
            (1, "shop", true, Some(1)),
            (2, "shop", true, Some(1)),
            (3, "shop", false, None),
            (4, "blog", true, None),
            (5, "shop", true, Some(5)),
        ] {
            let mut certificates = [CertificateFacts {
                role: CertificateRole::OfSite { secret: String::new(), host: host.into(), ingresses: Vec::new() },
                validity: Some(CertificateValidity { start_s: 0, end_s: 100, is_self_signed }),
                failure: None,
            }];
            let now = Time::from_unix(now_s, 0);
            let inputs = ExplanationInputs { view: &*cache, table: &table, now, may_read: &|_, _| false };

            reader.add_missing_secrets(&mut certificates, &inputs);

            assert_eq!(certificates[0].failure.as_ref().map(|failure| failure.since.seconds), want_since_s, "{now_s}");
        }
    }
}
