//! Mends stored objects that Go's types cannot decode. One such object makes every typed list of its kind fail.

use minipod_proto::{Kind, v1::Object};

/// Brings a stored object into a form that Go can decode.
pub fn mend(object: &mut Object) {
    if let Some(lease) = object.as_document_mut().filter(|document| document.kind_of() == Some(Kind::Lease)) {
        crate::defaults::apply(lease);
    }
}
