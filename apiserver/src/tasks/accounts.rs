//! Gives each namespace the objects that pods need to call the API: the service account `default`, and the ConfigMap
//! `kube-root-ca.crt` with the certificate of the cluster's CA.

use std::sync::Arc;

use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_runtime::{Controller, ObjectChange, TaskOutcome, TaskQueue};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::chain::WriteChain;
use minipod_proto::{
    Kind,
    accounts::DEFAULT_ACCOUNT,
    v1::{ConfigMap, ObjectMeta},
};

/// The ConfigMap with the CA's certificate, as in Kubernetes.
const ROOT_CA_CONFIG_MAP: &str = "kube-root-ca.crt";
/// The key of the certificate in that ConfigMap's data.
const CA_DATA_KEY: &str = "ca.crt";

/// Creates the objects that a namespace lacks, and corrects the ConfigMap if its data differs. `chain` runs these
/// writes through admission and validation.
pub(crate) struct AccountController {
    pub chain: Arc<WriteChain>,
    pub pki: SharedPki,
}

impl Controller for AccountController {
    /// The name of a namespace.
    type Key = String;

    const NAME: &'static str = "accounts";
    const WARNING: Option<&'static str> = Some("pods of this namespace may not be able to call the API");

    fn watches(kind: Kind) -> bool {
        matches!(kind, Kind::Namespace | Kind::ServiceAccount | Kind::ConfigMap)
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<String>) {
        match (change.kind, change.last.key.split_once('/')) {
            (Kind::Namespace, _) => queue.push(change.last.key.clone()),
            (Kind::ServiceAccount, Some((namespace, DEFAULT_ACCOUNT)))
            | (Kind::ConfigMap, Some((namespace, ROOT_CA_CONFIG_MAP))) => queue.push(namespace.to_owned()),
            _ => {}
        }
    }

    async fn reconcile(&self, namespace: &String, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let ca = self.pki.wait().await.authority.certificate().to_owned();
        if self.chain.registry.cache.get(Kind::Namespace, namespace).is_none_or(|known| known.summary.is_terminating) {
            return Ok(TaskOutcome::DONE);
        }

        self.chain.ensure_default_account(namespace).await?;
        let meta =
            ObjectMeta { namespace: namespace.clone(), name: ROOT_CA_CONFIG_MAP.to_owned(), ..ObjectMeta::default() };
        let data = [(CA_DATA_KEY.to_owned(), ca)].into();
        self.chain.ensure_config_map(ConfigMap { metadata: Some(meta), data, ..ConfigMap::default() }).await?;
        Ok(TaskOutcome::DONE)
    }
}
