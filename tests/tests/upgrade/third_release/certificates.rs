//! Tests certificate renewal after an upgrade. The earlier release recorded no node keys, so the upgraded cluster
//! learns them when nodes authenticate.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use minipod_client::{Credentials, Kubeconfig};
use minipod_identity::authority::{CertificateAuthority, MONTH, Subject, YEAR};
use minipod_identity::cluster_keys::{CA_CERTIFICATE, CA_KEY};
use minipod_identity::{Certificate, user::NODES};
use minipod_proto::v1::{RenewRequest, identities_client::IdentitiesClient};
use minipod_store::admin::certs::CLUSTER_KEYS;

use crate::daemons::run;

/// Issues last year's certificate for the first node's key, and renews it. `data` is the cluster's data directory.
pub fn assert_expired_one_is_renewed(data: &Path) {
    let read = |name| fs::read_to_string(data.join("certs").join(CLUSTER_KEYS).join(name)).expect("a file of the CA");
    let ca = CertificateAuthority::from_pem(&read(CA_CERTIFICATE), &read(CA_KEY)).expect("the CA");
    let path = data.join("agent-0.conf");
    let mut credentials = Kubeconfig::read(&path).and_then(|file| file.login(None, &path)).expect("the node's login");
    let own = credentials.certificate.as_mut().expect("a certificate");
    let key = data.join("agent-0.key");
    fs::write(&key, &own.key).expect("written");

    let signing_request =
        run(Command::new("openssl").args(["req", "-new", "-subj", "/CN=node", "-key"]).arg(key)).expect("a request");
    let name = Certificate::from_pem(&own.certificate).expect("PEM").user.name;
    let subject = Subject { name, group: NODES.to_owned(), hosts: Vec::new(), lifetime: MONTH };
    own.certificate = ca.sign(&signing_request, &subject, SystemTime::now() - YEAR).expect("signed");
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let channel =
            Credentials::of(&credentials).and_then(|expired| expired.channel(&credentials.server, |endpoint| endpoint));
        IdentitiesClient::new(channel.expect("TLS")).renew(RenewRequest { signing_request }).await.expect("renewed");
    });
}
