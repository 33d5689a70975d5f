//! The datastore's key layout: builds and parses keys. Names are validated before they become part of a key.

use minipod_proto::Kind;
use minipod_proto::problem::Problem;

use crate::{PREFIX, error::ApiError};

/// Maximum name length (a DNS subdomain, as in Kubernetes).
const NAME_LIMIT: usize = 253;
/// Maximum length of a namespace name (a DNS label, as in Kubernetes).
const LABEL_LIMIT: usize = 63;

/// The key segment, after the common prefix, for *documents*: objects that are stored as JSON instead of protobuf.
const DOCUMENTS: &str = "documents";
/// Represents the core (empty) API group in a key.
const CORE: &str = "core";

/// Key of the cluster's settings, see `minipod_apiserver_write::settings`.
pub const SETTINGS: &str = "/minipod/settings";

/// Key that records how far node-to-node encryption has been rolled out.
pub const ENCRYPTION_STAGE: &str = "/minipod/network/stage";

/// Key of the cluster's level, see [`crate::level`]. Absent at the first level.
pub const LEVEL: &str = "/minipod/upgrades/level";

/// Key of the format that the stored objects have, see `minipod_apiserver_migrate`.
pub const FORMAT: &str = "/minipod/upgrades/format";

/// Prefix of the objects and fields that a migration has set aside.
pub const SET_ASIDE: &str = "/minipod/upgrades/set-aside/";

/// Exists while all API servers support a higher level than the cluster's. Its value is that level, a space, and since
/// when, in seconds since the Unix epoch.
pub const UNFINISHED_UPGRADE: &str = "/minipod/upgrades/unfinished";

/// Key that identifies the datastore's history, see [`crate::timelines`].
pub const TIMELINES: &str = "/minipod/history/timelines";

/// Every transaction that creates a VolumeAttachment compares and writes this key, which serializes them. Its value is
/// empty.
pub const ATTACHMENTS: &str = "/minipod/attachments";

