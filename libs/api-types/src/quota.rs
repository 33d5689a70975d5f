//! The keys in a ResourceQuota's `spec.hard`.

use minipod_proto::Kind;

/// Splits a key that counts custom resources, such as `count/backups.example.com`, into plural and API group.
#[must_use]
pub fn custom_count(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("count/")?.split_once('.').filter(|(_, group)| Kind::is_custom_group(group))
}
