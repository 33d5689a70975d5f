//! Reads the registry credentials for a node that pulls an image before the pod arrives.

use std::collections::BTreeMap;

use minipod_api_types::ClusterView;
use minipod_proto::{Kind, v1::object, volume_work::Password};

/// Only these keys of a pull Secret are sent to a node.
const DOCKER_CONFIG_KEYS: [&str; 2] = [".dockerconfigjson", ".dockercfg"];

/// The credentials in the Secret `NAMESPACE/NAME`, if it exists.
pub fn credentials(view: &dyn ClusterView, key: &str) -> Option<BTreeMap<String, Password>> {
    let stored = view.get(Kind::Secret, key)?;
    let Some(object::Kind::Secret(secret)) = &stored.kind else { return None };
    let pull_secrets = secret.data.iter().filter(|(key, _)| DOCKER_CONFIG_KEYS.contains(&key.as_str()));
    Some(
        pull_secrets.map(|(key, value)| (key.clone(), Password(String::from_utf8_lossy(value).into_owned()))).collect(),
    )
}
