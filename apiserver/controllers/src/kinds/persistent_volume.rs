//! A PersistentVolume. The scheduler reads volumes too, so the type is in a crate that both share.

use minipod_kube_schema::defaults;
use minipod_proto::{Kind, v1::Object};
pub use minipod_volume_binding::volume::*;

/// The volume in the form in which it is stored.
#[must_use]
pub fn to_object(volume: &Volume) -> Object {
    let mut object = Object::empty(Kind::PersistentVolume);
    if let Some(document) = object.as_document_mut() {
        document.meta_mut().clone_from(&volume.meta);
        document.set_content(serde_json::to_value(volume).unwrap_or_default());
        defaults::apply(document);
    }
    object
}
