//! Prints the types as Rust code. `src/value.rs` has the functions that the code calls.

use std::fmt::{self, Write as _};

use crate::model::{Enum, Member, Model, Struct};

pub fn all(model: &Model) -> Result<String, fmt::Error> {
    let mut code = String::new();
    for (name, definition) in &model.enums {
        print_enum(&mut code, name, definition)?;
    }

    for (name, definition) in &model.structs {
        print_struct(&mut code, name, definition)?;
        print_value(&mut code, name, &definition.members)?;
        if definition.is_kind {
            print_kind(&mut code, name, definition)?;
        }
    }

    let kinds = model.structs.iter().filter(|(_, definition)| definition.is_kind);
    let calls: String = kinds.map(|(name, _)| format!("$check::<$crate::{name}>();")).collect();
    writeln!(code, "#[cfg(test)] macro_rules! for_each_kind {{ ($check:ident) => {{ {calls} }} }}")?;
    Ok(code)
}

fn print_enum(code: &mut String, name: &str, definition: &Enum) -> fmt::Result {
    let mut words: Vec<(&str, &str)> = definition.words.iter().map(|word| (word.as_str(), word.as_str())).collect();
    words.extend(definition.default.is_empty().then_some(("Unset", "")));
    writeln!(code, "#[derive(Debug, Clone, Default, PartialEq, Eq)]\npub enum {name} {{")?;
    for (variant, word) in &words {
        writeln!(code, "    {}{variant},", if *word == definition.default { "#[default] " } else { "" })?;
    }
    writeln!(code, "    /// A word that this version does not know.\n    Unknown(String),\n}}")?;
    let pairs: String = words.iter().map(|(variant, word)| format!(" {variant} {word:?}")).collect();
    writeln!(code, "words!({name}:{pairs});")
}

fn print_struct(code: &mut String, name: &str, definition: &Struct) -> fmt::Result {
    writeln!(code, "/// Kubernetes' `{}`.", definition.message)?;
    writeln!(code, "#[derive(Debug, Clone, Default, PartialEq)]\npub struct {name} {{")?;
    for member in &definition.members {
        let value = if member.is_optional { format!("Option<{}>", member.value) } else { member.value.clone() };
        writeln!(code, "    pub {}: {value},", identifier(&member.name))?;
    }

    writeln!(code, "    pub other_fields: OtherFields,\n}}\njson_form!({name});\nimpl {name} {{")?;
    for Member { name, value, .. } in definition.members.iter().filter(|member| member.is_optional) {
        let field = identifier(name);
        let (result, body) = match value.as_str() {
            "v1::Time" => continue,
            "i64" | "bool" => (value.clone(), format!("self.{field}.unwrap_or_default()")),
            "String" => ("&str".to_owned(), format!("self.{field}.as_deref().unwrap_or_default()")),
            _ => (format!("&{value}"), format!("or_empty!(self.{field}, {value})")),
        };
        writeln!(code, "    /// The field, or else 0, false or an empty value.")?;
        writeln!(code, "    #[inline] pub fn {field}(&self) -> {result} {{ {body} }}")?;
    }

    writeln!(code, "}}")
}

fn print_value(code: &mut String, name: &str, members: &[Member]) -> fmt::Result {
    let mut reads = String::new();
    let mut writes = String::new();
    for member in members {
        let field = identifier(&member.name);
        let name = &member.name;
        let read = if member.is_needed { "take_required" } else { "take" };
        let write = if member.keeps_zero { "put" } else { "put_unless_empty" };
        writeln!(reads, "        reader.{read}({name:?}, &mut self.{field});")?;
        writeln!(writes, "        writer.{write}({name:?}, &self.{field});")?;
    }

    writeln!(
        code,
        "impl JsonField for {name} {{
    fn read(&mut self, json: Json, type_errors: &mut Vec<ValueTypeError>) {{
        let mut reader = FieldReader::new(json, type_errors);
{reads}        self.other_fields = reader.rest();
    }}
    fn write(&self) -> Json {{
        let mut writer = FieldWriter::default();
{writes}        writer.finish(&self.other_fields)
    }}
}}"
    )
}

fn print_kind(code: &mut String, name: &str, definition: &Struct) -> fmt::Result {
    writeln!(code, "kind!({name});")?;
    let part = |wanted: &str| definition.members.iter().find(|member| member.name == wanted && !member.is_optional);
    match part("spec").zip(part("status")) {
        Some((spec, status)) => writeln!(code, "with_status!({name}, {}, {});", spec.value, status.value),
        None => Ok(()),
    }
}

/// The Rust name of a field, such as `cluster_ips` for `clusterIPs`.
fn identifier(name: &str) -> String {
    let letters: Vec<char> = name.replace("IPs", "Ips").chars().collect();
    let mut snake = String::new();
    for (index, letter) in letters.iter().enumerate() {
        let ends_acronym = letters.get(index + 1).is_some_and(char::is_ascii_lowercase);
        if letter.is_ascii_uppercase() && index > 0 && (!letters[index - 1].is_ascii_uppercase() || ends_acronym) {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }

    if snake == "type" { "r#type".to_owned() } else { snake }
}
