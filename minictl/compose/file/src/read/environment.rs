//! Reads a Compose service's environment variables and labels, including `env_file` and `label_file`.

use std::{collections::BTreeMap, io::ErrorKind};

use super::field::{FieldReader, MapReader, last_of_each};
use crate::{
    env_file::{EnvFile, EnvValues},
    load_context::describe_read_error,
    model::Located,
    tree::YamlValue,
};

/// An item of `env_file` or `label_file`.
struct NamedEnvFile<'a> {
    field: FieldReader<'a>,
    path: std::path::PathBuf,
    is_required: bool,
    is_raw: bool,
}

/// Reads `environment` or `build.args`. A name without a value takes it from the environment, if set.
pub(super) fn variables(fields: &MapReader, key: &'static str) -> BTreeMap<String, Option<Located<String>>> {
    let mut variables = BTreeMap::new();
    for (name, field) in fields.entries(key) {
        let value = match &field.node.value {
            // The item `- ${OPTIONAL}` with an empty variable.
            YamlValue::Null if name.is_empty() => continue,
            _ if name.is_empty() || name.ends_with(' ') => {
                field.fail("want a name before the =, without a space after it")
            }
            YamlValue::Null => field.variable(name),
            value => {
                if matches!(value, YamlValue::Number { is_respelled: true, .. }) {
                    field.warn(
                        "YAML reads this value as a number, and changes its spelling; put it in quotes".to_owned(),
                    );
                }
                field.text().map(|text| field.node.located(text))
            }
        };
        variables.insert(name.to_owned(), value);
    }

    variables
}

/// `environment` merged over `env_file`. The files of a service whose profile is inactive need not exist.
pub(super) fn environment(fields: &MapReader, is_active: bool) -> EnvValues {
    let own = variables(fields, "environment");
    let mut values =
        values_of_files(fields, "env_file", is_active, &|name| Some(own.get(name)?.as_ref()?.value.clone()));
    for (name, value) in own {
        match value {
            Some(value) => values.insert(name, value),
            None => values.remove(&name),
        };
    }

    values
}

/// `labels` merged over `label_file`.
pub(super) fn labels(fields: &MapReader, is_active: bool) -> EnvValues {
    let mut values = values_of_files(fields, "label_file", is_active, &|_| None);
    values.extend(fields.pairs("labels"));
    values
}

/// In these files, `${NAME}` is looked up in the project's variables, then in `own`, then in earlier entries.
fn values_of_files(
    fields: &MapReader,
    key: &'static str,
    is_active: bool,
    own: &dyn Fn(&str) -> Option<String>,
) -> EnvValues {
    let loading = fields.field.owner.loading;
    let mut values = EnvValues::new();
    let files = last_of_each(fields.list(key, &named_file), |file| file.path.clone());
    for Located { value: file, .. } in files.into_iter().filter(|_| is_active) {
        let outer = |name: &str| loading.variable(&file.field.node.origin.variables, name).or_else(|| own(name));
        let reader = EnvFile { loading, location: loading.location_of(&file.path), outer: &outer };
        match loading.read_text(&file.path).map(Option::unwrap_or_default) {
            Ok(text) if file.is_raw => reader.read_raw(&text, &mut values),
            Ok(text) => reader.read(&text, &mut values),
            Err(error) if error.kind() == ErrorKind::NotFound && !file.is_required => {}
            Err(error) => {
                file.field.report(format!("cannot read {}: {}", file.field.node.shown(), describe_read_error(&error)))
            }
        }
    }

    values
}

fn named_file<'a>(item: &FieldReader<'a>) -> Option<NamedEnvFile<'a>> {
    if item.node.map().is_none() {
        return Some(NamedEnvFile { field: item.clone(), path: item.path()?, is_required: true, is_raw: false });
    }
    item.fields(|fields| {
        let is_required = fields.value("required", &FieldReader::flag).unwrap_or(true);
        let is_raw = fields.value("format", &|format| format.one_of(&["raw"])).is_some();
        let field = fields.required("path")?;
        Some(NamedEnvFile { path: field.path()?, field, is_required, is_raw })
    })
}
