//! Finds the JSON in a gRPC request about objects, without decoding the rest.

use bytes::Bytes;
use prost::Message;

/// The parts of the requests that create or update objects.
#[derive(Clone, PartialEq, Message)]
struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    objects: Vec<Object>,
}

#[derive(Clone, PartialEq, Message)]
struct Object {
    #[prost(message, optional, tag = "10")]
    document: Option<JsonField>,
}

/// A `Document` with its `content`, or a `PatchRequest` with its `mergePatch`.
#[derive(Clone, PartialEq, Message)]
struct JsonField {
    #[prost(bytes = "bytes", tag = "4")]
    json: Bytes,
}

/// The documents and patches in the message of this method. The service reports a message that cannot be decoded.
pub(super) fn json_of(method: &str, message: Bytes) -> Vec<Bytes> {
    let fields = match method {
        "Patch" => Vec::from_iter(JsonField::decode(message)),
        "Create" | "CreateMany" | "Update" | "UpdateStatus" => {
            let objects = WriteRequest::decode(message).unwrap_or_default().objects;
            objects.into_iter().filter_map(|object| object.document).collect()
        }
        _ => Vec::new(),
    };
    fields.into_iter().map(|field| field.json).collect()
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{self, CreateManyRequest, Document, PatchRequest, Pod, UpdateRequest, object::Kind};

    use super::*;

    #[test]
    fn the_fields_are_those_of_the_api() {
        let document = Document { kind: "Service".into(), content: "{}".into(), ..Document::default() };
        let object = v1::Object { kind: Some(Kind::Document(document)) };

        let update = UpdateRequest { object: Some(object.clone()), dry_run: true };
        let many = CreateManyRequest { objects: vec![Pod::default().into(), object], dry_run: true };
        let patch = PatchRequest { name: "web".into(), merge_patch: b"{}".to_vec().into(), ..PatchRequest::default() };
        for (method, message) in
            [("Update", update.encode_to_vec()), ("CreateMany", many.encode_to_vec()), ("Patch", patch.encode_to_vec())]
        {
            assert_eq!(json_of(method, message.into()), ["{}"], "{method}");
        }
    }
}
