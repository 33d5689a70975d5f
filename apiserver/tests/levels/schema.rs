//! Checks that every kind and stored field either belongs to the first level, or has a row in `GATED_FEATURES`.

use std::collections::{BTreeMap, BTreeSet};

use minipod_apiserver_storage::level::{FIRST_LEVEL, Levels};
use minipod_apiserver_write::levels::{Feature, GATED_FEATURES, GatedFeature};
use minipod_proto::{FILE_DESCRIPTOR_SET, Kind};
use prost::Message;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet, MessageOptions};

const FIRST_LEVEL_SCHEMA: &str = include_str!("../../testdata/level-1.txt");
/// The schemas of minipod's own JSON-encoded kinds.
const OWN_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../libs/kube-schema/own");
/// Distinguishes their messages from those in `proto`.
const OWN: &str = "own:";

/// A field of a message, or a value of an enum.
struct Field {
    name: String,
    number: i32,
    type_name: String,
}

/// By the name of the message or enum.
type Definitions = BTreeMap<String, Vec<Field>>;

fn add_enums(definitions: &mut Definitions, prefix: &str, enums: &[EnumDescriptorProto]) {
    for definition in enums {
        let values = definition.value.iter().map(|value| Field {
            name: value.name().to_owned(),
            number: value.number(),
            type_name: String::new(),
        });
        definitions.insert(format!("{prefix}{}", definition.name()), values.collect());
    }
}

/// The type of a field's values. A map has a generated message with a key and a value as its type.
fn value_type<'a>(parent: &'a DescriptorProto, type_name: &'a str) -> &'a str {
    let mut entries =
        parent.nested_type.iter().filter(|nested| nested.options.as_ref().is_some_and(MessageOptions::map_entry));
    let entry = entries.find(|entry| type_name.rsplit('.').next() == Some(entry.name()));
    entry.map_or(type_name, |entry| entry.field[1].type_name())
}

fn add_messages(definitions: &mut Definitions, prefix: &str, messages: &[DescriptorProto]) {
    for message in messages {
        let name = format!("{prefix}{}", message.name());
        add_messages(definitions, &format!("{name}."), &message.nested_type);
        add_enums(definitions, &format!("{name}."), &message.enum_type);

        let fields = message.field.iter().map(|field| Field {
            name: field.name().to_owned(),
            number: field.number(),
            type_name: value_type(message, field.type_name()).trim_start_matches(".minipod.v1.").to_owned(),
        });
        definitions.insert(name, fields.collect());
    }
}

/// These files have no nested definitions, and one field per line.
fn add_own_messages(definitions: &mut Definitions, text: &str) {
    let mut message = String::new();
    for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
        let words: Vec<&str> = line.split([' ', ';', '>']).filter(|word| !word.is_empty()).collect();
        match words[..] {
            ["message", name, ..] => message = format!("{OWN}{name}"),
            [.., type_name, name, "=", number] => definitions.entry(message.clone()).or_default().push(Field {
                name: name.to_owned(),
                number: number.parse().expect(line),
                type_name: format!("{OWN}{type_name}"),
            }),
            [] | ["}"] | ["syntax" | "package" | "import", ..] => {}
            _ => panic!("this test cannot read the line {line:?}"),
        }
    }
}

fn definitions() -> Definitions {
    let mut definitions = Definitions::new();
    let files = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).expect("the API's definition").file;
    for file in files.iter().filter(|file| file.package() == "minipod.v1") {
        add_messages(&mut definitions, "", &file.message_type);
        add_enums(&mut definitions, "", &file.enum_type);
    }

    for entry in std::fs::read_dir(OWN_DIR).expect("the schemas") {
        let path = entry.expect("an entry").path();
        if path.extension().is_some_and(|extension| extension == "proto") {
            add_own_messages(&mut definitions, &std::fs::read_to_string(path).expect("a schema"));
        }
    }

    definitions
}

/// The words of the baseline: a kind's name, or `MESSAGE=NUMBERS` with numbers such as `1-4,7`.
fn baseline_words(baseline: &str) -> impl Iterator<Item = &str> {
    baseline.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace)
}

fn has_field(baseline: &str, message: &str, number: i32) -> bool {
    let ranges = baseline_words(baseline).filter_map(|word| word.strip_prefix(message)?.strip_prefix('='));
    ranges.flat_map(|ranges| ranges.split(',')).any(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        (first.parse().expect(range)..=last.parse().expect(range)).contains(&number)
    })
}

fn has_row(table: &[GatedFeature], field: &str) -> bool {
    table.iter().any(|row| matches!(row.feature, Feature::Field { definition, .. } if definition == field))
}

/// The kinds and fields that are neither in the baseline nor covered by a row.
fn ungated(baseline: &str, table: &[GatedFeature]) -> Vec<String> {
    let definitions = definitions();
    let mut found = Vec::new();
    let mut unvisited = Vec::new();

    for kind in Kind::ALL {
        if table.iter().any(|row| matches!(row.feature, Feature::Kind(gated) if gated == kind)) {
            continue;
        }
        if !baseline_words(baseline).any(|word| word == kind.name()) {
            found.push(kind.name().to_owned());
        } else if kind.is_document() {
            unvisited.extend(["Document".to_owned(), format!("{OWN}{}", kind.name())]);
        } else {
            unvisited.push(kind.name().to_owned());
        }
    }

    let mut visited = BTreeSet::new();
    while let Some(message) = unvisited.pop() {
        if !visited.insert(message.clone()) {
            continue;
        }

        for field in definitions.get(&message).into_iter().flatten() {
            let name = format!("{}.{}", message.trim_start_matches(OWN), field.name);
            if has_field(baseline, &message, field.number) {
                unvisited.push(field.type_name.clone());
            } else if !has_row(table, &name) {
                found.push(name);
            }
        }
    }

    found.sort();
    found
}

#[test]
fn everything_stored_since_the_first_level_has_a_row() {
    let missing = ungated(FIRST_LEVEL_SCHEMA, GATED_FEATURES);
    assert!(missing.is_empty(), "add rows to apiserver/write/src/admission/levels.rs for {missing:?}");

    for row in GATED_FEATURES {
        assert!(row.level > FIRST_LEVEL, "{row:?}");
        assert!(row.level <= Levels::OF_THIS_RELEASE.highest, "{row:?}");
    }
}

#[test]
fn a_new_kind_field_or_enum_value_is_noticed() {
    let removed = ["Lease", "Toleration=", "EncryptionStage=", "own:AlarmTargetSpec="];
    let is_kept = |word: &&str| !removed.iter().any(|start| word.starts_with(start));
    let mut words: Vec<&str> = baseline_words(FIRST_LEVEL_SCHEMA).filter(is_kept).collect();
    words.extend(["Toleration=2-99", "EncryptionStage=0-3", "own:AlarmTargetSpec=1,3-99"]);
    let baseline = words.join(" ");

    let expected = ["AlarmTargetSpec.secretName", "EncryptionStage.ENCRYPTION_STAGE_ON", "Lease", "Toleration.key"];
    assert_eq!(ungated(&baseline, GATED_FEATURES), expected);

    let mut table = GATED_FEATURES.to_vec();
    table.extend(expected.map(|definition| {
        let feature = Kind::from_name(definition).map_or(Feature::Field { definition, paths: &[] }, Feature::Kind);
        GatedFeature { level: 2, feature }
    }));
    assert_eq!(ungated(&baseline, &table), [""; 0]);
}
