//! Parses a resource name as used by RBAC roles and `auth can-i`, such as `pods` or `images.minipod.dev`.

use minipod_proto::Kind;

/// The resources of the API group `minipod.dev`.
const MINIPOD_RESOURCES: [&str; 7] =
    ["imagerepositories", "images", "inspections", "jointokens", "networks", "schedulings", "stores"];

/// A resource with its API group.
#[derive(Debug)]
pub struct ResourceName {
    /// The plural name.
    pub plural: String,
    /// The API group; empty for the core group.
    pub group: String,
    /// Whether permissions on the resource can be granted for a single namespace.
    pub is_namespaced: bool,
}

impl ResourceName {
    /// Parses the name of a kind (singular, plural or short), or `PLURAL.GROUP`.
    pub fn parse(text: &str) -> ResourceName {
        let text = text.to_ascii_lowercase();
        let (name, group) = text.split_once('.').map_or((text.as_str(), None), |(name, group)| (name, Some(group)));
        let (plural, group, is_namespaced) = match Kind::parse(name) {
            Some(kind) if group.is_none_or(|group| group == kind.group()) => {
                (kind.plural(), kind.group(), kind.namespaced())
            }
            None if MINIPOD_RESOURCES.contains(&name) => (name, group.unwrap_or("minipod.dev"), name == "schedulings"),
            _ => (name, group.unwrap_or_default(), true),
        };
        ResourceName { plural: plural.to_owned(), group: group.to_owned(), is_namespaced }
    }
}
