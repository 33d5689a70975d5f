//! The rules for new objects that all kinds share.

use minipod_kube_schema::RuleError;
use minipod_proto::{problem::Problem, v1::ObjectMeta};
use serde_json::Value as Json;

use super::{managed_fields, server_metadata};
use crate::{Generation, ObjectDraft, Subresource, WriteContext, kind_of, properties_of, strategy_of};

/// Characters of generated names. There are no vowels, so that no words appear, and no characters that are easily
/// confused.
const NAME_LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// Number of random characters that are appended to generateName.
const SUFFIX_LENGTH: usize = 5;
/// Maximum number of characters of generateName that are kept, so that the name fits into a DNS label.
const STEM_LIMIT: usize = 63 - SUFFIX_LENGTH;

/// Sets the server-owned fields of a new object, such as a random uid and a generated name. Defaults must already be
/// applied.
///
/// # Errors
/// When the object is of an unknown kind, or has a resourceVersion.
pub fn prepare_create(new: &mut ObjectDraft, context: &WriteContext) -> Result<(), RuleError> {
    let kind = kind_of(new.maybe_without_text())?;
    let meta = new.meta_mut();
    if !meta.resource_version.is_empty() {
        let message = format!("{:?}, but a new object has none; leave it empty", meta.resource_version);
        return Err(Problem::new("metadata.resourceVersion", message).into());
    }

    let uid = uuid::Uuid::new_v4();
    if meta.name.is_empty() && !meta.generate_name.is_empty() {
        meta.name = generated_name(&meta.generate_name, uid.as_bytes());
    }

    meta.uid = uid.to_string();
    meta.creation_timestamp = Some(context.now);
    meta.deletion_timestamp = None;
    meta.deletion_grace_period_seconds = None;
    meta.generation = if properties_of(kind).generation == Generation::Absent { 0 } else { 1 };

    managed_fields::remove_if_empty(meta);
    server_metadata::keep(kind, &ObjectMeta::default(), meta, Subresource::None, context);
    if kind.has_status() {
        new.set_status(Json::Null);
    }

    strategy_of(kind).prepare_create(new, context);
    Ok(())
}

fn generated_name(stem: &str, random: &[u8; 16]) -> String {
    let stem: String = stem.chars().take(STEM_LIMIT).collect();
    let letter = |byte: &u8| NAME_LETTERS.get(usize::from(*byte) % NAME_LETTERS.len()).copied().map_or('x', char::from);
    // `random` is a UUID of version 4. Its fixed version bits come after the bytes that are used here.
    stem + &random.iter().take(SUFFIX_LENGTH).map(letter).collect::<String>()
}

#[cfg(test)]
mod tests {
    use minipod_proto::{Kind, v1::Object};

    use super::*;

    #[test]
    fn a_namespace_gets_its_name_label_even_with_a_generated_name() {
        let mut object = ObjectDraft::from(Object::empty(Kind::Namespace));
        object.meta_mut().generate_name = "team-".into();
        prepare_create(&mut object, &WriteContext::default()).expect("it may be created");
        let meta = object.meta();
        assert!(meta.name.starts_with("team-"), "{meta:?}");
        assert_eq!(meta.labels.get("kubernetes.io/metadata.name"), Some(&meta.name));
    }

    #[test]
    fn generated_names_fit_in_a_dns_label() {
        let name = generated_name(&"a".repeat(100), &[7; 16]);
        assert_eq!(name.len(), 63);
        assert!(minipod_proto::names::dns_label(&name).is_ok());
    }
}
