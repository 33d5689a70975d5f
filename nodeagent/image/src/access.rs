//! Decides which pods may use an image that was pulled with a pod's credentials (KEP-2535). A pod that has the same
//! credentials may use the image. For any other pod the node agent checks with the registry. All pods may use an image
//! that was loaded from a file, or that was pulled without credentials or with the node's own credentials.
//!
//! Layers need the same protection. Images share layers, and a pull skips a layer that is already on the node. But any
//! image can list any layer, so a pod must not be able to get a private layer through another image that lists this
//! layer.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::Digest;
use super::pull::Credentials;
use super::recent_set::RecentSet;

/// The permissions for an image, by repository, because a registry authorizes per repository. Empty if the image was
/// loaded without a name. All pods may use such an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Access(BTreeMap<String, Grant>);

/// The permissions that one repository has granted for an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Grant {
    /// Whether all pods may use the image.
    everybody: bool,
    /// Hashes of the credentials that the registry accepted. Some credentials change every few hours, so only the
    /// newest hashes are kept. If a pod has credentials whose hash was dropped, the agent checks with the registry
    /// again.
    #[serde(rename = "proofs")]
    credential_hashes: RecentSet<String>,
    /// True if the pull skipped layers that only pods with the credentials in `credential_hashes` may use. The
    /// repository has never proved that it has these layers. So other pods may not use the image, even if the registry
    /// allows it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_partial: bool,
}

/// Which pods may use a layer that is already on the node, when a pull reuses the layer for an image from a certain
/// repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LayerAccess {
    /// Only pods with the same credentials as the pod that pulls the image.
    SameCredentials,
    /// All pods that the repository allows to pull the image.
    RepositoryUsers,
}

/// Credentials of a pod that a registry accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodCredentials {
    /// The registry or mirror: `host[:port]`, and a mirror's path.
    pub registry: String,
    /// The user and password, or the identity token, from the pod's imagePullSecrets.
    pub credentials: Credentials,
}

impl Access {
    /// Whether a pod may use the image under a name in `repository` without checking with the registry.
    /// `credentials_for` returns the pod's credentials for a repository.
    #[must_use]
    pub fn allows(
        &self,
        image: &Digest,
        repository: &str,
        credentials_for: impl Fn(&str) -> Vec<PodCredentials>,
    ) -> bool {
        self.0.is_empty()
            || self.0.get(repository).is_some_and(|grant| grant.allows(image, &credentials_for(repository)))
    }

    /// Like [`Access::allows`], for an image that the pod refers to by its id, without a repository.
    #[must_use]
    pub fn allows_in_any_repository(
        &self,
        image: &Digest,
        credentials_for: impl Fn(&str) -> Vec<PodCredentials>,
    ) -> bool {
        self.0.is_empty() || self.0.iter().any(|(repository, grant)| grant.allows(image, &credentials_for(repository)))
    }

    /// Decides whether a pull may reuse a layer of `image`. The pull fetches another image, from `repository` and with
    /// `pod_credentials`. Returns which pods may use the layer as part of that other image. `None`: the pull has to
    /// fetch the layer.
    pub(super) fn layer_access(
        &self,
        image: &Digest,
        repository: &str,
        pod_credentials: Option<&PodCredentials>,
    ) -> Option<LayerAccess> {
        if self.allows_in_any_repository(image, |_| Vec::new()) {
            return Some(LayerAccess::RepositoryUsers);
        }

        let is_allowed = self.allows_in_any_repository(image, |_| pod_credentials.cloned().into_iter().collect());
        let has_sent_all_layers = self.0.get(repository).is_some_and(|grant| !grant.is_partial);
        is_allowed.then_some(if has_sent_all_layers {
            LayerAccess::RepositoryUsers
        } else {
            LayerAccess::SameCredentials
        })
    }

