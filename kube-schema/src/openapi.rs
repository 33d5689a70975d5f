//! Describes the kinds of one API group in OpenAPI 3. `kubectl explain` prints these descriptions, and `kubectl apply`
//! learns from them how lists are merged, and that the server checks the fields.
//!
//! The .proto files do not say which fields are required, nor their defaults and allowed values. So the documents lack
//! these facts.

use minipod_proto::Kind;
use serde_json::{Map, Value as Json, json};

use crate::table::{Field, Message, Shape, Type, descriptions};

/// The document for kinds of one group and version. `prefix` is their path, such as `/api/v1`.
#[must_use]
pub fn document(prefix: &str, kinds: &[Kind]) -> Json {
    let (mut schemas, mut paths) = (Schemas { by_name: Map::new(), texts: descriptions() }, Map::new());
    for kind in kinds {
        let Some(message) = Message::of_kind(kind.api_version(), kind.name()) else { continue };
        let version = kind.api_version().rsplit('/').next();
        let names = json!({"group": kind.group(), "version": version, "kind": kind.name()});
        let reference = schemas.add(message);
        let schema = &mut schemas.by_name[&name(message)];
        schema["x-kubernetes-group-version-kind"] = json!([names]);
        schema["properties"]["apiVersion"] = json!({"type": "string", "description": "The API group and its version."});
        schema["properties"]["kind"] = json!({"type": "string", "description": "The kind of the object."});
        let namespace = if kind.namespaced() { "/namespaces/{namespace}" } else { "" };
        let all = format!("{prefix}{namespace}/{}", kind.plural());
        let operation = |action| operation(action, &names, &reference);
        let one = json!({"get": operation("get"), "put": operation("put"), "patch": operation("patch")});
        paths.extend([(format!("{all}/{{name}}"), one), (all, json!({"post": operation("post")}))]);
    }
    json!({
        "openapi": "3.0.0",
        "info": {"title": "Kubernetes", "version": "v1.33.0", "license": {"name": "Apache-2.0"}},
        "paths": paths,
        "components": {"schemas": schemas.by_name},
    })
}

fn operation(action: &str, names: &Json, schema: &Json) -> Json {
    let mut operation = json!({
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": names,
        "responses": {"200": {"description": "OK", "content": {"application/json": {"schema": schema}}}},
    });
    let content = match action {
        "get" => return operation,
        "patch" => {
            let kinds = ["json-patch", "merge-patch", "strategic-merge-patch"];
            kinds.into_iter().map(|kind| (format!("application/{kind}+json"), json!({}))).collect()
        }
        _ => json!({"*/*": {"schema": schema}}),
    };
    let parameter = |name| json!({"name": name, "in": "query", "schema": {"type": "string"}});
    operation["parameters"] = ["dryRun", "fieldValidation"].map(parameter).into();
    operation["requestBody"] = json!({"content": content, "required": true});
    operation
}

fn name(message: &Message) -> String {
    format!("io.k8s.{}", message.name)
}

struct Schemas {
    by_name: Map<String, Json>,
    texts: Vec<&'static str>,
}

impl Schemas {
    /// Adds the schema of a message, and those that it needs. Returns the reference to it.
    fn add(&mut self, message: &'static Message) -> Json {
        let name = name(message);
        let reference = json!({"$ref": format!("#/components/schemas/{name}")});
        if !self.by_name.contains_key(&name) {
            let properties: Json =
                message.json_fields().into_iter().map(|field| (field.name, self.of(field))).collect();
            let schema = json!({"type": "object", "description": self.text(message.line), "properties": properties});
            self.by_name.insert(name, schema);
        }
        reference
    }

    fn text(&self, line: usize) -> String {
        self.texts.get(line).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    fn of(&mut self, field: &Field) -> Json {
        let value = match field.value {
            Type::String => json!({"type": "string"}),
            Type::Bytes => json!({"type": "string", "format": "byte"}),
            Type::Bool => json!({"type": "boolean"}),
            Type::Int32 => json!({"type": "integer", "format": "int32"}),
            Type::Int64 => json!({"type": "integer", "format": "int64"}),
            Type::Time | Type::MicroTime => json!({"type": "string", "format": "date-time"}),
            Type::Quantity => self.either("apimachinery.pkg.api.resource.Quantity", "number"),
            Type::IntOrString => self.either("apimachinery.pkg.util.intstr.IntOrString", "integer"),
            Type::Json => json!({"type": "object"}),
            Type::Strings => json!({"type": "array", "items": {"type": "string"}}),
            // With `allOf`, a description may stand beside the reference.
            Type::Message(_) => json!({"allOf": Vec::from_iter(field.message().map(|message| self.add(message)))}),
        };
        let mut schema = match field.shape {
            Shape::One => value,
            Shape::List => json!({"type": "array", "items": value}),
            Shape::Map => json!({"type": "object", "additionalProperties": value}),
        };
        schema["description"] = self.text(field.line).into();
        let markers = [
            ("patch-strategy", field.patch_strategy),
            ("patch-merge-key", field.merge_key),
            ("list-type", field.list_type),
        ];
        for (marker, value) in markers.into_iter().filter(|(_, value)| !value.is_empty()) {
            schema[format!("x-kubernetes-{marker}")] = value.into();
        }
        if !field.list_keys.is_empty() {
            schema["x-kubernetes-list-map-keys"] = field.list_keys.split(',').collect();
        }
        schema
    }

    /// Adds the schema of a value that is a string or a number. Returns the reference to it.
    fn either(&mut self, message: &str, number: &str) -> Json {
        let name = format!("io.k8s.{message}");
        let description = Message::named(message).map(|message| self.text(message.line));
        let schema = json!({"description": description, "oneOf": [{"type": "string"}, {"type": number}]});
        let reference = json!({"allOf": [{"$ref": format!("#/components/schemas/{name}")}]});
        self.by_name.insert(name, schema);
        reference
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_has_all_that_it_refers_to() {
        let document = document("/api/v1", &[Kind::Pod, Kind::Node]);
        let (text, schemas) = (document.to_string(), &document["components"]["schemas"]);
        for after in text.split("#/components/schemas/").skip(1) {
            assert!(schemas[after.split('"').next().expect("a name")].is_object(), "{after:.80}");
        }
        let ports = &schemas["io.k8s.api.core.v1.EphemeralContainer"]["properties"]["ports"];
        assert_eq!(ports["x-kubernetes-patch-merge-key"], "containerPort");
        assert_eq!(ports["x-kubernetes-list-map-keys"], json!(["containerPort", "protocol"]));
        assert!(ports["description"].as_str().is_some_and(|text| !text.is_empty() && !text.contains('+')), "{ports}");
        assert_eq!(
            document["paths"]["/api/v1/nodes/{name}"]["patch"]["x-kubernetes-group-version-kind"]["kind"],
            "Node"
        );
    }
}
