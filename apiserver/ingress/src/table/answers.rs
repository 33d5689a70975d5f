//! Keeps each Service, Secret and ConfigMap that a group has read, until the object changes. Reading a certificate is
//! too slow to repeat it for each decision.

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
type Answer<T> = OnceLock<Option<Arc<T>>>;

/// The forms in which decisions have read one object.
#[derive(Default)]
pub(super) struct ObjectAnswers {
    service: Answer<BackendService>,
    config_map: Answer<BTreeMap<String, String>>,
    key_pair: Answer<Result<KeyPair, String>>,
    password_file: Answer<Passwords>,
    password_map: Answer<Passwords>,
    cluster_certificate: Answer<ClusterCertificate>,
}

/// Answers the questions of one decision, and notes the objects that the decision depends on.
pub(super) struct KeptObjects<'a> {
    pub source: &'a mut dyn ReferencedObjects,
    pub kept: &'a mut HashMap<ObjectKey, ObjectAnswers>,
    pub asked: BTreeSet<ObjectKey>,
}

impl KeptObjects<'_> {
    fn answer<T>(
        &mut self,
        key: ObjectKey,
        form: fn(&ObjectAnswers) -> &Answer<T>,
        read: impl FnOnce(&mut dyn ReferencedObjects) -> Option<Arc<T>>,
    ) -> Option<Arc<T>> {
        self.asked.insert(key.clone());
        form(self.kept.entry(key).or_default()).get_or_init(|| read(&mut *self.source)).clone()
    }
}

impl ReferencedObjects for KeptObjects<'_> {
    fn service(&mut self, key: &str) -> Option<Arc<BackendService>> {
        self.answer((Kind::Service, key.into()), |answers| &answers.service, |source| source.service(key))
    }

    fn config_map(&mut self, key: &str) -> Option<Arc<BTreeMap<String, String>>> {
        self.answer((Kind::ConfigMap, key.into()), |answers| &answers.config_map, |source| source.config_map(key))
    }

    fn key_pair(&mut self, key: &str) -> Option<Arc<Result<KeyPair, String>>> {
        self.answer((Kind::Secret, key.into()), |answers| &answers.key_pair, |source| source.key_pair(key))
    }

    fn passwords(&mut self, key: &str, secret_type: SecretType) -> Option<Arc<Passwords>> {
        let form: fn(&ObjectAnswers) -> &Answer<Passwords> = match secret_type {
            SecretType::File => |answers| &answers.password_file,
            SecretType::Map => |answers| &answers.password_map,
        };
        self.answer((Kind::Secret, key.into()), form, |source| source.passwords(key, secret_type))
    }

    fn cluster_certificate(&mut self, host: &str) -> Option<Arc<ClusterCertificate>> {
        let key = (Kind::Secret, cluster_secret(host));
        self.answer(key, |answers| &answers.cluster_certificate, |source| source.cluster_certificate(host))
    }
}