    /// Whether a pod with these credentials may use the image once the registry has accepted the credentials. That is
    /// not enough if the repository has not sent all layers (`is_partial`): then the pod must already have permission.
    pub(super) fn repository_may_grant(
        &self,
        image: &Digest,
        repository: &str,
        pod_credentials: Option<&PodCredentials>,
    ) -> bool {
        let enough =
            |grant: &Grant| !grant.is_partial || grant.allows(image, pod_credentials.map_or(&[], std::slice::from_ref));
        self.0.get(repository).is_none_or(enough)
    }

    /// Records that a repository has not sent all layers of the image.
    pub(super) fn mark_partial(&mut self, repository: &str) {
        if let Some(grant) = self.0.get_mut(repository) {
            grant.is_partial = true;
        }
    }

    /// Records that the registry has accepted these credentials for the image. With `None`, records that all pods may
    /// use the image. Returns whether the permission is new.
    pub fn grant(&mut self, image: &Digest, repository: &str, pod_credentials: Option<&PodCredentials>) -> bool {
        let grant = self.0.entry(repository.to_owned()).or_default();
        match pod_credentials {
            None => !std::mem::replace(&mut grant.everybody, true),
            Some(pod_credentials) => grant.credential_hashes.insert(credentials_hash(image, pod_credentials)),
        }
    }

    /// Adds the permissions of an older record of the same image.
    pub fn merge_older(&mut self, older: &Self) {
        for (repository, grant) in &older.0 {
            match self.0.entry(repository.clone()) {
                Entry::Vacant(entry) => drop(entry.insert(grant.clone())),
                Entry::Occupied(mut own) => {
                    let own = own.get_mut();
                    own.everybody |= grant.everybody;
                    own.credential_hashes.merge_older(&grant.credential_hashes);
                    own.is_partial &= grant.is_partial;
                }
            }
        }
    }

    /// Whether the image was loaded or pulled under a name in this repository.
    pub(super) fn has_repository(&self, repository: &str) -> bool {
        self.0.contains_key(repository)
    }

    /// Whether no permissions are recorded, so that all pods may use the image.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Grant {
    fn allows(&self, image: &Digest, pod_credentials: &[PodCredentials]) -> bool {
        self.everybody
            || pod_credentials
                .iter()
                .any(|pod_credentials| self.credential_hashes.contains(&credentials_hash(image, pod_credentials)))
    }
}

