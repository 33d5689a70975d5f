//! Writes objects in the form that the client's `Accept` header asks for: whole, as a table, or only their metadata.
//! The encoding is always JSON, which all clients of Kubernetes read.

use minipod_apiserver_http::{Answer, Query, answer};
use minipod_apiserver_write::resource::ApiResource;
use minipod_columns::Columns;
use minipod_proto::{
    Kind,
    v1::{Object, Time},
};
use serde_json::{Value as Json, json};
use tonic::codegen::http::{HeaderMap, header::ACCEPT};

use crate::scope::RequestScope;

const META: &str = "meta.k8s.io/v1";

/// The form of objects in an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputFormat {
    Whole,
    Metadata,
    /// A row of cells for each object. Each row also contains the whole object if `has_whole_objects`, or else its
    /// metadata.
    Table {
        has_whole_objects: bool,
    },
}

impl OutputFormat {
    /// The first supported JSON form in the `Accept` header; `Whole` if there is none.
    pub fn wanted(headers: &HeaderMap, query: &Query) -> OutputFormat {
        let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default().split(',');
        let forms = accepted.filter_map(|one| {
            let parts: Vec<&str> = one.split(';').map(str::trim).collect();
            match parts.iter().find_map(|part| part.strip_prefix("as=")) {
                _ if parts.first() != Some(&answer::JSON) => None,
                None => Some(OutputFormat::Whole),
                Some(_) if !parts.contains(&"v=v1") => None,
                Some("Table") => {
                    Some(OutputFormat::Table { has_whole_objects: query.text("includeObject") == "Object" })
                }
                Some("PartialObjectMetadata" | "PartialObjectMetadataList") => Some(OutputFormat::Metadata),
                Some(_) => None,
            }
        });
        forms.into_iter().next().unwrap_or(OutputFormat::Whole)
    }

    /// The answer with one object.
    pub fn answer(self, code: u16, scope: &RequestScope, object: Object, now: Time) -> Answer {
        minipod_apiserver_http::notes::audit(|facts| {
            facts.answered = facts.wants_answered.then(|| scope.resource.encode(&object))
        });
        let mut out = Vec::new();
        self.write_one(&mut out, scope, object, now);
        answer::whole(code, answer::JSON, out)
    }

    /// Writes one object. In a table it is the only row.
    pub fn write_one(self, out: &mut Vec<u8>, scope: &RequestScope, object: Object, now: Time) {
        if !matches!(self, OutputFormat::Table { .. }) {
            return self.write_item(out, scope, object, now);
        }
        self.begin_list(out, scope, &json!({"resourceVersion": object.meta().resource_version}));
        self.write_item(out, scope, object, now);
        out.extend(END_OF_LIST);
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
            OutputFormat::Table { .. } => {
                json!({"kind": "Table", "apiVersion": META, "metadata": metadata, "columnDefinitions": columns(scope), "rows": []})
            }
        };
        write(out, &list);
        out.truncate(out.len() - END_OF_LIST.len());
    }

    /// Writes an item of a list.
    pub fn write_item(self, out: &mut Vec<u8>, scope: &RequestScope, mut object: Object, now: Time) {
        object.set_type();
        minipod_kube_schema::readable::mend(&mut object);
        let start = out.len();
        match self {
            OutputFormat::Whole if matches!(scope.resource, ApiResource::EventsV1) => {
                write(out, &scope.resource.encode(&object))
            }
            OutputFormat::Whole if scope.resource.kind() == Kind::ControllerRevision => {
                out.extend(as_go_writes(&object.to_json()).as_bytes())
            }
            OutputFormat::Whole => write(out, &object),
            OutputFormat::Metadata => {
                out.extend(br#"{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":"#);
                write(out, object.meta());
                out.push(b'}');
            }
            OutputFormat::Table { has_whole_objects } => {
                out.extend(br#"{"cells":"#);
                write(out, &cells(scope, &object, now));
                out.extend(br#","object":"#);
                if has_whole_objects { OutputFormat::Whole } else { OutputFormat::Metadata }
                    .write_item(out, scope, object, now);
                return out.push(b'}');
            }
        }
        add_owners(out, start, &object.meta().managed_fields_json);
    }
}

/// Inserts `record` as `managedFields` into the JSON of the object that begins at `out[start]`. `record` is valid JSON,
/// or empty if there is nothing to insert.
fn add_owners(out: &mut Vec<u8>, start: usize, record: &str) {
    // The first match is the right one, because only `apiVersion` and `kind` come before the metadata. The inserted
    // comma is valid, because the metadata has at least a name.
    const METADATA: &[u8] = br#""metadata":{"#;
    let find = || out[start..].windows(METADATA.len()).position(|window| window == METADATA);
    if let Some(at) = (!record.is_empty()).then(find).flatten().map(|at| start + at + METADATA.len()) {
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
    // This cannot fail: a vector takes all bytes, and all maps of objects have strings as keys.
    let _ = serde_json::to_writer(out, value);
}

fn shown(scope: &RequestScope, wide: bool) -> Columns<'_> {
    Columns { wide, api_servers: Some(&scope.api_servers), ..Columns::default() }
}

fn cells(scope: &RequestScope, object: &Object, now: Time) -> Json {
    let Some(version) = scope.resource.custom_schema() else {
        return minipod_columns::row(object, shown(scope, true), now).into();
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
        let (format, priority) = (if title == "NAME" { "name" } else { "" }, u8::from(position >= narrow));
        let name = title[..1].to_owned() + &title[1..].to_ascii_lowercase();
        json!({"name": name, "type": "string", "format": format, "description": "", "priority": priority})
    };
    titles.map(column).collect()
}
