//! `explain`: describes a kind or one of its fields, from the server's OpenAPI document.

use clap::Args;
use minipod_client::HttpRequest;
use minipod_kube_schema::openapi::prefix;
use minipod_kube_schema::{elements, text};
use minipod_proto::Kind;
use minipod_proto::problem::near;
use serde::Serialize;
use serde_json::Value;

use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{print_escaped, print_json};
use crate::error::CliError;
use crate::resources;

/// The width at which descriptions are wrapped.
const WIDTH: usize = 100;

/// The arguments of `minictl explain`.
#[derive(Debug, Args)]
pub struct ExplainArgs {
    /// Resource type with an optional field path, such as pods.spec.containers.
    #[arg(value_name = "KIND[.FIELD…]")]
    pub path: String,
    /// API group and version, such as example.com/v1 [default: the preferred version].
    #[arg(long, value_name = "VERSION")]
    pub api_version: Option<String>,
    #[command(flatten)]
    output: JsonArgs,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ExplanationJson<'a> {
    kind: &'a str,
    api_version: &'a str,
    path: &'a str,
    note: Option<&'a str>,
    #[serde(flatten)]
    schema: SchemaJson<'a>,
    fields: Vec<FieldJson<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SchemaJson<'a> {
    r#type: String,
    description: &'a str,
    allowed_values: Option<&'a Value>,
}

#[derive(Serialize)]
struct FieldJson<'a> {
    name: &'a str,
    required: bool,
    #[serde(flatten)]
    schema: SchemaJson<'a>,
}

/// Prints the description of the kind or the field, and of the fields in it.
pub async fn run(connection: &Connection, options: &ExplainArgs) -> Result<(), CliError> {
    let (word, path) = options.path.split_once('.').unwrap_or((&options.path, ""));
    let mut all = resources::discover(connection).await?.into_iter();
    let found = all.find(|one| {
        one.matches_name(word) && options.api_version.as_ref().is_none_or(|wanted| *wanted == one.api_version)
    });

    let missing = || {
        CliError::usage(format!("there is no kind {word:?} with a description"), "see all kinds: minictl api-resources")
    };
    let resource = found.ok_or_else(missing)?;
    let request = HttpRequest::get(format!("/openapi/v3{}", prefix(&resource.api_version)));
    let document = resource.send(connection, "explain", "", &request).await?;
    let schemas = Schemas(&document["components"]["schemas"]);
    let mut field = schemas.of_kind(&resource.kind).ok_or_else(missing)?;

    for name in path.split('.').filter(|name| !name.is_empty()) {
        let members = &schemas.content(field)["properties"];
        field = members.get(name).ok_or_else(|| {
            let known: Vec<&str> = members.as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
            let hint = near(name, known.iter().copied()).map_or_else(
                || format!("the fields there are: {}", known.join(", ")),
                |meant| format!("did you mean {meant}?"),
            );
            CliError::usage(format!("{} has no field {name:?} in {path:?}", resource.kind), hint)
        })?;
    }

    let idle = Kind::from_name(&resource.kind)
        .filter(|kind| kind.api_version() == resource.api_version)
        .and_then(Kind::idle_warning);
    if options.output.is_json() {
        return print_json(&ExplanationJson {
            kind: &resource.kind,
            api_version: &resource.api_version,
            path,
            note: idle.as_deref(),
            schema: schemas.schema_json(field),
            fields: schemas.fields_json(field),
        });
    }

    let mut page = format!("KIND:     {}\nVERSION:  {}\n", resource.kind, resource.api_version);
    if !path.is_empty() {
        page += &format!("FIELD:    {path} <{}>\n", schemas.type_name(field));
    }

    page += &idle.map(|warning| format!("NOTE:     {warning}\n")).unwrap_or_default();
    print_escaped(&(page + &schemas.describe(field)))
}

/// The schemas of an OpenAPI document, by name.
struct Schemas<'a>(&'a Value);

impl<'a> Schemas<'a> {
    fn of_kind(&self, kind: &str) -> Option<&'a Value> {
        self.0.as_object()?.values().find(|schema| schema["x-kubernetes-group-version-kind"][0]["kind"] == kind)
    }

    /// The name of the schema to which a field refers.
    fn reference(field: &Value) -> Option<&str> {
        field["allOf"][0]["$ref"].as_str()?.rsplit('/').next()
    }

    /// The schema of a field's values. For a list or a map, this is the schema of an element.
    fn content(&self, field: &'a Value) -> &'a Value {
        match field.get("items").or(field.get("additionalProperties")).filter(|inner| inner.is_object()) {
            Some(inner) => self.content(inner),
            None => Schemas::reference(field).map_or(field, |name| &self.0[name]),
        }
    }

    fn type_name(&self, field: &Value) -> String {
        match (field.get("items"), field.get("additionalProperties"), Schemas::reference(field)) {
            (Some(element), ..) => format!("[]{}", self.type_name(element)),
            (_, Some(value), _) => format!("map[string]{}", self.type_name(value)),
            (.., Some(name)) => name.rsplit('.').next().unwrap_or_default().to_owned(),
            _ => field["type"].as_str().unwrap_or("any").to_owned(),
        }
    }

    fn schema_json(&self, field: &'a Value) -> SchemaJson<'a> {
        SchemaJson {
            r#type: self.type_name(field),
            description: text(&field["description"]),
            allowed_values: field.get("enum"),
        }
    }

    fn fields_json(&self, field: &'a Value) -> Vec<FieldJson<'a>> {
        let content = self.content(field);
        let mut fields = Vec::new();
        for (name, member) in content["properties"].as_object().into_iter().flatten() {
            let required = elements(&content["required"]).iter().any(|required| required == name);
            fields.push(FieldJson { name, required, schema: self.schema_json(member) });
        }

        fields.sort_by_key(|field| field.name);
        fields
    }

    fn describe(&self, field: &'a Value) -> String {
        let content = self.content(field);
        let mut page = format!("\nDESCRIPTION:\n{}", details(field));
        let mut members: Vec<_> = content["properties"].as_object().into_iter().flatten().collect();
        members.sort_by_key(|(name, _)| *name);
        page += if members.is_empty() { "" } else { "\nFIELDS:" };
        for (name, member) in members {
            let required =
                if elements(&content["required"]).iter().any(|one| one == name) { " -required-" } else { "" };
            page += &format!("\n  {name} <{}>{required}\n{}", self.type_name(member), details(member));
        }

        page
    }
}

/// The description of a field and its allowed values, in indented lines.
fn details(field: &Value) -> String {
    let allowed = field.get("enum").map(|values| format!("One of: {values}")).unwrap_or_default();
    let mut lines: Vec<String> = Vec::new();
    for paragraph in text(&field["description"]).lines().chain([allowed.as_str()]).filter(|line| !line.is_empty()) {
        lines.push("   ".to_owned());
        for word in paragraph.split_whitespace() {
            match lines.last_mut() {
                Some(line) if line.len() + word.len() < WIDTH => *line += &format!(" {word}"),
                _ => lines.push(format!("    {word}")),
            }
        }
    }

    lines.into_iter().map(|line| line + "\n").collect()
}
