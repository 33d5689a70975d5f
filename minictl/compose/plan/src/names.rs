//! Derives object names from Compose names. Each depends only on what it identifies, so unrelated edits rename nothing.

use std::path::{Component, Path};

use sha2::{Digest, Sha256};

/// The maximum length of a Service name, volume name or label.
const MAX_NAME_BYTES: usize = 63;

/// Converts a Compose name to an object name, or a project name to a namespace name.
#[must_use]
pub fn object_name(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '.'], "-")
}

/// The leading hex digits of a string's SHA-256.
pub(crate) fn short_hash(text: &str, digits: usize) -> String {
    let mut hash = hex::encode(Sha256::digest(text));
    hash.truncate(digits);
    hash
}

/// Joins words into a DNS label. Appends a hash if the result is too long or loses non-ASCII characters.
pub(crate) fn label_of(words: &[&str]) -> String {
    let whole = words.join("-");
    let parts = whole.split(|character: char| !character.is_ascii_alphanumeric()).filter(|part| !part.is_empty());
    let mut label = parts.collect::<Vec<_>>().join("-").to_ascii_lowercase();
    if label.len() <= MAX_NAME_BYTES && !label.is_empty() && whole.is_ascii() {
        return label;
    }
    label.truncate(MAX_NAME_BYTES - 9);
    format!("{}-{}", label.trim_end_matches('-'), short_hash(&whole, 8)).trim_start_matches('-').to_owned()
}

/// The name of the volume that a service mounts at a container path.
pub(crate) fn mount_name(service: &str, target: &str) -> String {
    label_of(&[service, target.rsplit('/').next().unwrap_or_default(), &short_hash(target, 6)])
}

/// The name of the PersistentVolumeClaim for a local directory. It is the same in each checkout of the project.
pub(crate) fn directory_claim(project: &Path, directory: &Path) -> String {
    let common = project.components().zip(directory.components()).take_while(|(one, other)| one == other).count();
    let rest: Vec<_> = directory.components().skip(common).map(Component::as_os_str).collect();
    let rest = rest.join("/".as_ref());
    let prefix = if directory.starts_with(project) { "dir" } else { "outer-dir" };
    label_of(&[prefix, &rest.to_string_lossy()])
}
