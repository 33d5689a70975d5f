//! Writes objects in the form that the client's `Accept` header asks for: whole, as a table, or only their metadata.
//! The encoding is JSON, which all Kubernetes clients read, or YAML on request.

use std::borrow::Cow;

use http_body_util::{BodyExt, LengthLimitError, Limited};
use minipod_apiserver_http::{
    HttpError, HttpResponse, Query,
    accept::{self, YAML},
    notes, response,
};
use minipod_apiserver_write::{registry::CreatedObject, resource::ApiResource};
use minipod_columns::{Columns, number_columns};
use minipod_proto::{
    Kind, Resource as _, manifest,
    v1::{Object, Time},
};
use serde_json::{Value as Json, json};
use tonic::codegen::http::{HeaderMap, header::CONTENT_TYPE};

use crate::scope::RequestScope;

const META: &str = "meta.k8s.io/v1";
/// The alternative kinds that the server can render objects as.
pub const CONVERSIONS: [&str; 3] = ["Table", "PartialObjectMetadata", "PartialObjectMetadataList"];
/// The initial capacity for the JSON of one object, in bytes. A small pod fits.
const OBJECT_BYTES: usize = 2 << 10;

/// The form of objects in a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputFormat {
    Whole,
    Metadata,
    /// A row of cells for each object.
    Table {
        api_version: &'static str,
        row_object: RowObject,
        /// Whether the table includes column definitions. In a streaming list, only the first table does.
        has_columns: bool,
    },
}

/// How much of the object a table row includes besides its cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowObject {
    None,
    Metadata,
    Whole,
}

impl OutputFormat {
    /// The first supported form in the `Accept` header; `Whole` if there is none.
    pub fn wanted(headers: &HeaderMap, query: &Query) -> OutputFormat {
        let row_object = match query.text("includeObject") {
            "None" => RowObject::None,
            "Object" => RowObject::Whole,
            _ => RowObject::Metadata,
        };

        let mut offers =
            accept::accepted_formats(headers).filter(|offer| [response::JSON, YAML].contains(&offer.media_type));
        let format = offers.find_map(|offer| match (offer.kind, offer.version) {
            ("", _) => Some(OutputFormat::Whole),
            ("Table", "v1") => Some(OutputFormat::Table { api_version: META, row_object, has_columns: true }),
            ("Table", "v1beta1") => {
                Some(OutputFormat::Table { api_version: "meta.k8s.io/v1beta1", row_object, has_columns: true })
            }
            ("PartialObjectMetadata" | "PartialObjectMetadataList", "v1") => Some(OutputFormat::Metadata),
            _ => None,
        });
        format.unwrap_or(OutputFormat::Whole)
    }

    /// The response with one object.
    pub fn respond(self, code: u16, scope: &RequestScope, object: Object, now: Time) -> HttpResponse {
        notes::audit(|facts| {
            facts.response_object = facts.wants_response_object.then(|| scope.resource.encode(&object))
        });
        let mut out = Vec::with_capacity(OBJECT_BYTES);
        self.write_one(&mut out, scope, Cow::Owned(object), now);
        response::buffered(code, response::JSON, out)
    }

    /// Writes one object. In a table it is the only row.
    pub fn write_one(self, out: &mut Vec<u8>, scope: &RequestScope, object: Cow<'_, Object>, now: Time) {
        if !matches!(self, OutputFormat::Table { .. }) {
            return self.write_item(out, scope, object, now);
        }
        self.begin_list(out, scope, &json!({"resourceVersion": object.meta().resource_version}));
        self.write_item(out, scope, object, now);
        out.extend(END_OF_LIST);
    }

    /// The object in a watch bookmark.
    pub fn bookmark(self, scope: &RequestScope, metadata: Json) -> Json {
        match self {
            OutputFormat::Whole => {
                let resource = &scope.resource;
                json!({"kind": resource.kind_name(), "apiVersion": resource.api_version(), "metadata": metadata})
            }
            OutputFormat::Metadata => {
                json!({"kind": "PartialObjectMetadata", "apiVersion": META, "metadata": metadata})
            }
            OutputFormat::Table { api_version, .. } => json!({
                "kind": "Table", "apiVersion": api_version,
                "metadata": {"resourceVersion": metadata["resourceVersion"]}, "columnDefinitions": null,
                "rows": [{"cells": [], "object": OutputFormat::Metadata.bookmark(scope, metadata)}],
            }),
        }
    }

