//! Describes kinds in OpenAPI 3. `kubectl explain` prints these descriptions. `kubectl apply` learns from them how
//! lists are merged, and that the server validates fields. [`v2`] converts them for kubectl before 1.27.

pub mod v2;

use minipod_proto::Kind;
use serde_json::{Map, Value as Json, json};

use crate::table::{Field, Message, Shape, Type, descriptions};

/// A kind that an OpenAPI document describes.
pub struct KindDescription<'a> {
    /// The API group and its version.
    pub api_version: &'a str,
    /// The name of the kind.
    pub kind: &'a str,
    /// The plural name of the kind, which URLs use.
    pub plural: &'a str,
    /// Whether its objects belong to a namespace.
    pub is_namespaced: bool,
    /// The schema of a custom resource; `None` for one of Kubernetes' kinds.
    pub schema: Option<Json>,
}

impl From<Kind> for KindDescription<'_> {
    fn from(kind: Kind) -> Self {
        let api_version = kind.api_version();
        let is_namespaced = kind.namespaced();
        KindDescription { api_version, kind: kind.name(), plural: kind.plural(), is_namespaced, schema: None }
    }
}

/// The URL prefix of the resources of an API group and version, such as `/apis/apps/v1`.
#[must_use]
pub fn prefix(api_version: &str) -> String {
    format!("/{}/{api_version}", if api_version.contains('/') { "apis" } else { "api" })
}

/// Builds the OpenAPI 3 document that describes these kinds.
pub fn document<'a>(kinds: impl IntoIterator<Item = KindDescription<'a>>) -> Json {
    let mut schemas = Schemas { by_name: Map::new(), texts: descriptions() };
    let mut paths = Map::new();
    for KindDescription { api_version, kind, plural, is_namespaced, schema } in kinds {
        let (group, version) = api_version.rsplit_once('/').unwrap_or(("", api_version));
        let is_custom = schema.is_some();
        let name = match (schema, Message::of_kind(api_version, kind)) {
            (Some(schema), _) => schemas.add_custom((group, version, kind), schema),
            (None, Some(message)) => schemas.add(message),
            (None, None) => continue,
        };

        let names = json!({"group": group, "version": version, "kind": kind});
        let type_fields = schemas.resource_fields(&["apiVersion", "kind"]);
        let schema = &mut schemas.by_name[&name];
        schema["x-kubernetes-group-version-kind"] = json!([names]);
        for (name, field) in type_fields {
            schema["properties"][name] = field;
        }

        let namespace = if is_namespaced { "/namespaces/{namespace}" } else { "" };
        let all = format!("{}{namespace}/{plural}", prefix(api_version));
        let operation = |action| operation(action, &names, &reference(&name), is_custom);
        let one = json!({"get": operation("get"), "put": operation("put"), "patch": operation("patch")});
        paths.extend([(format!("{all}/{{name}}"), one), (all, json!({"post": operation("post")}))]);
    }

    json!({
        "openapi": "3.0.0",
        "info": {"title": "Kubernetes", "version": format!("v1.{}.0", minipod_proto::api_level::MINOR), "license": {"name": "Apache-2.0"}},
        "paths": paths,
        "components": {"schemas": schemas.by_name},
    })
}

