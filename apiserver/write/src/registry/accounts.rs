//! Gives new pods their service account and its settings. The volume with the token is not stored: the agent adds it.

use std::sync::Arc;

use minipod_apiserver_cache::entry::Entry;
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    Kind, Resource as _,
    accounts::DEFAULT_ACCOUNT,
    v1::{
        ConfigMap, CreateRequest, Document, LocalObjectReference, Object, ObjectMeta, PodSpec, UpdateRequest, object,
    },
};
use serde_json::Value as Json;

use super::{ANY_WRITE, Registry, admission};

impl Registry {
    /// Gives a new, validated pod its service account, and the settings that the pod inherits from the account. Objects
    /// of other kinds are not changed.
    ///
    /// # Errors
    /// When the account does not exist, or the inherited settings make the pod invalid.
    pub(super) async fn resolve_account(&self, object: &mut Object) -> Result<(), ApiError> {
        let Some(object::Kind::Pod(pod)) = &mut object.kind else { return Ok(()) };
        let spec = pod.spec_mut();
        if spec.service_account_name.is_empty() {
            DEFAULT_ACCOUNT.clone_into(&mut spec.service_account_name);
            DEFAULT_ACCOUNT.clone_into(&mut spec.service_account);
        }
        let account = self.account(&pod.meta().namespace, &pod.spec().service_account_name).await?;
        match account.as_ref().and_then(|entry| entry.object.kind.as_ref()) {
            // Most accounts have no settings to inherit. Their pods skip the second validation.
            Some(object::Kind::Document(account)) if !account.content.is_empty() => {
                inherit(pod.spec_mut(), &Json::Object(account.fields().unwrap_or_default()));
                admission::validate(object)
            }
            _ => Ok(()),
        }
    }

    /// The account of a new pod. `None` if the account is `default` and not in the cache yet, as in a new namespace.
    async fn account(&self, namespace: &str, name: &str) -> Result<Option<Arc<Entry>>, ApiError> {
        let key = format!("{namespace}/{name}");
        let known = self.cache.get(Kind::ServiceAccount, &key);
        if known.is_some() || name == DEFAULT_ACCOUNT {
            return Ok(known);
        }
        // Another API server may have created the account a moment ago.
        match self.read(Kind::ServiceAccount, &key).await? {
            Some(stored) => Ok(Some(Arc::new(stored))),
            None => Err(ApiError::Invalid(format!(
                "spec.serviceAccountName: {name:?}: namespace {namespace} has no ServiceAccount of that name; create it \
                 first: minictl create serviceaccount {name} -n {namespace}"
            ))),
        }
    }

    /// Creates the account `default` of a namespace, unless it exists or the namespace is being deleted.
    ///
    /// # Errors
    /// When the namespace does not exist, or the store cannot be written.
    pub async fn ensure_default_account(&self, namespace: &str) -> Result<(), ApiError> {
        if self.account(namespace, DEFAULT_ACCOUNT).await?.is_some() {
            return Ok(());
        }
        let meta = ObjectMeta { namespace: namespace.into(), name: DEFAULT_ACCOUNT.into(), ..ObjectMeta::default() };
        self.create_if_missing(Document { metadata: Some(meta), ..Document::empty(Kind::ServiceAccount) }.into()).await
    }

    /// Creates an object, unless it exists or its namespace is being deleted.
    ///
    /// # Errors
    /// The other errors of [`Registry::create`].
    pub async fn create_if_missing(&self, object: Object) -> Result<(), ApiError> {
        match self.create_stored(CreateRequest { object: Some(object), dry_run: false }).await {
            Ok(_) | Err(ApiError::Exists { .. } | ApiError::Precondition(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Creates a ConfigMap of the server's own, or corrects it if it has other data.
    ///
    /// # Errors
    /// When the write fails.
    pub async fn ensure_config_map(&self, wanted: ConfigMap) -> Result<(), ApiError> {
        let Some(entry) = self.cache.get(Kind::ConfigMap, &wanted.key()) else {
            return self.create_if_missing(wanted.into()).await;
        };
        if matches!(&entry.object.kind, Some(object::Kind::ConfigMap(known)) if known.data != wanted.data) {
            self.update(UpdateRequest { object: Some(wanted.into()), dry_run: false }, ANY_WRITE).await?;
        }
        Ok(())
    }
}

/// Copies the account's settings into the fields that the pod has left empty.
fn inherit(spec: &mut PodSpec, account: &Json) {
    if account["automountServiceAccountToken"].as_bool() == Some(false) {
        spec.automount_service_account_token.get_or_insert(false);
    }
    if spec.image_pull_secrets.is_empty() {
        let secrets = account["imagePullSecrets"].as_array().into_iter().flatten();
        let names = secrets.filter_map(|secret| secret["name"].as_str()).filter(|name| !name.is_empty());
        spec.image_pull_secrets = names.map(|name| LocalObjectReference { name: name.to_owned() }).collect();
    }
}
