//! Reads basic auth users and their password hashes from a Secret.

use std::collections::BTreeMap;

use minipod_routing::route::HASHES;

use crate::text::quoted;

/// The maximum bcrypt cost. All tenants share the ingress proxy, and one check at this cost takes about a second.
const BCRYPT_COST: u32 = 14;
/// The Secret key that holds the `htpasswd` file.
const FILE_KEY: &str = "auth";

/// The value of the annotation `auth-secret-type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretType {
    /// The `auth` key holds an `htpasswd` file.
    File,
    /// Each key is a user, and its value is the hash.
    Map,
}

/// The users of a Secret.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Passwords {
    /// The hash of each user who can log in.
    pub users: BTreeMap<String, String>,
    /// The first reason why a user cannot log in. It contains no part of a hash or of a password.
    pub problem: Option<String>,
}

impl Passwords {
    /// Reads the data of a Secret.
    #[must_use]
    pub fn read<V: AsRef<[u8]>>(data: &BTreeMap<String, V>, secret_type: SecretType) -> Passwords {
        let mut passwords = Passwords::default();
        match (secret_type, data.get(FILE_KEY)) {
            (SecretType::File, Some(file)) => passwords.add_file(&decode(file.as_ref())),
            (SecretType::File, None) => passwords.complain(format!("it needs the key {FILE_KEY}")),
            (SecretType::Map, _) => {
                for (user, hash) in data {
                    passwords.add(user, decode(hash.as_ref()).trim());
                }
            }
        }

        if passwords.users.is_empty() {
            passwords.complain("it needs at least one user".to_owned());
        }
        passwords
    }

    fn add_file(&mut self, file: &str) {
        for (index, line) in file.lines().flat_map(|line| line.split('\r')).map(str::trim).enumerate() {
            let mut fields = line.split(':');
            match (fields.next(), fields.next()) {
                _ if line.is_empty() || line.starts_with('#') => {}
                // A third field is a comment.
                (Some(user), Some(hash)) if !user.is_empty() => self.add(user, hash.trim()),
                _ => self.complain(format!("line {} must have the form USER:HASH", index + 1)),
            }
        }
    }

    /// As in nginx, the first entry for a user wins.
    fn add(&mut self, user: &str, hash: &str) {
        if user.len() > 256 || user.contains(|letter: char| letter.is_control() || letter == '\u{fffd}') {
            self.complain("a user's name must have at most 256 bytes of visible UTF-8".to_owned());
        } else if is_usable(hash) {
            self.users.entry(user.to_owned()).or_insert_with(|| hash.to_owned());
        } else {
            self.complain(format!(
                "the user {} needs a hash of bcrypt with a cost up to {BCRYPT_COST}, of Apache's MD5 or of SHA-1: make \
                 one with htpasswd -B",
                quoted(user)
            ));
        }
    }

    fn complain(&mut self, problem: String) {
        self.problem.get_or_insert(problem);
    }

    /// The approximate size of the users in a route.
    pub(crate) fn bytes(&self) -> usize {
        self.users.iter().map(|(user, hash)| 2 * user.len() + hash.len() + 6).sum()
    }
}

/// Editors on Windows begin a file with a byte order mark, and PowerShell's `>` writes UTF-16.
fn decode(file: &[u8]) -> String {
    match file {
        [0xFF, 0xFE, rest @ ..] => {
            let units: Vec<u16> = rest.as_chunks().0.iter().copied().map(u16::from_le_bytes).collect();
            String::from_utf16_lossy(&units)
        }
        [0xEF, 0xBB, 0xBF, rest @ ..] | rest => String::from_utf8_lossy(rest).into_owned(),
    }
}

fn is_usable(hash: &str) -> bool {
    let Some(start) = HASHES.into_iter().find(|start| hash.starts_with(start)) else { return false };
    let rest = &hash[start.len()..];
    let has_form = match (start, rest.split_once('$')) {
        ("{SHA}", None) => rest.len() == 28,
        ("$apr1$", Some((salt, digest))) => salt.len() <= 8 && digest.len() == 22,
        ("$2a$" | "$2b$" | "$2y$", Some((cost, digest))) => {
            cost.len() == 2 && cost.parse().is_ok_and(|cost| (4..=BCRYPT_COST).contains(&cost)) && digest.len() == 53
        }
        _ => false,
    };
    has_form && rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./+=$".contains(&byte))
}