    /// Writes what comes before the items of a list. Commas separate the items, and [`END_OF_LIST`] follows them.
    pub fn begin_list(self, out: &mut Vec<u8>, scope: &RequestScope, metadata: &Json) {
        let list = match self {
            OutputFormat::Whole => {
                let own = scope.resource.custom().map(|served| served.definition.names["listKind"].clone());
                let kind = own.unwrap_or_else(|| format!("{}List", scope.resource.kind_name()).into());
                json!({"kind": kind, "apiVersion": scope.resource.api_version(), "metadata": metadata, "items": []})
            }
            OutputFormat::Metadata => {
                json!({"kind": "PartialObjectMetadataList", "apiVersion": META, "metadata": metadata, "items": []})
            }
            OutputFormat::Table { api_version, has_columns, .. } => json!({
                "kind": "Table", "apiVersion": api_version, "metadata": metadata,
                "columnDefinitions": has_columns.then(|| columns(scope)), "rows": [],
            }),
        };
        write(out, &list);
        out.truncate(out.len() - END_OF_LIST.len());
    }

    /// Writes an item of a list.
    pub fn write_item(self, out: &mut Vec<u8>, scope: &RequestScope, mut object: Cow<'_, Object>, now: Time) {
        if !is_printable_pod(&object) {
            object.to_mut().set_type();
            minipod_kube_schema::timestamps::repair_timestamps(object.to_mut());
        }

        let start = out.len();
        match self {
            OutputFormat::Whole if matches!(scope.resource, ApiResource::EventsV1 | ApiResource::AutoscalerV1) => {
                write(out, &scope.resource.encode(&object))
            }
            OutputFormat::Whole if scope.resource.kind() == Kind::ControllerRevision => {
                out.extend(as_go_writes(&object.to_json()).as_bytes())
            }
            OutputFormat::Whole => {
                if object.as_document().is_some() {
                    minipod_kube_schema::go_empty_members::add_null_lists(object.to_mut());
                }
                write(out, &*object);
            }
            OutputFormat::Metadata => {
                out.extend(br#"{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":"#);
                write(out, object.meta());
                out.push(b'}');
            }
            OutputFormat::Table { row_object, .. } => {
                out.extend(br#"{"cells":"#);
                write(out, &cells(scope, &object, now));
                out.extend(br#","object":"#);
                match row_object {
                    RowObject::None => out.extend(b"null"),
                    RowObject::Metadata => OutputFormat::Metadata.write_item(out, scope, object, now),
                    RowObject::Whole => OutputFormat::Whole.write_item(out, scope, object, now),
                }
                return out.push(b'}');
            }
        }

        add_owners(out, start, &object.meta().managed_fields_json);
    }
}

/// Whether an object is a pod that can be printed as it is: it has its type, and no `managedFields` to repair or add.
fn is_printable_pod(object: &Object) -> bool {
    object.as_pod().is_some_and(|pod| {
        pod.api_version == Kind::Pod.api_version()
            && pod.kind == Kind::Pod.name()
            && pod.meta().managed_fields_json.is_empty()
    })
}

/// The JSON of a new pod, without resourceVersion. It is written before the commit, which hands the decoded pod to the
/// cache. Afterwards the response would have to decode the pod again.
pub struct NewPodJson(Vec<u8>);

impl NewPodJson {
    /// `None` if the response is anything but the plain JSON of a pod.
    pub fn render(format: OutputFormat, admitted: &Object) -> Option<NewPodJson> {
        if format != OutputFormat::Whole || !is_printable_pod(admitted) {
            return None;
        }

        let mut json = Vec::with_capacity(OBJECT_BYTES);
        write(&mut json, admitted);
        Some(NewPodJson(json))
    }

    /// The response to the creation; `None` if this JSON is from an earlier attempt, which had another uid.
    pub fn respond(self, stored: &CreatedObject) -> Option<HttpResponse> {
        let NewPodJson(mut json) = self;

        // `resourceVersion` is the field after `uid`.
        let uid = [r#""uid":""#, &stored.uid, r#"","#].concat();
        let end = json.windows(uid.len()).position(|window| window == uid.as_bytes())? + uid.len();
        json.splice(end..end, [r#""resourceVersion":""#, &stored.resource_version(), r#"","#].concat().into_bytes());

        notes::audit(|facts| {
            if facts.wants_response_object {
                facts.response_object = serde_json::from_slice(&json).ok();
            }
        });
        Some(response::buffered(201, response::JSON, json))
    }
}

/// Converts a JSON response to YAML. Other responses stay as they are.
pub async fn as_yaml(response: HttpResponse) -> HttpResponse {
    if response.headers().get(CONTENT_TYPE).is_none_or(|media_type| media_type != response::JSON) {
        return response;
    }

    let code = response.status().as_u16();
    let bytes = match Limited::new(response.into_body(), manifest::MAX_BYTES).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) if error.is::<LengthLimitError>() => {
            let max_mib = manifest::MAX_BYTES >> 20;
            let message = format!("Accept: YAML is for responses up to {max_mib} MiB: want JSON, or a lower limit");
            return HttpError::new(406, "NotAcceptable", message).respond();
        }
        Err(error) => return HttpError::from(tonic::Status::from_error(error)).respond(),
    };
    match serde_json::from_slice::<Json>(&bytes) {
        Ok(json) => response::buffered(code, YAML, manifest::value_to_yaml(json)),
        Err(_) => response::buffered(code, response::JSON, bytes),
    }
}

/// The beginning of an object's metadata. Only `apiVersion` and `kind` come before it.
const METADATA: &[u8] = br#""metadata":{"#;

/// The position of [`METADATA`] in the JSON of the object that begins at `out[start]`.
fn find_metadata(out: &[u8], start: usize) -> Option<usize> {
    out[start..].windows(METADATA.len()).position(|window| window == METADATA).map(|at| start + at)
}

/// Removes `apiVersion` and `kind` from the JSON of the object that begins at `out[start]`.
pub fn remove_type(out: &mut Vec<u8>, start: usize) {
    if let Some(at) = find_metadata(out, start) {
        out.drain(start + 1..at);
    }
}

/// Inserts `record` as `managedFields` into the JSON of the object that begins at `out[start]`. `record` is valid JSON,
/// or empty if there is nothing to insert.
fn add_owners(out: &mut Vec<u8>, start: usize, record: &str) {
    if !record.is_empty()
        && let Some(at) = find_metadata(out, start).map(|at| at + METADATA.len())
    {
        // The inserted comma is valid, because the metadata has at least a name.
        out.splice(at..at, format!(r#""managedFields":{record},"#).into_bytes());
    }
}

/// JSON with the same escapes as Go's encoder writes. Kubernetes' controllers compare the `data` of a
/// ControllerRevision byte by byte.
fn as_go_writes(json: &Json) -> String {
    let escape = |text: String, c: char| text.replace(c, &format!("\\u{:04x}", u32::from(c)));
    ['<', '>', '&', '\u{2028}', '\u{2029}'].into_iter().fold(json.to_string(), escape)
}

/// The bytes that close a list.
pub const END_OF_LIST: &[u8] = b"]}";

/// Writes a value as JSON.
pub fn write(out: &mut Vec<u8>, value: &impl serde::Serialize) {
    // This cannot fail: writing to a `Vec` is infallible, and all maps in API objects have string keys.
    let _ = serde_json::to_writer(out, value);
}

fn shown(scope: &RequestScope, wide: bool) -> Columns<'_> {
    Columns { wide, api_servers: Some(&scope.api_servers), ..Columns::default() }
}

fn cells(scope: &RequestScope, object: &Object, now: Time) -> Json {
    let Some(version) = scope.resource.custom_schema() else {
        let row = minipod_columns::row(object, shown(scope, true), now);
        let numbers = number_columns(scope.resource.kind());
        if numbers.is_empty() {
            return row.into();
        }

        let titles = minipod_columns::titles(scope.resource.kind(), shown(scope, true));
        let cell = |(text, title): (String, String)| match text.parse::<i64>() {
            Ok(number) if numbers.contains(&title.as_str()) => Json::from(number),
            _ => text.into(),
        };
        return row.into_iter().zip(titles).map(cell).collect();
    };

    let json = object.to_json();
    [json["metadata"]["name"].clone()]
        .into_iter()
        .chain(version.columns.iter().map(|column| column.cell(&json, now)))
        .collect()
}

fn columns(scope: &RequestScope) -> Json {
    if let Some(version) = scope.resource.custom_schema() {
        let name = json!({"name": "Name", "type": "string", "format": "name", "description": "", "priority": 0});
        return [name].into_iter().chain(version.columns.iter().map(|column| column.description.clone())).collect();
    }

    let kind = scope.resource.kind();
    let narrow = minipod_columns::titles(kind, shown(scope, false)).len();
    let titles = minipod_columns::titles(kind, shown(scope, true)).into_iter().enumerate();
    let column = |(position, title): (usize, String)| {
        // kubectl prints the kind before the cells of a column with the format `name`. It shows columns of priority 1
        // only with `-o wide`.
        let format = if title == "NAME" { "name" } else { "" };
        let priority = u8::from(position >= narrow);
        let name = title[..1].to_owned() + &title[1..].to_ascii_lowercase();
        let r#type = if number_columns(kind).contains(&title.as_str()) { "integer" } else { "string" };
        json!({"name": name, "type": r#type, "format": format, "description": "", "priority": priority})
    };
    titles.map(column).collect()
}