fn reference(name: &str) -> Json {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

fn operation(action: &str, names: &Json, schema: &Json, is_custom: bool) -> Json {
    let mut operation = json!({
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": names,
        "responses": {"200": {"description": "OK", "content": {"application/json": {"schema": schema}}}},
    });
    let content = match action {
        "get" => return operation,
        "patch" => {
            let strategic = (!is_custom).then_some("strategic-merge-patch+json");
            let kinds = ["apply-patch+yaml", "json-patch+json", "merge-patch+json"].into_iter().chain(strategic);
            kinds.map(|kind| (format!("application/{kind}"), json!({}))).collect()
        }
        _ => json!({"*/*": {"schema": schema}}),
    };

    let parameter = |name| json!({"name": name, "in": "query", "schema": {"type": "string"}});
    operation["parameters"] = ["dryRun", "fieldManager", "fieldValidation"].map(parameter).into();
    operation["requestBody"] = json!({"content": content, "required": true});
    operation
}

struct Schemas {
    by_name: Map<String, Json>,
    texts: Vec<&'static str>,
}

impl Schemas {
    /// Adds the schema of a message, and the schemas that it refers to. Returns the name of the message's schema.
    fn add(&mut self, message: &'static Message) -> String {
        let name = match message.name.strip_prefix("api.minipod.") {
            Some(own) => format!("dev.minipod.{own}"),
            None => format!("io.k8s.{}", message.name.replace('_', "-")),
        };
        if !self.by_name.contains_key(&name) {
            let properties: Json = message.members.iter().map(|field| (field.name, self.of(field))).collect();
            let mut schema = json!({"type": "object", "description": self.text(message.line)});
            if !message.members.is_empty() {
                schema["properties"] = properties;
            }

            let required: Vec<&str> =
                message.members.iter().filter(|field| field.facts.is_required).map(|field| field.name).collect();
            if !required.is_empty() {
                schema["required"] = required.into();
            }
            self.by_name.insert(name.clone(), schema);
        }

        name
    }

    /// Adds the schema of a custom resource. Returns the name of the schema.
    fn add_custom(&mut self, (group, version, kind): (&str, &str, &str), mut schema: Json) -> String {
        let name = group.rsplit('.').chain([version, kind]).collect::<Vec<_>>().join(".");
        if !schema.is_object() {
            schema = json!({"type": "object"});
        }
        self.add_resource_fields(&mut schema, true);
        self.by_name.insert(name.clone(), schema);
        name
    }

    /// Lists `apiVersion`, `kind` and `metadata` in the schema of a custom resource, and of the resources within it.
    fn add_resource_fields(&mut self, schema: &mut Json, is_root: bool) {
        for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
            match (keyword.as_str(), value) {
                ("properties", Json::Object(fields)) => {
                    fields.values_mut().for_each(|field| self.add_resource_fields(field, false));
                }
                ("items" | "additionalProperties", inner) => self.add_resource_fields(inner, false),
                _ => {}
            }
        }

        if is_root || schema["x-kubernetes-embedded-resource"] == true && schema["type"] == "object" {
            let mut fields = schema["properties"].as_object().cloned().unwrap_or_default();
            let added = self.resource_fields(&["apiVersion", "kind", "metadata"]);
            fields.extend(added.into_iter().map(|(name, field)| (name.to_owned(), field)));
            schema["properties"] = fields.into();
        }
    }

    /// The schemas of those fields that all resources have.
    fn resource_fields(&mut self, names: &[&str]) -> Vec<(&'static str, Json)> {
        let messages =
            ["TypeMeta", "PartialObjectMetadata"].into_iter().filter_map(|name| Message::of_kind("v1", name));
        let fields = messages.flat_map(|message| message.members.iter()).filter(|field| names.contains(&field.name));
        fields.map(|field| (field.name, self.of(field))).collect()
    }

    fn text(&self, line: usize) -> String {
        self.texts.get(line).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    fn of(&mut self, field: &Field) -> Json {
        let value = match field.value {
            Type::String if field.facts.allowed.is_empty() => json!({"type": "string"}),
            Type::String => json!({"type": "string", "enum": field.facts.allowed.split(',').collect::<Json>()}),
            Type::Double => json!({"type": "number"}),
            Type::Bytes => json!({"type": "string", "format": "byte"}),
            Type::Bool => json!({"type": "boolean"}),
            Type::Int32 => json!({"type": "integer", "format": "int32"}),
            Type::Int64 => json!({"type": "integer", "format": "int64"}),
            Type::Time | Type::MicroTime => json!({"type": "string", "format": "date-time"}),
            Type::Quantity => self.either("apimachinery.pkg.api.resource.Quantity", "number"),
            Type::IntOrString => self.either("apimachinery.pkg.util.intstr.IntOrString", "integer"),
            Type::Json => json!({"type": "object"}),
            Type::Strings => json!({"type": "array", "items": {"type": "string"}}),
            // OpenAPI ignores a description next to a `$ref`, so the reference is wrapped in `allOf`.
            Type::Message(_) => match field.message() {
                Some(message) => json!({"allOf": [reference(&self.add(message))]}),
                None => json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true}),
            },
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
        self.by_name.insert(name.clone(), schema);
        json!({"allOf": [reference(&name)]})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_clients_get_no_schema_that_refuses_a_valid_custom_resource() {
        let fields = json!({
            "port": {"x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}]},
            "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {"a": {"type": "string"}}},
            "size": {"type": "integer", "default": 1, "oneOf": [{"minimum": 1}]},
        });

        let definition = |schema: Json| {
            let kind = KindDescription {
                api_version: "a.b/v1",
                kind: "C",
                plural: "cs",
                is_namespaced: true,
                schema: Some(schema),
            };
            v2::document(&document([v2::simplified(kind)]))["definitions"]["b.a.v1.C"].clone()
        };
        let old = definition(json!({"type": "object", "properties": fields, "required": ["port", "size"]}));
        let types = ["port", "free", "size"].map(|name| old["properties"][name]["type"].as_str());
        assert_eq!((types, &old["required"]), ([None, None, Some("integer")], &json!(["port"])));

        let open = definition(json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true}));
        let names = json!([{"group": "a.b", "version": "v1", "kind": "C"}]);
        assert_eq!(open, json!({"type": "object", "x-kubernetes-group-version-kind": names}));

        let plain = json!({"color": {"type": "string", "enum": ["red"], "pattern": "^r"}, "any": {"type": "object"}});
        let kept = &definition(json!({"type": "object", "properties": plain}))["properties"];
        assert_eq!([&kept["color"], &kept["any"]], [&plain["color"], &plain["any"]]);
        assert!(
            kept["apiVersion"]["description"].as_str().is_some_and(|text| text.starts_with("APIVersion")),
            "{kept}"
        );
        assert!(kept["metadata"]["description"].is_string() && kept["metadata"]["$ref"].is_string(), "{kept}");
    }

    #[test]
    fn a_document_has_all_that_it_refers_to() {
        let document = document(Kind::ALL.map(KindDescription::from));
        let text = document.to_string();
        let schemas = &document["components"]["schemas"];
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
