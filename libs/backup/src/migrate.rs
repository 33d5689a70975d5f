//! Converts what earlier releases stored in a repository into the current form. No other module knows those forms.
//!
//! This happens on reading. Manifests are never rewritten, and a prune or repair stores the converted index.
//!
//! | stored form | read as |
//! |---|---|
//! | a manifest without `sequence` | `lacksKinds` and `missing` are taken from its messages |
//! | a manifest without `objectsFormat` | its objects have the datastore format [`UNRECORDED_OBJECTS_FORMAT`] |
//! | an index file with `packs_to_delete` | these packs are listed like all others |
//! | one blob for a file and a directory with the same content | the blob serves as both |
//!
//! A size that a manifest did not record cannot be computed, and stays unknown. The API objects in a backup are opaque
//! here: the API server migrates them when it serves them for a restore.

use serde::Deserialize;

use crate::{
    error::{Context, Error},
    format::pack::{Key, Kind},
    index::{Index, IndexFile, PackListing},
    maintenance::damage_record::DamageRecord,
    manifest::{FORMAT, Manifest},
};

/// Nothing stored tells the datastore formats 1 to 5 apart. The steps from the first one go by an object's shape.
const UNRECORDED_OBJECTS_FORMAT: u32 = 1;

/// The only field common to all formats of a manifest.
#[derive(Deserialize)]
struct Version {
    #[serde(default)]
    format: u32,
}

/// Decodes a manifest of any format up to the current one.
pub(crate) fn read_manifest(json: &[u8]) -> Result<Manifest, Error> {
    let Version { format } = serde_json::from_slice(json).context("decode the manifest")?;
    if format > FORMAT {
        let text = format!("the manifest has format {format}, but this minipod reads up to {FORMAT}: use a newer one");
        return Err(Error::new(text));
    }

    let mut manifest: Manifest = serde_json::from_slice(json).context("decode the manifest")?;
    if manifest.sequence == 0 {
        manifest.lacks_kinds = manifest.left_out.iter().any(|message| message.contains(" may not list "));
        if manifest.missing.is_empty() {
            manifest.missing = missing_claims(&manifest);
        }
    }
    if manifest.objects_format == 0 {
        manifest.objects_format = UNRECORDED_OBJECTS_FORMAT;
    }

    Ok(manifest)
}

/// The PVCs that a manifest's messages say it lacks, named as in [`Manifest::missing`].
fn missing_claims(manifest: &Manifest) -> Vec<String> {
    let own_prefix = format!("{}/", manifest.namespace);

    let mut missing = Vec::new();
    for message in &manifest.left_out {
        let split = message.split_once(" is Lost, ").or_else(|| message.split_once(" waits for its restore, "));
        if let Some(key) = split.and_then(|(subject, _)| subject.rsplit(' ').next()) {
            missing.push(key.strip_prefix(&own_prefix).unwrap_or(key).to_owned());
        }
    }

    missing
}

/// An index file of any form.
#[derive(Default, Deserialize)]
pub(crate) struct StoredIndexFile {
    packs: Vec<PackListing>,
    /// Unused packs that were kept for a day. A snapshot may still need one.
    #[serde(default)]
    packs_to_delete: Vec<PackListing>,
    damage: Option<DamageRecord>,
}

/// An index file in the current form.
pub(crate) struct MigratedIndexFile {
    pub file: IndexFile,
    /// Listings that count only once they are written to a new index file.
    pub unlisted: Vec<PackListing>,
    /// Whether the stored file has an earlier form, and should be replaced.
    pub is_outdated: bool,
}

impl StoredIndexFile {
    pub(crate) fn migrate(self) -> MigratedIndexFile {
        let is_outdated = !self.packs_to_delete.is_empty();
        let mut unlisted = self.packs_to_delete;
        unlisted.retain(|listing| !listing.blobs.is_empty());

        MigratedIndexFile { file: IndexFile::new(self.packs, self.damage), unlisted, is_outdated }
    }
}

/// The key under which a blob's content can be read: its own, or that of the other type with the same content.
pub(crate) fn stored_key(index: &Index, key: Key) -> Option<Key> {
    [key, Key(key.0, Kind::Data), Key(key.0, Kind::Tree)].into_iter().find(|key| index.has(*key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_format_is_refused_whatever_its_fields_are() {
        let error = read_manifest(br#"{"format":2,"claims":{}}"#).unwrap_err();
        assert!(error.to_string().contains("format 2"), "{error}");
        assert_eq!(read_manifest(br#"{"format":1,"timeMs":5,"later":1}"#).unwrap().time_ms, 5);
    }

    #[test]
    fn messages_are_interpreted_only_in_a_manifest_without_a_sequence() {
        for (sequence, message, lacks_kinds) in [
            (0, "dev may not list roles in shop", true),
            (0, "claim db has a CSI volume", false),
            (1, "dev may not list roles in shop", false),
        ] {
            let json = format!(r#"{{"sequence":{sequence},"leftOut":["{message}"]}}"#);
            assert_eq!(read_manifest(json.as_bytes()).unwrap().lacks_kinds, lacks_kinds, "{json}");
        }
    }

    #[test]
    fn a_manifest_without_a_list_of_missing_claims_gets_it_from_its_messages() {
        let left_out = ["shop/a is Lost", "shop/b waits for its restore", "shop/c is being deleted"]
            .map(|lack| format!("claim {lack}, so the backup lacks its data"));

        for (namespace, missing) in [("shop", ["a", "b"]), ("", ["shop/a", "shop/b"])] {
            let json = serde_json::json!({"namespace": namespace, "leftOut": left_out}).to_string();
            assert_eq!(read_manifest(json.as_bytes()).unwrap().missing, missing);
        }
    }

    #[test]
    fn objects_of_an_unrecorded_format_need_every_step() {
        assert_eq!(read_manifest(br#"{"format":1}"#).unwrap().objects_format, 1);

        let written = Manifest { objects_format: 6, ..Manifest::default() }.encode().unwrap();
        let read = read_manifest(written.as_bytes()).unwrap();
        assert_eq!((read.format, read.objects_format), (1, 6));
    }
}
