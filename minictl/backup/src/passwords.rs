//! Decides how `minictl backup destination` updates the Secret that holds the encryption passwords for a destination (a
//! backup directory or bucket). No I/O.
//!
//! A password file may contain the cluster password or a single namespace's password. They look the same, so the
//! command tries both interpretations. No stored password is ever replaced, because its backups could never be read
//! again.

use minictl_core::error::CliError;
use minipod_proto::Resource;
use minipod_proto::data_kinds::{
    NAMESPACE_PASSWORDS_KEY, PASSWORD_EXPORTS, PASSWORD_KEY, SECRETS_NAMESPACE, password_secret,
};
use minipod_proto::v1::Secret;

/// A change to the Secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PasswordChange {
    /// Keep the cluster password. If there is no Secret, the API server generates one.
    KeepCluster,
    /// The destination stays read-only.
    KeepNamespaces,
    AddCluster(String),
    AddNamespace(String),
    /// The stored password turns out to be a namespace password. On empty storage, such as a share that is not mounted
    /// yet, any password is assumed to be the cluster password.
    MoveToNamespaces(String),
}

impl PasswordChange {
    /// The Secret after the change; `None` if minictl does not write it.
    pub fn applied_to(&self, mut secret: Secret) -> Option<Secret> {
        let (key, value) = match self {
            PasswordChange::KeepCluster | PasswordChange::KeepNamespaces => return None,
            PasswordChange::AddCluster(password) => {
                // The passwords of the namespaces change with it.
                secret.meta_mut().annotations.insert(PASSWORD_EXPORTS.to_owned(), "{}".to_owned());
                (PASSWORD_KEY, password.clone())
            }
            PasswordChange::MoveToNamespaces(password) => {
                secret.data.retain(|key, value| key != PASSWORD_KEY || value.trim_ascii() != password.as_bytes());
                return PasswordChange::AddNamespace(password.clone()).applied_to(secret);
            }
            PasswordChange::AddNamespace(password) => {
                let stored = secret.data.get(NAMESPACE_PASSWORDS_KEY).cloned().unwrap_or_default();
                let stored = String::from_utf8_lossy(&stored);
                let mut lines: Vec<&str> = stored.lines().filter(|line| line != password).collect();
                lines.push(password);
                (NAMESPACE_PASSWORDS_KEY, lines.join("\n"))
            }
        };

        secret.data.insert(key.to_owned(), value.into());
        Some(secret)
    }
}

/// The changes to try, in this order.
#[derive(Debug, PartialEq, Eq)]
pub struct PasswordPlan {
    pub first: PasswordChange,
    /// Tried if the first change decrypts no backups.
    pub fallback: Option<PasswordChange>,
}

/// `given` is the content of `--password-file`. `for_new_location` is a generated password, if the command points the
/// destination at a different directory or bucket.
pub fn plan(
    destination: &str,
    stored: &Secret,
    given: Option<String>,
    for_new_location: Option<String>,
) -> Result<PasswordPlan, CliError> {
    match (stored.data.get(PASSWORD_KEY), given) {
        (Some(present), Some(given)) if present.trim_ascii() != given.as_bytes() => Err(CliError::failed(
            format!("destination {destination} has another password, and nothing was changed"),
            format!(
                "choose another name for the destination. Or save the present password, which its backups need, and \
                 delete it: minictl delete secret {} -n {SECRETS_NAMESPACE}",
                password_secret(destination)
            ),
        )),
        (Some(_), Some(given)) => Ok(PasswordPlan {
            first: PasswordChange::KeepCluster,
            fallback: Some(PasswordChange::MoveToNamespaces(given)),
        }),
        // The read-only interpretation comes first, so that no schedule can write with a namespace's password
        // meanwhile.
        (None, Some(given)) => Ok(PasswordPlan {
            first: PasswordChange::AddNamespace(given.clone()),
            fallback: Some(PasswordChange::AddCluster(given)),
        }),
        (None, None) if stored.data.contains_key(NAMESPACE_PASSWORDS_KEY) => Ok(PasswordPlan {
            first: PasswordChange::KeepNamespaces,
            fallback: for_new_location.map(PasswordChange::AddCluster),
        }),
        _ => Ok(PasswordPlan { first: PasswordChange::KeepCluster, fallback: None }),
    }
}

#[cfg(test)]
mod tests {
    use super::PasswordChange::{AddCluster, AddNamespace, KeepCluster, KeepNamespaces, MoveToNamespaces};
    use super::*;

    fn secret_after(changes: &[PasswordChange]) -> Secret {
        changes.iter().fold(Secret::default(), |secret, change| change.applied_to(secret).expect("a change"))
    }

    #[test]
    fn no_change_drops_a_stored_password() {
        let shop = AddNamespace("shop".into());
        let secret = secret_after(&[shop.clone(), AddNamespace("bank".into()), shop, AddCluster("all".into())]);

        assert_eq!(secret.data[NAMESPACE_PASSWORDS_KEY], "bank\nshop");
        assert_eq!(secret.data[PASSWORD_KEY], "all");
        assert!(plan("nas", &secret, Some("other".into()), None).is_err());
    }

    #[test]
    fn only_a_read_only_destination_at_a_new_location_gets_a_generated_password() {
        let read_only = secret_after(&[AddNamespace("shop".into())]);
        let writable = secret_after(&[AddNamespace("shop".into()), AddCluster("all".into())]);

        for (stored, given, generated, first, fallback) in [
            (&read_only, None, Some("new"), KeepNamespaces, Some(AddCluster("new".into()))),
            (&read_only, None, None, KeepNamespaces, None),
            (&read_only, Some("x"), Some("new"), AddNamespace("x".into()), Some(AddCluster("x".into()))),
            (&writable, None, Some("new"), KeepCluster, None),
            (&writable, Some("all"), None, KeepCluster, Some(MoveToNamespaces("all".into()))),
            (&Secret::default(), None, Some("new"), KeepCluster, None),
        ] {
            let found = plan("nas", stored, given.map(String::from), generated.map(String::from));
            assert_eq!(found.expect("a plan"), PasswordPlan { first, fallback });
        }
    }
}