/// The hash of credentials for one image. It includes the image's id, so that records of different images do not show
/// that they share credentials.
fn credentials_hash(image: &Digest, PodCredentials { registry, credentials }: &PodCredentials) -> String {
    let Credentials { user, password } = credentials;
    let mut hash = Sha256::new();
    for part in [image.as_str(), registry, user, password] {
        // Each part is hashed with its length, so that moving the boundary between two parts (`ab`, `c` and `a`, `bc`)
        // changes the hash.
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    Digest::from_hash(&hash.finalize()).hex().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_is_granted_to_credentials_that_the_registry_accepted() {
        let one = Digest::from_hash(&[1; 32]);
        let other = Digest::from_hash(&[2; 32]);
        let pod_credentials = |registry: &str, password: &str| PodCredentials {
            registry: registry.into(),
            credentials: Credentials { user: "user".into(), password: password.into() },
        };
        let has = |pod_credentials: &PodCredentials| {
            let pod_credentials = pod_credentials.clone();
            move |_: &str| vec![pod_credentials.clone()]
        };

        let right = pod_credentials("r", "word");
        let wrong = pod_credentials("r", "other");
        let elsewhere = pod_credentials("s", "word");
        let nothing = |_: &str| Vec::new();
        let mut access = Access::default();
        assert!(access.is_empty() && access.allows(&one, "r/a", nothing), "nobody has pulled it");
        assert!(access.grant(&one, "r/a", Some(&right)) && !access.grant(&one, "r/a", Some(&right)));
        assert!(access.allows(&one, "r/a", has(&right)) && access.allows_in_any_repository(&one, has(&right)));
        assert!(!access.allows(&one, "r/a", nothing) && !access.allows_in_any_repository(&one, nothing));

        for no in [&wrong, &elsewhere] {
            assert!(!access.allows(&one, "r/a", has(no)) && !access.allows_in_any_repository(&one, has(no)), "{no:?}");
        }

        assert!(!access.allows(&other, "r/a", has(&right)), "a proof is of one image");
        assert!(!access.allows(&one, "r/b", has(&right)), "the registry was not asked for that one");
        assert!(access.grant(&one, "r/b", None));
        assert!(access.allows(&one, "r/b", nothing) && !access.allows(&one, "r/a", nothing));

        let mut both = Access::default();
        both.grant(&one, "r/a", Some(&wrong));
        both.merge_older(&access);
        assert!(both.allows(&one, "r/a", has(&wrong)) && both.allows(&one, "r/a", has(&right)));

        let text = serde_json::to_string(&both).expect("written");
        assert!(!text.contains("word") && !text.contains("user"), "{text}");
        assert_eq!(serde_json::from_str::<Access>(&text).expect("read"), both);
    }

    #[test]
    fn layer_access_follows_the_images_that_contain_the_layer() {
        let image = Digest::from_hash(&[1; 32]);
        let pod_credentials = |password: &str| PodCredentials {
            registry: "r".into(),
            credentials: Credentials { user: "user".into(), password: password.into() },
        };
        let right = pod_credentials("word");
        let wrong = pod_credentials("other");
        let mut access = Access::default();
        assert_eq!(
            access.layer_access(&image, "r/a", None),
            Some(LayerAccess::RepositoryUsers),
            "nobody has pulled it"
        );

        access.grant(&image, "r/a", Some(&right));
        for (repository, pod_credentials, want) in [
            ("r/a", Some(&right), Some(LayerAccess::RepositoryUsers)),
            ("r/b", Some(&right), Some(LayerAccess::SameCredentials)),
            ("r/a", Some(&wrong), None),
            ("r/a", None, None),
        ] {
            assert_eq!(
                access.layer_access(&image, repository, pod_credentials),
                want,
                "{repository} {pod_credentials:?}"
            );
        }

        assert!(
            access.repository_may_grant(&image, "r/a", None)
                && access.repository_may_grant(&image, "r/a", Some(&wrong))
        );

        // An image from another repository with the same layer, which that repository has not sent.
        let mut partial = Access::default();
        partial.grant(&image, "r/b", Some(&right));
        partial.mark_partial("r/b");
        assert_eq!(partial.layer_access(&image, "r/b", Some(&right)), Some(LayerAccess::SameCredentials));
        assert!(partial.repository_may_grant(&image, "r/b", Some(&right)));
        assert!(
            !partial.repository_may_grant(&image, "r/b", None)
                && !partial.repository_may_grant(&image, "r/b", Some(&wrong))
        );

        let text = serde_json::to_string(&partial).expect("written");
        assert_eq!(serde_json::from_str::<Access>(&text).expect("read"), partial);

        // Once a repository has sent all layers, the record remembers it.
        let mut whole = Access::default();
        whole.grant(&image, "r/b", Some(&wrong));
        partial.merge_older(&whole);
        assert!(partial.repository_may_grant(&image, "r/b", None) && partial.repository_may_grant(&image, "r/a", None));

        access.grant(&image, "r/b", None);
        assert_eq!(
            access.layer_access(&image, "r/c", None),
            Some(LayerAccess::RepositoryUsers),
            "everybody may have it"
        );
    }

    #[test]
    fn frequently_rotated_credentials_are_eventually_evicted() {
        let image = Digest::from_hash(&[1; 32]);
        let pod_credentials = |number: usize| PodCredentials {
            registry: "r".into(),
            credentials: Credentials { user: "token".into(), password: number.to_string() },
        };

        let mut access = Access::default();
        for number in 0..300 {
            assert!(access.grant(&image, "r/a", Some(&pod_credentials(number))));
        }

        let mut newer = Access::default();
        newer.grant(&image, "r/a", Some(&pod_credentials(300)));
        newer.merge_older(&access);
        let known: Vec<usize> =
            (0..=300).filter(|number| newer.allows(&image, "r/a", |_| vec![pod_credentials(*number)])).collect();
        assert_eq!(known, (201..=300).collect::<Vec<_>>());
    }
}
