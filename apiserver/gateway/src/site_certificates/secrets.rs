//! Reads and writes the Secrets that hold automatically issued certificates for the built-in ingress proxy, and records
//! events on the affected Ingresses. `chain` is the API server's write pipeline, not a certificate chain.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use minipod_api_types::Ingress;
use minipod_apiserver_cache::{Cache, Filter, entry::CachedObject};
use minipod_apiserver_certificates::CertificateRecord;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::delete::DeleteOptions,
    request::{Operation, WriteRequest},
};
use minipod_proto::{
    Kind, Resource,
    v1::{Object, ObjectMeta, Secret, object},
};
use minipod_routing::{
    NAMESPACE,
    certificate_names::{HOST_ANNOTATION, SECRET_PREFIX, secret_name},
};

/// The reason of a warning about a certificate.
pub(super) const FAILED: &str = "FailedCertificate";

/// A Secret that this task created.
pub(super) struct ManagedSecret {
    secret: Secret,
    pub record: CertificateRecord,
}

impl ManagedSecret {
    /// Returns `None` for an unmanaged Secret. A managed one's name is derived from the host in its annotation.
    fn read(object: &Object) -> Option<ManagedSecret> {
        let Some(object::Kind::Secret(secret)) = &object.kind else { return None };
        let meta = secret.meta();
        let host = meta.annotations.get(HOST_ANNOTATION).filter(|host| secret_name(host) == meta.name)?;
        let annotation = |key: &str| meta.annotations.get(key).map(String::as_str);
        let record = CertificateRecord::read(host, annotation, |key| secret.data.get(key).map(|value| &value[..]));
        Some(ManagedSecret { secret: secret.clone(), record })
    }
}

/// The Secrets whose names match the pattern of managed ones.
#[derive(Default)]
pub(super) struct Secrets {
    /// By name, with the revision that was read. Parsing a certificate is too slow to repeat in each reconcile pass.
    read: HashMap<String, (i64, Option<Arc<ManagedSecret>>)>,
    /// The names of the Secrets that Ingresses in `kube-system` refer to.
    named: HashSet<String>,
}

fn in_namespace(cache: &Cache, kind: Kind) -> Vec<Arc<CachedObject>> {
    Filter::parse(kind, NAMESPACE, "", "").map(|filter| cache.list(kind, &filter).0).unwrap_or_default()
}

fn name_of(entry: &CachedObject) -> &str {
    entry.key.split_once('/').map_or("", |(_, name)| name)
}

/// The Secrets whose names match the pattern of managed ones.
pub(super) fn candidates(cache: &Cache) -> Vec<Arc<CachedObject>> {
    let mut entries = in_namespace(cache, Kind::Secret);
    entries.retain(|entry| name_of(entry).starts_with(SECRET_PREFIX));
    entries
}

impl Secrets {
    pub fn refresh(&mut self, cache: &Cache) {
        let mut before = std::mem::take(&mut self.read);
        for entry in candidates(cache) {
            let known = before.remove(name_of(&entry)).filter(|(revision, _)| *revision == entry.revision);
            let read =
                known.unwrap_or_else(|| (entry.revision, ManagedSecret::read(&entry.object.peek()).map(Arc::new)));
            self.read.insert(name_of(&entry).to_owned(), read);
        }

        let ingresses = in_namespace(cache, Kind::Ingress);
        let entries =
            ingresses.iter().filter_map(|entry| entry.typed::<Ingress>()).flat_map(|ingress| &ingress.spec.tls);
        self.named = entries.map(|tls| tls.secret_name.clone()).collect();
    }

    /// The contents of the managed Secrets.
    pub fn records(&self) -> impl Iterator<Item = &CertificateRecord> {
        self.read.values().filter_map(|(_, own)| Some(&own.as_ref()?.record))
    }

    /// The Secret of a host, if it exists. The error says why this task must not write it.
    pub fn find(&self, host: &str) -> Result<Option<Arc<ManagedSecret>>, String> {
        let name = secret_name(host);
        let reason = match self.read.get(&name) {
            _ if self.named.contains(&name) => "an Ingress names it; let that Ingress name another Secret",
            None => return Ok(None),
            Some((_, None)) => "somebody else has made it; delete it",
            Some((_, Some(own))) if own.secret.meta().deletion_timestamp.is_some() => "it is being deleted",
            Some((_, Some(own))) => return Ok(Some(Arc::clone(own))),
        };
        Err(format!("{host}: minipod does not write the Secret {NAMESPACE}/{name}, because {reason}"))
    }
}

