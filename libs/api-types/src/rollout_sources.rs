//! Annotations that track the *sources* of a Deployment with guarded rollouts (rollouts that observe new pods and roll
//! back on failure; `release` in annotation names). Its sources are the ConfigMaps and Secrets that its pod template
//! refers to.
//!
//! Each revision gets immutable *copies* of its sources. No annotation is derived from a source's content, because more
//! users can read pods and ReplicaSets than Secrets.

use std::{collections::BTreeMap, fmt};

use minipod_proto::{
    Kind,
    v1::{Object, ObjectMeta},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// Deployment annotation: the sources that are not copied, such as `Secret/tls,ConfigMap/flags`.
pub const IGNORES: &str = "minipod.dev/release-ignores";
/// ReplicaSet annotation: a [`SourceTable`] with the name suffix of each copy.
pub const COPIES: &str = "minipod.dev/sources";
/// Annotation on a copy: its source's name.
pub const COPY_OF: &str = "minipod.dev/copy-of";
/// Annotation on a copy: its source's uid and resourceVersion, as `UID/VERSION`.
pub const COPY_OF_VERSION: &str = "minipod.dev/copy-of-version";
/// The suffix for an optional source that was missing. No object gets that name, so the pods never see the source.
pub const ABSENT: &str = "absent-at-release";
/// A Deployment condition. Its message starts with a [`SourceTable`] of the resourceVersions that the controller has
/// seen, and its status is `False` while the controller waits for more changes.
pub const CONDITION: &str = "SourcesSettled";

/// A ConfigMap or a Secret in the namespace of the Deployment. It prints as `Secret/db`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceName {
    /// `ConfigMap` or `Secret`.
    pub kind: Kind,
    /// The object's name.
    pub name: String,
}

impl SourceName {
    /// Parses `KIND/NAME`. The kind is case-insensitive.
    #[must_use]
    pub fn parse(text: &str) -> Option<SourceName> {
        let (word, name) = text.trim().split_once('/').filter(|(_, name)| !name.is_empty())?;
        let kind = [Kind::ConfigMap, Kind::Secret].into_iter().find(|kind| kind.name().eq_ignore_ascii_case(word))?;
        Some(SourceName { kind, name: name.to_owned() })
    }

    /// The source of a copy; `None` for any other object.
    #[must_use]
    pub fn of_copy(object: &Object) -> Option<SourceName> {
        let kind = object.kind_of().filter(|kind| matches!(kind, Kind::ConfigMap | Kind::Secret))?;
        Some(SourceName { kind, name: object.meta().annotations.get(COPY_OF)?.clone() })
    }

    /// The name of the copy with this suffix.
    #[must_use]
    pub fn copy_name(&self, suffix: &str) -> String {
        let stem: String = self.name.chars().take(252_usize.saturating_sub(suffix.len())).collect();
        format!("{}-{suffix}", stem.trim_end_matches('.'))
    }
}

impl fmt::Display for SourceName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.kind.name(), self.name)
    }
}

/// Maps each source to a short value. Printed as `ConfigMap/app=VALUE,Secret/db=VALUE`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceTable(pub BTreeMap<SourceName, String>);

impl SourceTable {
    /// Parses a string up to its first space, skipping invalid entries.
    #[must_use]
    pub fn parse(text: &str) -> SourceTable {
        let entries = pairs(text.split(' ').next().unwrap_or_default());
        SourceTable(entries.filter_map(|(source, word)| Some((SourceName::parse(source)?, word.to_owned()))).collect())
    }

    /// The suffixes of a ReplicaSet's copies.
    #[must_use]
    pub fn copies_of(set: &ObjectMeta) -> SourceTable {
        set.annotations.get(COPIES).map(|text| SourceTable::parse(text)).unwrap_or_default()
    }
}

impl fmt::Display for SourceTable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries: Vec<String> = self.0.iter().map(|(source, word)| format!("{source}={word}")).collect();
        formatter.write_str(&entries.join(","))
    }
}

impl Serialize for SourceTable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for SourceTable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SourceTable, D::Error> {
        let text = String::deserialize(deserializer)?;
        let table = SourceTable::parse(&text);
        if table.0.len() != text.split_terminator(',').count() {
            return Err(D::Error::custom("want a list such as ConfigMap/app=SUFFIX,Secret/db=SUFFIX"));
        }
        Ok(table)
    }
}

/// The entries of a Deployment's annotation [`IGNORES`]. An invalid entry is an `Err`.
pub fn ignored(deployment: &ObjectMeta) -> impl Iterator<Item = Result<SourceName, &str>> {
    let entries = deployment.annotations.get(IGNORES).into_iter().flat_map(|text| text.split(','));
    entries.map(str::trim).filter(|entry| !entry.is_empty()).map(|entry| SourceName::parse(entry).ok_or(entry))
}

fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split(',').filter_map(|entry| entry.split_once('='))
}
