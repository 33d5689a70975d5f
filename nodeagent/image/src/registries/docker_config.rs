//! Reads docker's config.json. Kubernetes' Secrets of type `kubernetes.io/dockerconfigjson` have the same format.

use std::collections::BTreeMap;

use super::Credentials;
use crate::keyring::Keyring;

#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct File {
    #[serde(default)]
    auths: BTreeMap<String, Entry>,
    /// The default credential helper, a program that stores passwords for docker. It has the credentials for the empty
    /// entries of `auths`.
    creds_store: Option<String>,
    /// Credential helpers by registry.
    #[serde(default)]
    cred_helpers: BTreeMap<String, String>,
}

#[derive(serde::Deserialize)]
struct Entry {
    auth: Option<String>,
    username: Option<String>,
    password: Option<String>,
    identitytoken: Option<String>,
}

/// Reads credentials. Entries without credentials are skipped: docker writes them for a registry whose credentials are
/// in a credential helper.
///
/// # Errors
/// A description of the problem. The description does not quote `text`, which contains passwords.
pub(super) fn read(text: &[u8]) -> Result<Keyring, String> {
    let bad =
        |error: serde_json::Error| format!("not a docker config: line {}, column {}", error.line(), error.column());
    let file: File = serde_json::from_slice(text).map_err(bad)?;
    let mut found = Vec::new();
    let mut keys = Keyring::default();
    for (registry, helper) in file.cred_helpers {
        keys.add_credential_helper(&registry, &helper);
    }

    for (registry, entry) in file.auths {
        let non_empty = |text: Option<String>| text.filter(|text| !text.is_empty());
        let token = non_empty(entry.identitytoken);
        let pair = match (non_empty(entry.username), non_empty(entry.password), non_empty(entry.auth)) {
            (None, None, None) => {
                if let Some(helper) = file.creds_store.as_ref().filter(|_| token.is_none()) {
                    keys.add_credential_helper(&registry, helper);
                }
                None
            }
            (Some(user), Some(password), _) => Some((user, password)),
            (_, _, Some(auth)) => {
                let pair = minipod_proto::base64::decode(&padded(auth))
                    .and_then(|bytes| String::from_utf8(bytes).ok())
                    .and_then(|text| text.split_once(':').map(|(user, word)| (user.to_owned(), word.to_owned())));
                Some(pair.ok_or_else(|| incomplete(&registry))?)
            }
            // An entry with a token does not need both a user and a password.
            _ if token.is_some() => None,
            _ => return Err(incomplete(&registry)),
        };

        // An entry with a token may also have a password. The node agent tries that password after the token, unless
        // the password is empty.
        let pair = pair.filter(|(_, password)| token.is_none() || !password.is_empty());
        found.extend(token.map(|token| (registry.clone(), Credentials::of_identity_token(token))));
        found.extend(pair.map(|(user, password)| (registry, Credentials { user, password })));
    }

    keys.add(found);
    Ok(keys)
}

fn incomplete(registry: &str) -> String {
    format!("auths[{registry:?}]: want username and password, or auth: base64 of user:password")
}

/// Adds base64 padding. Some tools omit it, and the kubelet accepts that.
fn padded(mut text: String) -> String {
    let digits = text.bytes().filter(|byte| !matches!(byte, b'\n' | b'\r')).count();
    text.extend(std::iter::repeat_n('=', digits.next_multiple_of(4) - digits));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(keys: &Keyring, repository: &str) -> Vec<(String, String)> {
        keys.for_repository(repository).into_iter().map(|one| (one.user.clone(), one.password.clone())).collect()
    }

    #[test]
    fn an_identity_token_comes_before_a_password() {
        // The first entry is from `az acr login`: its `auth` has a user without a password.
        let text = r#"{"auths": {
            "a.azurecr.io": {"auth": "MDAwMDAwMDAtMDAwMC0wMDAwLTAwMDAtMDAwMDAwMDAwMDAwOg==", "identitytoken": "one"},
            "both.example": {"auth": "dXNlcjp3b3Jk", "identitytoken": "two"},
            "alone.example": {"username": "user", "identitytoken": "three"}
        }}"#;
        let keys = read(text.as_bytes()).expect("as docker writes it");
        let token = |text: &str| ("<token>".to_owned(), text.to_owned());
        assert_eq!(users(&keys, "a.azurecr.io/x"), [token("one")]);
        assert_eq!(users(&keys, "both.example/x"), [token("two"), ("user".to_owned(), "word".to_owned())]);
        assert_eq!(users(&keys, "alone.example/x"), [token("three")]);
    }

    #[test]
    fn credential_helpers_are_recorded_by_name() {
        let text = r#"{
            "auths": {"https://index.docker.io/v1/": {}, "here.example": {"auth": "dXNlcjp3b3Jk"}},
            "credsStore": "pass",
            "credHelpers": {"1.dkr.ecr.eu-central-1.amazonaws.com": "ecr-login"}
        }"#;
        let keys = read(text.as_bytes()).expect("as docker writes it");

        for (repository, helper) in [
            ("docker.io/library/busybox", Some("pass")),
            ("1.dkr.ecr.eu-central-1.amazonaws.com/team/app", Some("ecr-login")),
            ("here.example/app", None),
            ("other.example/app", None),
        ] {
            assert_eq!(keys.credential_helper_for(repository), helper, "{repository}");
        }

        assert_eq!(read(br#"{"auths": {"a.example": {}}}"#).expect("fine").credential_helper_for("a.example/x"), None);
    }
}
