//! Finds the credentials for an image. Entries of docker's config.json have the same meaning as for the kubelet
//! (pkg/credentialprovider/keyring.go).
//!
//! An entry specifies a registry. The entry's host may contain `*`. The entry may also have a path, and then matches
//! only images whose path has this prefix. Several entries can match one image, for example if each project of a
//! registry has its own token. A pull tries the most specific entry first, and then the others.

use super::reference::split_port;
use super::registries::Credentials;

/// Maximum number of credentials that the node agent sends to one registry for one image. A Secret can hold thousands,
/// and its author must not be able to use a node to guess passwords.
const MAX_CREDENTIALS: usize = 32;

/// Credentials, each with the registry and path that they are for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keyring {
    keys: Vec<Key>,
    /// Registries whose credentials are in a credential helper (a program that stores passwords for docker):
    /// `host[:port][/path]` and the helper's name.
    helpers: Vec<(String, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Key {
    /// `host[:port][/path]`.
    scope: String,
    credentials: Credentials,
}

impl Keyring {
    /// Adds credentials. Their registries may be written as in docker's file: `https://index.docker.io/v1/`,
    /// `reg.io:5000/team`, `*.azurecr.io`.
    pub fn add(&mut self, entries: impl IntoIterator<Item = (String, Credentials)>) {
        self.keys
            .extend(entries.into_iter().map(|(scope, credentials)| Key { scope: normalised(&scope), credentials }));
        self.sort();
    }

    /// Records that the credentials for a registry are in a credential helper of docker, such as `pass`.
    pub fn add_credential_helper(&mut self, scope: &str, helper: &str) {
        self.helpers.push((normalised(scope), helper.to_owned()));
    }

    /// The credential helper that has the credentials for an image's repository.
    #[must_use]
    pub fn credential_helper_for(&self, repository: &str) -> Option<&str> {
        let (_, helper) = self.helpers.iter().find(|(scope, _)| covers_repository(scope, repository))?;
        Some(helper)
    }

    /// All registries whose credentials are in a credential helper, each with the helper.
    pub fn helpers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.helpers.iter().map(|(scope, helper)| (scope.as_str(), helper.as_str()))
    }

    /// Adds the credentials of `other`. For the same registry and path, a pull tries the credentials of `self` first.
    pub fn append(&mut self, other: Self) {
        self.keys.extend(other.keys);
        self.helpers.extend(other.helpers);
        self.sort();
    }

    /// The credentials for an image's repository (`host[:port]/path`), in the order in which a pull tries them.
    #[must_use]
    pub fn for_repository(&self, repository: &str) -> Vec<&Credentials> {
        let mut found = Vec::new();
        for key in self.keys.iter().filter(|key| covers_repository(&key.scope, repository)) {
            if found.len() < MAX_CREDENTIALS && !found.contains(&&key.credentials) {
                found.push(&key.credentials);
            }
        }
        found
    }

    /// Puts the most specific entry first: a longer path before a shorter one, and a name before a pattern with `*`.
    /// Sorting the scopes in descending order does both.
    fn sort(&mut self) {
        self.keys.sort_by(|a, b| b.scope.cmp(&a.scope));
    }
}

/// Turns a key of docker's config.json into `host[:port][/path]`, without the scheme and the API's version. For
/// example, `https://index.docker.io/v1/` becomes `docker.io`.
fn normalised(scope: &str) -> String {
    let rest = scope.split_once("://").map_or(scope, |(_, rest)| rest);
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let path = match path.split_once('/').unwrap_or((path, "")) {
        ("v1" | "v2", after) => after,
        _ => path,
    };
    let host = host.to_ascii_lowercase();
    let host = if host == "index.docker.io" { "docker.io".to_owned() } else { host };
    if path.is_empty() { host } else { format!("{host}/{path}") }
}

fn covers_repository(scope: &str, repository: &str) -> bool {
    let (host, path) = scope.split_once('/').unwrap_or((scope, ""));
    let (image_host, name) = repository.split_once('/').unwrap_or((repository, ""));
    let ((host, port), (image_host, image_port)) = (split_port(host), split_port(image_host));
    if host.contains(':') {
        // The brackets of an IPv6 address are not a pattern.
        return name.starts_with(path) && port == image_port && host.eq_ignore_ascii_case(image_host);
    }

    let labels = |host: &str| -> Vec<String> { host.split('.').map(str::to_ascii_lowercase).collect() };
    let pattern = labels(host);
    let image_labels = labels(image_host);
    name.starts_with(path)
        && port == image_port
        && pattern.len() == image_labels.len()
        && pattern.iter().zip(&image_labels).all(|(pattern, label)| glob_matches(pattern.as_bytes(), label.as_bytes()))
}

