//! Reads the credentials in a pod's imagePullSecrets.

use std::collections::BTreeMap;

use minipod_proto::v1::Pod;

use super::keyring::Keyring;
use super::pull::Registries;

/// The key of a Secret with docker's config.json (type `kubernetes.io/dockerconfigjson`).
const CONFIG: &str = ".dockerconfigjson";
/// The key of a Secret in the older format, with the content of `auths` alone (type `kubernetes.io/dockercfg`).
const OLD_CONFIG: &str = ".dockercfg";

/// The credentials in the Secrets listed in the pod's `imagePullSecrets`, and a description of each problem.
///
/// If two Secrets have credentials for the same registry and path, a pull tries those of the first Secret first. A
/// Secret that is missing or malformed is not an error: the image may be public, or the node may have credentials of
/// its own.
///
/// `data_of` returns the data of a Secret by its name, from the pod's namespace. It returns `None` if there is no such
/// Secret.
#[must_use]
pub fn credentials<'a>(
    pod: &Pod,
    data_of: impl Fn(&str) -> Option<&'a BTreeMap<String, Vec<u8>>>,
) -> (Keyring, Vec<String>) {
    let mut all = Keyring::default();
    let mut problems = Vec::new();
    for secret in pod.spec.iter().flat_map(|spec| &spec.image_pull_secrets) {
        match data_of(&secret.name).map_or(Err("not found".to_owned()), read) {
            Ok(credentials) => all.append(credentials),
            Err(why) => problems.push(format!("imagePullSecrets: secret {:?}: {why}", secret.name)),
        }
    }
    (all, problems)
}

/// The credentials in a Secret's data.
///
/// # Errors
/// A description of the problem. The description does not quote the data, which contains passwords.
pub fn read(data: &BTreeMap<String, Vec<u8>>) -> Result<Keyring, String> {
    match (data.get(CONFIG), data.get(OLD_CONFIG)) {
        (Some(text), _) => Registries::docker_config(text).map_err(|error| format!("{CONFIG}: {error}")),
        (None, Some(text)) => {
            let whole = [br#"{"auths":"#.as_slice(), text, b"}"].concat();
            Registries::docker_config(&whole).map_err(|error| format!("{OLD_CONFIG}: {error}"))
        }
        (None, None) => Err(format!("has neither the key {CONFIG} nor {OLD_CONFIG}")),
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{LocalObjectReference, PodSpec};

    use super::*;

    #[test]
    fn pull_secrets_are_parsed_by_registry_and_errors_are_reported() {
        let secrets: BTreeMap<&str, BTreeMap<String, Vec<u8>>> = [
            ("one", CONFIG, r#"{"auths": {"https://index.docker.io/v1/": {"auth": "YTpi"}, "kept.elsewhere": {}, "r:5000": {"username": "u", "password": "p"}}}"#),
            ("two", OLD_CONFIG, r#"{"r:5000": {"username": "late", "password": "p"}, "old": {"username": "o", "password": "q"}}"#),
            ("bad", CONFIG, "{"),
            ("odd", "key", "{}"),
            ("bare", CONFIG, r#"{"auths": {"bare": {"auth": "dXNlcjp3b3Jkcw"}}}"#),
        ]
        .into_iter()
        .map(|(name, key, text)| (name, [(key.to_owned(), text.as_bytes().to_vec())].into()))
        .collect();

        let names = ["one", "none", "two", "bad", "odd", "bare"];
        let image_pull_secrets = names.map(|name| LocalObjectReference { name: name.to_owned() }).to_vec();
        let spec = PodSpec { image_pull_secrets, ..PodSpec::default() };
        let (all, problems) = credentials(&Pod { spec: Some(spec), ..Pod::default() }, |name| secrets.get(name));
        for (repository, want) in
            [("docker.io/me/x", &["a"][..]), ("old/x", &["o"]), ("r:5000/x", &["u", "late"]), ("bare/x", &["user"])]
        {
            let users: Vec<_> = all.for_repository(repository).iter().map(|one| one.user.as_str()).collect();
            assert_eq!(users, want, "{repository}");
        }

        let parts =
            ["secret \"none\": not found", "\"bad\": .dockerconfigjson: not a docker config", "\"odd\": has neither"];
        assert_eq!(problems.len(), parts.len());

        for (problem, part) in problems.iter().zip(parts) {
            assert!(problem.contains(part), "{problem}");
        }
    }
}