/// A parsed key. Each variant's string is the remainder of the key, such as a node name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParsedKey<'a> {
    /// An object: its kind, and `namespace/name` or `name`. A custom resource has `GROUP/PLURAL/` before that.
    Object(Kind, &'a str),
    /// A node's ledger (its allocatable and used resources), by node name.
    Ledger(&'a str),
    /// An API server's heartbeat record (its addresses and connected nodes), by server id.
    Replica(&'a str),
    /// Records which API server holds a node's session (the control stream from its agent), by node name.
    Session(&'a str),
    /// A node's fencing lease, during which its pods are not moved elsewhere, by node name.
    NodeLease(&'a str),
    /// The machine and public keys behind a node, by node name. See `minipod_apiserver_cache::NodeIdentity`.
    NodeIdentity(&'a str),
    /// A pod CIDR allocation, by index.
    PodCidr(&'a str),
    /// The list of inter-pod rules, such as anti-affinity, see
    /// `minipod_apiserver_cache::rules::registered_rules`.
    RegisteredRules,
    /// A conflict key, by number. Two pod bindings that could together violate an inter-pod rule write the same
    /// conflict key, so that one of their transactions fails.
    ConflictKey(&'a str),
    /// The leader election record: which API server runs the controllers.
    Leader,
    /// The rollout stage of node-to-node encryption.
    EncryptionStage,
    /// The cluster's level.
    Level,
    /// The timelines of the datastore's history.
    Timelines,
    /// A key that this version does not know.
    Unknown,
}

/// Prefix of all objects of a kind. Objects that are stored as JSON have a prefix of their own with the API group,
/// because kinds of different groups may have the same plural name.
pub fn kind_prefix(kind: Kind) -> String {
    with_kind_prefix(kind, "")
}

fn with_kind_prefix(kind: Kind, key: &str) -> String {
    if !kind.is_document() {
        return [PREFIX, kind.plural(), "/", key].concat();
    }
    if kind == Kind::Custom {
        return [PREFIX, DOCUMENTS, "/", key].concat();
    }

    let group = if kind.group().is_empty() { CORE } else { kind.group() };
    [PREFIX, DOCUMENTS, "/", group, "/", kind.plural(), "/", key].concat()
}

/// Key of an object. `key` is `namespace/name` or `name`, and the names must have been validated.
pub fn object(kind: Kind, key: &str) -> Vec<u8> {
    with_kind_prefix(kind, key).into_bytes()
}

/// Key of the cluster CA certificate (PEM).
pub fn ca_certificate() -> Vec<u8> {
    format!("{PREFIX}ca").into_bytes()
}

/// Datastore key of the token signing key. The value is encrypted, and decrypting it requires the CA's key.
pub fn token_key() -> Vec<u8> {
    format!("{PREFIX}tokenkey").into_bytes()
}

/// Prefix of all ledgers.
pub fn ledger_prefix() -> String {
    format!("{PREFIX}ledger/")
}

/// Key of a node's ledger.
pub fn ledger(node: &str) -> Vec<u8> {
    [PREFIX, "ledger/", node].concat().into_bytes()
}

/// Key of an API server's heartbeat record.
pub fn replica(id: &str) -> Vec<u8> {
    format!("{PREFIX}replicas/{id}").into_bytes()
}

/// Key of a node's session record.
pub fn session(node: &str) -> Vec<u8> {
    format!("{PREFIX}sessions/{node}").into_bytes()
}

/// Key of a node's lease, see `minipod_apiserver_cache::LeaseRecord`.
pub fn node_lease(node: &str) -> Vec<u8> {
    format!("{PREFIX}nodeleases/{node}").into_bytes()
}

/// Key of the record that ties a node to a machine and revokes its old certificates.
pub fn node_identity(node: &str) -> Vec<u8> {
    format!("{PREFIX}identities/{node}").into_bytes()
}

/// Key that reserves a name for an API server while it joins the embedded datastore (minipod's etcd replacement) as a
/// member.
pub fn member_name(name: &str) -> Vec<u8> {
    format!("{PREFIX}membernames/{name}").into_bytes()
}

/// Prefix of the join tokens.
pub fn join_token_prefix() -> String {
    format!("{PREFIX}jointokens/")
}

/// Key of a join token. `id` is alphanumeric.
pub fn join_token(id: &str) -> Vec<u8> {
    format!("{PREFIX}jointokens/{id}").into_bytes()
}

/// Prefix of the pod CIDR allocations.
pub fn pod_cidr_prefix() -> String {
    format!("{PREFIX}podcidrs/")
}

/// Key of a pod CIDR allocation. The index is padded, so that the keys sort numerically.
pub fn pod_cidr(index: u32) -> Vec<u8> {
    format!("{PREFIX}podcidrs/{index:05}").into_bytes()
}

/// Key of the inter-pod rule list.
pub fn registered_rules() -> Vec<u8> {
    format!("{PREFIX}rules/announced").into_bytes()
}

/// The conflict key with this number.
pub fn conflict_key(number: usize) -> Vec<u8> {
    format!("{PREFIX}turns/{number:02}").into_bytes()
}

/// Key of the leader election record.
pub fn leader() -> Vec<u8> {
    format!("{PREFIX}controllers/leader").into_bytes()
}

/// Lock key that an API server holds while it modifies a backup repository. `place` is the address of the backup
/// destination (a node directory or S3 bucket).
pub fn repository_lock(place: &str, namespace: &str) -> Vec<u8> {
    format!("{PREFIX}repositorylocks/{namespace}/{place}").into_bytes()
}

/// Key that reserves a cluster IP or a node port for one Service.
pub fn service_address(address: &str) -> Vec<u8> {
    format!("{PREFIX}addresses/{address}").into_bytes()
}

/// Parses a datastore key.
pub fn parse(key: &[u8]) -> ParsedKey<'_> {
    let text = std::str::from_utf8(key).ok().and_then(|text| text.strip_prefix(PREFIX));
    let Some((group, rest)) = text.and_then(|text| text.split_once('/')) else { return ParsedKey::Unknown };
    match group {
        "ledger" => ParsedKey::Ledger(rest),
        "replicas" => ParsedKey::Replica(rest),
        "sessions" => ParsedKey::Session(rest),
        "nodeleases" => ParsedKey::NodeLease(rest),
        "identities" => ParsedKey::NodeIdentity(rest),
        "podcidrs" => ParsedKey::PodCidr(rest),
        "rules" if rest == "announced" => ParsedKey::RegisteredRules,
        "controllers" if rest == "leader" => ParsedKey::Leader,
        "network" if rest == "stage" => ParsedKey::EncryptionStage,
        "upgrades" if rest == "level" => ParsedKey::Level,
        "history" if rest == "timelines" => ParsedKey::Timelines,
        "turns" => ParsedKey::ConflictKey(rest),
        DOCUMENTS => {
            let Some((group, (plural, key))) =
                rest.split_once('/').and_then(|(group, rest)| Some((group, rest.split_once('/')?)))
            else {
                return ParsedKey::Unknown;
            };

            let group = if group == CORE { "" } else { group };
            let is_it = |kind: &Kind| kind.is_document() && (kind.group(), kind.plural()) == (group, plural);
            match Kind::ALL.into_iter().find(is_it) {
                Some(kind) => ParsedKey::Object(kind, key),
                None if Kind::is_custom_group(group) => ParsedKey::Object(Kind::Custom, rest),
                None => ParsedKey::Unknown,
            }
        }
        _ => {
            let kind = Kind::ALL.into_iter().find(|kind| !kind.is_document() && kind.plural() == group);
            kind.map_or(ParsedKey::Unknown, |kind| ParsedKey::Object(kind, rest))
        }
    }
}

/// Parses the kind of a request.
///
/// # Errors
/// When there is no such kind.
pub fn kind(name: &str) -> Result<Kind, ApiError> {
    Kind::from_name(name).ok_or_else(|| {
        ApiError::invalid_field(
            "kind",
            format!("{name:?} is not known; it is one of Pod, Node and the other kinds of Kubernetes"),
        )
    })
}

/// Builds `namespace/name` or `name` from the names in a request. Validates the names first, so that a caller cannot
/// use them to reach other keys.
///
/// # Errors
/// When a name is missing, superfluous or invalid.
pub fn object_key(kind: Kind, namespace: &str, name: &str) -> Result<String, ApiError> {
    check_object_name(kind, name)?;
    if kind.namespaced() && namespace.is_empty() {
        return Err(ApiError::invalid_field(
            "namespace",
            format!("empty, but a {kind} lives in one, such as \"default\""),
        ));
    }
    check_range(kind, namespace)?;
    Ok(if namespace.is_empty() { name.to_owned() } else { format!("{namespace}/{name}") })
}

/// Like [`object_key`], for a custom resource. `collection` is `GROUP/PLURAL/`. `namespace` is empty for a
/// cluster-scoped resource.
///
/// # Errors
/// When a name is invalid.
pub fn custom_key(collection: &str, namespace: &str, name: &str) -> Result<String, ApiError> {
    check_name("name", name)?;
    check_range(Kind::Custom, namespace)?;
    Ok(if namespace.is_empty() { format!("{collection}{name}") } else { format!("{collection}{namespace}/{name}") })
}

/// The namespace in an object key; `None` for a cluster-scoped object.
pub fn namespace_of(kind: Kind, key: &str) -> Option<&str> {
    let before_it = if kind == Kind::Custom { 2 } else { 0 };
    let mut parts = key.split('/').skip(before_it);
    parts.next().filter(|_| parts.next().is_some())
}

/// Validates an object name for this kind.
fn check_object_name(kind: Kind, name: &str) -> Result<(), ApiError> {
    if kind.is_document() {
        kind.check_name(name).map_err(|wanted| ApiError::invalid([Problem::found("name", name, wanted)]))
    } else {
        check_name("name", name)
    }
}

/// Validates the namespace of a list or watch. Empty means all namespaces.
///
/// # Errors
/// When the name is invalid, or the kind is cluster-scoped and a namespace is given.
pub fn check_range(kind: Kind, namespace: &str) -> Result<(), ApiError> {
    if namespace.is_empty() {
        return Ok(());
    }
    if !kind.namespaced() {
        return Err(ApiError::invalid_field(
            "namespace",
            format!("{namespace:?}, but a {kind} lives in none; leave it empty"),
        ));
    }

    check_name("namespace", namespace)?;
    if namespace.len() > LABEL_LIMIT || namespace.contains('.') {
        return Err(ApiError::invalid_field(
            "namespace",
            format!("{namespace:?} is no DNS label: at most {LABEL_LIMIT} characters, and no dots"),
        ));
    }

    Ok(())
}

/// Validates one name (an RFC 1123 subdomain).
///
/// # Errors
/// When the name is invalid.
pub fn check_name(field: &str, name: &str) -> Result<(), ApiError> {
    let alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let label = |part: &str| part.starts_with(alphanumeric) && part.ends_with(alphanumeric);
    let good = name.len() <= NAME_LIMIT
        && name.chars().all(|c| alphanumeric(c) || c == '-' || c == '.')
        && name.split('.').all(label);
    if good {
        return Ok(());
    }

    let shown: String = name.chars().take(64).collect();
    Err(ApiError::invalid_field(
        field,
        format!(
            "{shown:?} is no name: it has 1 to {NAME_LIMIT} lower case letters, digits, '-' or '.', and begins and \
             ends with a letter or digit"
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip() {
        let key = object(Kind::Pod, "default/a");
        assert_eq!(parse(&key), ParsedKey::Object(Kind::Pod, "default/a"));
        assert_eq!(parse(&object(Kind::Node, "n")), ParsedKey::Object(Kind::Node, "n"));
        assert_eq!(object(Kind::Lease, "a/b"), b"/minipod/documents/coordination.k8s.io/leases/a/b");

        for (kind, key) in [(Kind::ServiceAccount, "default/a"), (Kind::ClusterRole, "system:node")] {
            assert_eq!(parse(&object(kind, key)), ParsedKey::Object(kind, key));
        }

        let custom = custom_key("example.com/widgets/", "a", "b").expect("a key");
        assert_eq!(parse(b"/minipod/documents/example.com/widgets/a/b"), ParsedKey::Object(Kind::Custom, &custom));
        assert_eq!((namespace_of(Kind::Custom, &custom), namespace_of(Kind::Custom, "a.b/c/d")), (Some("a"), None));
        assert_eq!(parse(b"/minipod/roles/a/b"), ParsedKey::Unknown);
        assert_eq!(parse(b"/minipod/documents/core/roles/a/b"), ParsedKey::Unknown);
        assert_eq!(parse(&ledger("n")), ParsedKey::Ledger("n"));
        assert_eq!(parse(&session("n")), ParsedKey::Session("n"));
        assert_eq!(parse(&node_identity("n")), ParsedKey::NodeIdentity("n"));
        assert_eq!(parse(&registered_rules()), ParsedKey::RegisteredRules);
        assert_eq!(parse(&conflict_key(7)), ParsedKey::ConflictKey("07"));
        assert_eq!(parse(ENCRYPTION_STAGE.as_bytes()), ParsedKey::EncryptionStage);
        assert_eq!(parse(LEVEL.as_bytes()), ParsedKey::Level);
        assert_eq!(parse(TIMELINES.as_bytes()), ParsedKey::Timelines);
        assert_eq!(parse(b"/minipod/rules/else"), ParsedKey::Unknown);
        assert_eq!(parse(b"/minipod/widgets/a"), ParsedKey::Unknown);
        assert_eq!(parse(b"/minipod/"), ParsedKey::Unknown);
        assert_eq!(parse(&[0xff, 0xfe]), ParsedKey::Unknown);
    }

    #[test]
    fn names_cannot_escape_their_key_prefix() {
        for bad in
            ["", ".", "..", "../x", "a/b", "a/../b", "A", "-a", "a-", "a..b", ".a", "a\0", "ä", "a b", &"a".repeat(254)]
        {
            let error = object_key(Kind::Pod, "default", bad).expect_err(bad).to_string();
            assert!(error.starts_with("name: "), "{error}");
            let error = object_key(Kind::Pod, bad, "a").expect_err(bad).to_string();
            assert!(error.starts_with("namespace: "), "{error}");
        }

        assert!(object_key(Kind::Pod, &"a".repeat(64), "a").is_err());
        assert!(object_key(Kind::Node, "default", "a").is_err());
        assert_eq!(object_key(Kind::Pod, "default", "a.b-c").expect("good"), "default/a.b-c");
        assert_eq!(object_key(Kind::Node, "", "a").expect("good"), "a");
    }
}