/// Go's `path.Match` for one label of a host name: `*`, `[a-z]`, `[^a-z]`. The running time is at most proportional to
/// the product of both lengths, for any pattern.
fn glob_matches(mut pattern: &[u8], label: &[u8]) -> bool {
    // `prefix_matches[n]` says whether the pattern so far matches the first `n` bytes of the label.
    let mut prefix_matches = vec![false; label.len() + 1];
    prefix_matches[0] = true;
    while let Some((first, mut rest)) = pattern.split_first() {
        if *first == b'*' {
            let from = prefix_matches.iter().position(|is| *is).unwrap_or(prefix_matches.len());
            prefix_matches[from..].fill(true);
        } else {
            // The characters of the set, and whether the label's byte must be in the set (false for `[^…]`).
            let mut set: (&[u8], bool) = (std::slice::from_ref(first), true);
            if *first == b'[' {
                let Some(end) = rest.iter().position(|byte| *byte == b']') else { return false };
                set = match &rest[..end] {
                    [b'^', excluded @ ..] => (excluded, false),
                    included => (included, true),
                };
                rest = &rest[end + 1..];
            }

            for index in (0..label.len()).rev() {
                prefix_matches[index + 1] = prefix_matches[index] && is_in_set(set.0, label[index]) == set.1;
            }
            prefix_matches[0] = false;
        }
        pattern = rest;
    }

    prefix_matches[label.len()]
}

fn is_in_set(set: &[u8], byte: u8) -> bool {
    match set {
        [low, b'-', high, rest @ ..] => (*low..=*high).contains(&byte) || is_in_set(rest, byte),
        [one, rest @ ..] => *one == byte || is_in_set(rest, byte),
        [] => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_match_by_scope_most_specific_first() {
        let mut keys = Keyring::default();
        let named = |scope: &str| (scope.to_owned(), Credentials { user: scope.to_owned(), password: "x".to_owned() });
        keys.add(
            [
                "https://index.docker.io/v1/",
                "docker.io/me",
                "reg.io",
                "https://reg.io/v2/team-a",
                "reg.io/team-b/",
                "reg.io:5000",
                "*.azurecr.io",
                "one.azurecr.io",
                "*-[a-c][^x].*.example.io",
                "HOST",
                "http://[FD00::a]:5000",
            ]
            .map(named),
        );

        let cases: [(&str, &[&str]); 19] = [
            ("docker.io/library/busybox", &["https://index.docker.io/v1/"]),
            ("docker.io/me/app", &["docker.io/me", "https://index.docker.io/v1/"]),
            ("reg.io/team-a/app", &["https://reg.io/v2/team-a", "reg.io"]),
            ("reg.io/team-b/app", &["reg.io/team-b/", "reg.io"]),
            ("reg.io/team-c/app", &["reg.io"]),
            ("reg.io:5000/team-a/app", &["reg.io:5000"]),
            ("reg.io:5001/app", &[]),
            ("one.azurecr.io/app", &["one.azurecr.io", "*.azurecr.io"]),
            ("two.azurecr.io/app", &["*.azurecr.io"]),
            ("azurecr.io/app", &[]),
            ("a.b.azurecr.io/app", &[]),
            ("evil.azurecr.io.example/app", &[]),
            ("eu-by.x.example.io/app", &["*-[a-c][^x].*.example.io"]),
            ("eu-bx.x.example.io/app", &[]),
            ("eu-dy.x.example.io/app", &[]),
            ("host/app", &["HOST"]),
            ("other/reg.io/app", &[]),
            ("[fd00::a]:5000/app", &["http://[FD00::a]:5000"]),
            ("[fd00::b]:5000/app", &[]),
        ];
        for (repository, want) in cases {
            let users: Vec<&str> = keys.for_repository(repository).iter().map(|one| one.user.as_str()).collect();
            assert_eq!(users, want, "{repository}");
        }

        // Credentials are tried in the order in which they were added, without duplicates, up to `MAX_CREDENTIALS`.
        let mut late = Keyring::default();
        let other = |user: String| ("reg.io".to_owned(), Credentials { user, password: "y".to_owned() });
        late.add([other("late".to_owned()), named("reg.io")]);
        keys.append(late.clone());

        let users = |keys: &Keyring| -> Vec<String> {
            keys.for_repository("reg.io/app").iter().map(|one| one.user.clone()).collect()
        };
        assert_eq!(users(&keys), ["reg.io", "late"]);

        keys.add((0..10_000).map(|number| other(number.to_string())));
        assert_eq!(users(&keys).len(), MAX_CREDENTIALS);
    }

    #[test]
    fn pattern_matching_takes_linear_time() {
        let label = "a".repeat(10_000);
        assert!(!glob_matches(format!("{}b", "*a".repeat(1_000)).as_bytes(), label.as_bytes()));
        for (pattern, label, want) in
            [("", "", true), ("*", "", true), ("a*", "ab", true), ("a*c", "ab", false), ("[a", "a", false)]
        {
            assert_eq!(glob_matches(pattern.as_bytes(), label.as_bytes()), want, "{pattern} {label}");
        }
    }
}
