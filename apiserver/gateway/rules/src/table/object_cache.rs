//! Caches each parsed Service, Secret and ConfigMap that the routing table depends on, until the object changes.
//! Parsing a certificate is too slow to repeat in every computation.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, OnceLock},
};

use minipod_proto::Kind;

use crate::{
    key_pair::{ClusterCertificate, KeyPair},
    objects::{BackendService, cluster_secret},
    passwords::{Passwords, SecretType},
    sites::ReferencedObjects,
};

/// The kind and the `NAMESPACE/NAME` of an object.
pub(super) type ObjectKey = (Kind, String);
/// It holds `None` for a missing object.
type Cached<T> = OnceLock<Option<Arc<T>>>;

/// The parsed forms of one object.
#[derive(Default)]
pub(super) struct CachedObject {
    service: Cached<BackendService>,
    config_map: Cached<BTreeMap<String, String>>,
    key_pair: Cached<Result<KeyPair, String>>,
    password_file: Cached<Passwords>,
    password_map: Cached<Passwords>,
    cluster_certificate: Cached<ClusterCertificate>,
}

/// Serves the lookups of one computation from the cache, and records which objects it depends on.
pub(super) struct CachingReader<'a> {
    pub source: &'a mut dyn ReferencedObjects,
    pub kept: &'a mut HashMap<ObjectKey, CachedObject>,
    pub asked: BTreeSet<ObjectKey>,
}

impl CachingReader<'_> {
    fn get_or_read<T>(
        &mut self,
        key: ObjectKey,
        form: fn(&CachedObject) -> &Cached<T>,
        read: impl FnOnce(&mut dyn ReferencedObjects) -> Option<Arc<T>>,
    ) -> Option<Arc<T>> {
        self.asked.insert(key.clone());
        form(self.kept.entry(key).or_default()).get_or_init(|| read(&mut *self.source)).clone()
    }
}

impl ReferencedObjects for CachingReader<'_> {
    fn service(&mut self, key: &str) -> Option<Arc<BackendService>> {
        self.get_or_read(
            (Kind::Service, key.into()),
            |object_cache| &object_cache.service,
            |source| source.service(key),
        )
    }

    fn config_map(&mut self, key: &str) -> Option<Arc<BTreeMap<String, String>>> {
        self.get_or_read(
            (Kind::ConfigMap, key.into()),
            |object_cache| &object_cache.config_map,
            |source| source.config_map(key),
        )
    }

    fn key_pair(&mut self, key: &str) -> Option<Arc<Result<KeyPair, String>>> {
        self.get_or_read(
            (Kind::Secret, key.into()),
            |object_cache| &object_cache.key_pair,
            |source| source.key_pair(key),
        )
    }

    fn passwords(&mut self, key: &str, secret_type: SecretType) -> Option<Arc<Passwords>> {
        let form: fn(&CachedObject) -> &Cached<Passwords> = match secret_type {
            SecretType::File => |object_cache| &object_cache.password_file,
            SecretType::Map => |object_cache| &object_cache.password_map,
        };
        self.get_or_read((Kind::Secret, key.into()), form, |source| source.passwords(key, secret_type))
    }

    fn cluster_certificate(&mut self, host: &str) -> Option<Arc<ClusterCertificate>> {
        let key = (Kind::Secret, cluster_secret(host));
        self.get_or_read(
            key,
            |object_cache| &object_cache.cluster_certificate,
            |source| source.cluster_certificate(host),
        )
    }
}