/// A host, with the keys of the Ingresses that get the events of its certificate.
pub(super) struct Site {
    pub host: String,
    pub ingresses: BTreeSet<String>,
}

impl Site {
    /// Writes a certificate's state to its Secret, unless the Secret has changed since `old` was read.
    pub async fn store(
        &self,
        chain: &WriteChain,
        old: Option<&ManagedSecret>,
        mut record: CertificateRecord,
    ) -> Result<ManagedSecret, ApiError> {
        if let Some((namespace, _)) = self.ingresses.first().and_then(|key| key.split_once('/')) {
            record.set_namespace(namespace);
        }

        let mut secret = old.map_or_else(|| empty_secret(&self.host), |old| old.secret.clone());
        secret.data = record.data().into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect();
        for (key, value) in record.annotations() {
            let annotations = &mut secret.meta_mut().annotations;
            match value {
                Some(value) => annotations.insert(key.to_owned(), value.to_owned()),
                None => annotations.remove(key),
            };
        }
        let object = Object::from(secret.clone());
        let written = if old.is_some() {
            let request = WriteRequest::by_server(Operation::Update, Kind::Secret);
            chain.update(&request, &object.key(), &|_| Ok(object.clone())).await?
        } else {
            let request = WriteRequest::by_server(Operation::Create, Kind::Secret);
            chain.create(&request, object).await?.object()?
        };
        secret.metadata = Some(written.meta().clone());

        let before = old.map(|old| &old.record);
        if before.is_none_or(|before| before.pair != record.pair) {
            self.report(chain, ("Normal", "Issued"), &record.state);
        }
        let is_new = !record.is_ordering() && before.is_none_or(|before| before.problem != record.problem);
        if let Some(problem) = record.problem.as_ref().filter(|_| is_new) {
            self.warn(chain, problem);
        }
        Ok(ManagedSecret { secret, record })
    }

    pub fn warn(&self, chain: &WriteChain, text: &str) {
        self.report(chain, ("Warning", FAILED), text);
    }

    fn report(&self, chain: &WriteChain, (severity, reason): (&str, &str), text: &str) {
        let host = if self.host.is_empty() { "any host" } else { &self.host };
        for key in &self.ingresses {
            record_event(chain, Kind::Ingress, key, (severity, reason, format!("{host}: {text}")));
        }
    }
}

fn empty_secret(host: &str) -> Secret {
    let meta = ObjectMeta {
        namespace: NAMESPACE.to_owned(),
        name: secret_name(host),
        labels: [("app.kubernetes.io/managed-by".to_owned(), "minipod-gateway".to_owned())].into(),
        ..ObjectMeta::default()
    };
    Secret { metadata: Some(meta), r#type: "kubernetes.io/tls".to_owned(), ..Secret::default() }
}

/// Deletes a Secret, unless it has changed since it was read.
pub(super) async fn delete(chain: &WriteChain, own: &ManagedSecret) -> Result<(), ApiError> {
    let resource_version = own.secret.meta().resource_version.clone();
    let options = DeleteOptions { resource_version, ..DeleteOptions::default() };
    let request = WriteRequest::by_server(Operation::Delete, Kind::Secret);
    chain.delete(&request, &own.secret.key(), &options).await.map(drop)
}

/// Records an event about an object, if it exists. `what` has the event's type, reason and message.
pub(super) fn record_event(chain: &WriteChain, kind: Kind, key: &str, what: (&str, &str, String)) {
    let cache = &chain.registry.cache;
    // The key may refer to a Gateway API route instead of an Ingress.
    let route = minipod_routing::gateway_api::Source::parse(key);
    if let Some(entry) = route.map_or_else(|| cache.get(kind, key), |it| cache.get(Kind::Custom, &it.stored_key())) {
        chain.recorder.of_object(&entry.object.peek_metadata(), what);
    }
}
