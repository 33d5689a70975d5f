//! The Services, Secrets and ConfigMaps that the routes refer to. Each is read once, and kept until it changes.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_certificates::{
    CHAIN_KEY, CHALLENGE_KEY, HOST_ANNOTATION, PRIVATE_KEY, SECRET_PREFIX, machine_roots, secret_name,
};
use minipod_apiserver_ingress::{
    key_pair::{ClusterCertificate, KeyPair, challenge_row},
    objects::BackendService,
    passwords::{Passwords, SecretType},
    sites::Objects,
};
use minipod_proto::{
    Kind,
    v1::{Secret, object},
};
use minipod_routing::NAMESPACE;

use super::records::data_of;

/// The answers to one sort of question. An answer is `None` for a missing object.
struct Answers<T> {
    /// The flag says whether the present decision has asked for the answer.
    known: HashMap<String, (Option<Arc<T>>, bool)>,
}

impl<T> Default for Answers<T> {
    fn default() -> Self {
        Answers { known: HashMap::new() }
    }
}

impl<T> Answers<T> {
    fn get(&mut self, key: &str, read: impl FnOnce() -> Option<T>) -> Option<Arc<T>> {
        if let Some((answer, is_used)) = self.known.get_mut(key) {
            *is_used = true;
            return answer.clone();
        }
        let answer = read().map(Arc::new);
        self.known.insert(key.to_owned(), (answer.clone(), true));
        answer
    }

    fn forget(&mut self, key: &str) -> bool {
        self.known.remove(key).is_some()
    }

    fn forget_unused(&mut self) {
        self.known.retain(|_, (_, is_used)| std::mem::take(is_used));
    }
}

pub(super) struct Lookups {
    secrets: Secrets,
    services: Answers<BackendService>,
    config_maps: Answers<BTreeMap<String, String>>,
    key_pairs: Answers<Result<KeyPair, String>>,
    password_files: Answers<Passwords>,
    password_maps: Answers<Passwords>,
    /// By host.
    cluster_certificates: Answers<ClusterCertificate>,
}

struct Secrets {
    cache: Arc<Cache>,
    /// The Secrets that the routes need, and that this server cannot decrypt.
    locked: Vec<String>,
}

impl Secrets {
    fn read<T>(&mut self, key: &str, read: impl FnOnce(&Secret) -> T) -> Option<T> {
        let Some(entry) = self.cache.get(Kind::Secret, key) else {
            if self.cache.locked().contains(key) {
                self.locked.push(key.to_owned());
            }
            return None;
        };
        match &entry.object.peek().kind {
            Some(object::Kind::Secret(secret)) => Some(read(secret)),
            _ => None,
        }
    }
}

fn read_pair(key: &str, secret: &Secret) -> Result<KeyPair, String> {
    let data = |name| secret.data.get(name).map_or(&[][..], |data| &data[..]);
    KeyPair::read(key, data(CHAIN_KEY), data(PRIVATE_KEY)).map(|pair| pair.judged_by(machine_roots()))
}

impl Lookups {
    pub fn new(cache: Arc<Cache>) -> Lookups {
        Lookups {
            secrets: Secrets { cache, locked: Vec::new() },
            services: Answers::default(),
            config_maps: Answers::default(),
            key_pairs: Answers::default(),
            password_files: Answers::default(),
            password_maps: Answers::default(),
            cluster_certificates: Answers::default(),
        }
    }

    /// Forgets a Service that has changed. Returns whether the routes depend on it.
    pub fn forget_service(&mut self, key: &str) -> bool {
        self.services.forget(key)
    }

    /// As [`Lookups::forget_service`].
    pub fn forget_config_map(&mut self, key: &str) -> bool {
        self.config_maps.forget(key)
    }

    /// As [`Lookups::forget_service`], for the state of a Secret before or after a change.
    pub fn forget_secret(&mut self, secret: &CachedObject) -> bool {
        let key = &secret.key;
        let is_of_cluster = key
            .split_once('/')
            .is_some_and(|(namespace, name)| namespace == NAMESPACE && name.starts_with(SECRET_PREFIX));
        let host = is_of_cluster.then(|| secret.object.peek().meta().annotations.get(HOST_ANNOTATION).cloned());
        let is_certificate = host.is_some_and(|host| self.cluster_certificates.forget(&host.unwrap_or_default()));
        is_certificate | self.key_pairs.forget(key) | self.password_files.forget(key) | self.password_maps.forget(key)
    }

    /// Forgets all that the last decision did not ask for.
    pub fn forget_unused(&mut self) {
        self.services.forget_unused();
        self.config_maps.forget_unused();
        self.key_pairs.forget_unused();
        self.password_files.forget_unused();
        self.password_maps.forget_unused();
        self.cluster_certificates.forget_unused();
        let Lookups { secrets, key_pairs, password_files, password_maps, cluster_certificates, .. } = self;
        secrets.locked.retain(|key| {
            key_pairs.known.contains_key(key)
                || password_files.known.contains_key(key)
                || password_maps.known.contains_key(key)
                || (key.contains(SECRET_PREFIX) && !cluster_certificates.known.is_empty())
        });
    }

    /// A Secret that the routes need, and that this server cannot decrypt.
    pub fn locked(&self) -> Option<&str> {
        self.secrets.locked.first().map(String::as_str)
    }
}

/// Reads a Service of the cache.
pub(super) fn read_service(cache: &Cache, key: &str) -> Option<BackendService> {
    cache.get(Kind::Service, key).map(|entry| BackendService::of(&entry.object.peek()))
}

impl Objects for Lookups {
    fn service(&mut self, key: &str) -> Option<Arc<BackendService>> {
        self.services.get(key, || read_service(&self.secrets.cache, key))
    }

    fn config_map(&mut self, key: &str) -> Option<Arc<BTreeMap<String, String>>> {
        self.config_maps.get(key, || self.secrets.cache.get(Kind::ConfigMap, key).map(|it| data_of(&it.object).clone()))
    }

    fn key_pair(&mut self, key: &str) -> Option<Arc<Result<KeyPair, String>>> {
        self.key_pairs.get(key, || self.secrets.read(key, |secret| read_pair(key, secret)))
    }

    fn passwords(&mut self, key: &str, secret_type: SecretType) -> Option<Arc<Passwords>> {
        let answers = match secret_type {
            SecretType::File => &mut self.password_files,
            SecretType::Map => &mut self.password_maps,
        };
        answers.get(key, || self.secrets.read(key, |secret| Passwords::read(&secret.data, secret_type)))
    }

    fn cluster_certificate(&mut self, host: &str) -> Option<Arc<ClusterCertificate>> {
        self.cluster_certificates.get(host, || {
            let key = format!("{NAMESPACE}/{}", secret_name(host));
            self.secrets.read(&key, |secret| ClusterCertificate {
                pair: read_pair(&key, secret).ok(),
                challenge: secret.data.get(CHALLENGE_KEY).and_then(|json| challenge_row(host, json)),
            })
        })
    }
}
