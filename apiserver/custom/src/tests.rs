//! Tests of CustomResourceDefinitions, schemas and CEL rules. `cargo xtask judge` also compares the behavior with a
//! real kube-apiserver.

use minipod_kube_schema::ProblemCollector;
use minipod_proto::manifest::parse_value;
use serde_json::{Value as Json, json};

use crate::{Definition, cel, definition, formats::has_format, path};

fn yaml(text: &str) -> Json {
    parse_value(text).unwrap_or_else(|problems| panic!("{text}: {problems}"))
}

/// A definition whose objects have a field `spec` with this schema.
fn with_spec(schema: &Json) -> Json {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": schema}}});
    json!({"metadata": {"name": "as.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "conversion": {"strategy": "None"},
        "names": {"plural": "as", "singular": "a", "kind": "A", "listKind": "AList"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    }})
}

fn problems(schema: &Json, old: Option<Json>, new: &Json) -> String {
    assert_eq!(definition::problems(None, &with_spec(schema)), [], "{schema}");
    let definition = Definition::read(&with_spec(schema)).expect("a definition");
    let problems = definition.versions[0].problems(old.map(|old| json!({"spec": old})).as_ref(), &json!({"spec": new}));
    problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

#[test]
fn each_keyword_takes_one_value_and_refuses_another() {
    for line in include_str!("../testdata/keywords.txt").lines() {
        let [schema, good, bad, why] = line.split(" | ").collect::<Vec<_>>()[..] else { panic!("{line}") };
        assert_eq!(problems(&yaml(schema), None, &yaml(good)), "", "{line}");
        let found = problems(&yaml(schema), None, &yaml(bad));
        assert!(found.contains(why), "{line}: {found}");
        assert_eq!(problems(&yaml(schema), Some(yaml(bad)), &yaml(bad)), "", "a stored value stays valid: {line}");
    }
}

#[test]
fn a_whole_number_has_one_form() {
    let mut value = json!({"a": [1.0, 1.5, 1e30]});
    crate::shape::normalize_numbers(&mut value);
    assert_eq!(value, json!({"a": [1, 1.5, 1e30]}));
    let schema = json!({"type": "number", "enum": [1.0], "x-kubernetes-validations": [{"rule": "self + 0.5 == 1.5"}]});
    assert_eq!(problems(&schema, None, &json!(1)), "");
}

#[test]
fn rules_about_changes_get_the_old_value() {
    let rule = |rule: Json| json!({"type": "integer", "x-kubernetes-validations": [rule]});
    let grows = rule(json!({"rule": "self > oldSelf", "messageExpression": "'was ' + string(oldSelf)"}));
    assert_eq!(
        [None, Some(json!(1)), Some(json!(3))].map(|old| problems(&grows, old, &json!(2))),
        ["", "", "spec: Invalid value: 2: was 3"]
    );

    let is_old = rule(json!({"rule": "oldSelf.hasValue()", "optionalOldSelf": true, "message": "new"}));
    assert_eq!(
        [None, Some(json!(1))].map(|old| problems(&is_old, old, &json!(2))),
        ["spec: Invalid value: 2: new", ""]
    );
}

#[test]
fn an_expensive_rule_is_stopped() {
    let rule = "self.all(a, self.all(b, self.all(c, self.all(d, a + b + c + d >= 0))))";
    let schema = json!({"type": "array", "items": {"type": "integer"}, "x-kubernetes-validations": [{"rule": rule}]});
    let stored = with_spec(&schema);
    assert!(definition::problems(None, &stored)[0].message.contains("exceeds budget"));
    let version = &Definition::read(&stored).expect("a definition").versions[0];
    let problems = version.problems(None, &json!({"spec": (0..1_000).collect::<Json>()}));
    assert!(problems[0].message.contains("take more than"));
}

#[test]
fn unknown_fields_are_pruned_and_defaults_applied() {
    let schema = yaml(
        "{type: object, properties: {size: {type: integer, default: 1}, none: {type: string, nullable: true}, \
         free: {x-kubernetes-preserve-unknown-fields: true}, description: {type: string}}}",
    );
    let version = &Definition::read(&with_spec(&schema)).expect("a definition").versions[0];
    let mut object = yaml("{kind: A, spec: {siz: 2, size: null, none: null, free: {a: 1}, description: b}}");
    let mut trail = ProblemCollector::default();
    version.remove_unknown(&mut trail, &mut object);
    assert_eq!(trail.problems[0].to_string(), "spec.siz: unknown field, did you mean size?");

    version.complete(&mut object);
    assert_eq!(object, yaml("{kind: A, spec: {size: 1, none: null, free: {a: 1}, description: b}}"));
}

fn completed(schema: &str, spec: &Json) -> String {
    let mut object = json!({"spec": spec});
    Definition::read(&with_spec(&yaml(schema))).expect("a definition").versions[0].complete(&mut object);
    object["spec"].to_string()
}

#[test]
fn integers_get_the_form_that_go_reads() {
    assert_eq!(completed("{type: array, items: {type: integer}}", &json!([1.0, 1e3, 1.5])), "[1,1000,1.5]");
    for large in [json!(1e30), json!(1_u64 << 63)] {
        assert!(problems(&json!({"type": "integer"}), None, &large).contains("of type integer"), "{large}");
    }
}

#[test]
fn a_list_preserves_the_unknown_fields_of_its_elements() {
    let schema = "{type: array, x-kubernetes-preserve-unknown-fields: true, \
        items: {type: object, properties: {known: {type: object}}}}";
    assert_eq!(completed(schema, &json!([{"k": 1, "known": {"k": 1}}])), r#"[{"k":1,"known":{}}]"#);
}

#[test]
fn invalid_schemas_are_reported() {
    let rule = |rule: &str| json!({"type": "string", "x-kubernetes-validations": [{"rule": rule}]}).to_string();
    for (schema, field) in [
        ("{}".into(), "type"),
        ("{type: array}".into(), "items"),
        ("{type: string, patern: a}".into(), "patern"),
        ("{type: string, pattern: '('}".into(), "pattern"),
        ("{type: string, default: 1}".into(), "default"),
        ("{type: integer, maximum: '5'}".into(), "maximum"),
        ("{type: object, required: true}".into(), "required"),
        ("{type: string, maxLength: 1.5}".into(), "maxLength"),
        ("{type: string, nullable: 'true'}".into(), "nullable"),
        ("{type: string, description: 1}".into(), "description"),
        ("{type: string, enum: a}".into(), "enum"),
        ("{type: string, x-kubernetes-validations: [{rule: 'true', message: 1}]}".into(), "validations"),
        (rule("self =="), "rule"),
        (rule("a.B{c: 1} == 1"), "rule"),
        (rule(&("1+".repeat(4_000) + "1")), "rule"),
        (rule(&("(".repeat(4_000) + "1" + &")".repeat(4_000))), "rule"),
    ] {
        let problems = definition::problems(None, &with_spec(&yaml(&schema)));
        assert!(problems.len() == 1 && problems[0].path.ends_with(field), "{schema:.80}: {problems:?}");
    }
}

#[test]
fn a_wrong_definition_is_refused_unless_it_is_stored() {
    for line in include_str!("../testdata/definitions.txt").lines().filter(|line| !line.starts_with('#')) {
        let [pointer, value, why] = line.split(" | ").collect::<Vec<_>>()[..] else { panic!("{line}") };
        let pointer = pointer.replace("SPEC", "ROOT/properties/spec").replace("ROOT", "VERSION/schema/openAPIV3Schema");
        let pointer = pointer.replace("VERSION", "/spec/versions/0");
        let (parent, field) = pointer.rsplit_once('/').expect("a field");
        let mut new = with_spec(&yaml("{type: object, properties: {a: {type: string}}}"));
        new.pointer_mut(parent).expect(line)[field] = yaml(&value.replace("x-", "x-kubernetes-"));

        let found: Vec<String> = definition::problems(None, &new).iter().map(ToString::to_string).collect();
        assert!(if why == "valid" { found.is_empty() } else { found.join("; ").contains(why) }, "{line}: {found:?}");
        let old = new.clone();
        new["spec"]["versions"][0]["served"] = false.into();
        assert_eq!(definition::problems(Some(&old), &new), [], "{line}");
    }
}

#[test]
fn unknown_keywords_are_removed() {
    let mut sent = with_spec(&yaml("{type: object, x-order: 1, properties: {const: {type: string, patern: a}}}"));
    let mut trail = ProblemCollector::default();
    definition::remove_unknown_keywords(&mut trail, &mut sent);
    assert_eq!(sent, with_spec(&yaml("{type: object, properties: {const: {type: string}}}")));
    assert!(
        trail.problems[1].to_string().ends_with("spec.properties.const.patern: unknown field, did you mean pattern?")
    );
}

#[test]
fn a_name_belongs_to_the_definition_that_had_it_first() {
    let rival = yaml("{plural: bs, singular: b, kind: B, listKind: BList, shortNames: [x]}");
    let written = |old: &Json, field: &str, name: Json| {
        let mut new = with_spec(&json!({"type": "string"}));
        new["status"] = old["status"].clone();
        new["spec"]["names"][field] = name;
        definition::set_status(&mut new);
        definition::accept_names(old, &mut new, &[&rival]);
        new
    };

    let facts = |json: &Json| {
        let read = Definition::read(json).expect("a definition");
        (definition::waits_for_names(json), read.versions[0].is_served, read.names["shortNames"].clone())
    };

    let refused = written(&Json::Null, "kind", "B".into());
    assert_eq!(facts(&refused), (true, false, Json::Null));
    let served = written(&refused, "shortNames", json!(["y"]));
    assert_eq!(facts(&served), (false, true, json!(["y"])));
    assert_eq!(facts(&written(&served, "shortNames", json!(["b"]))), (true, true, json!(["y"])));

    let mut twin = served;
    twin["status"]["acceptedNames"]["kind"] = "B".into();
    assert!(!definition::waits_for_names(&written(&twin, "kind", "B".into())), "stored names stay");
}

#[test]
fn the_status_keeps_the_conditions_of_clients() {
    let mut json = with_spec(&json!({"type": "string"}));
    json["status"] = json!({"conditions": [{"message": "own"}]});
    definition::set_status(&mut json);
    let types: Json = (0..3).map(|index| json["status"]["conditions"][index]["type"].clone()).collect();
    assert_eq!(types, json!([null, "NamesAccepted", "Established"]));
}

#[test]
fn validation_ratchets_except_for_transition_rules() {
    for (schema, old, new, is_valid) in [
        ("{type: array, x-list-type: set, items: {type: string}}", "[a, a]", "[a, a, b]", true),
        ("{type: array, x-list-type: set, items: {type: string, maxLength: 1}}", "[aa]", "[aa, b]", false),
        ("{type: array, items: {type: integer, x-validations: [{rule: self > 1}]}}", "[1]", "[1]", true),
        ("{type: object, additionalProperties: {type: integer, minimum: 2}}", "{a: 1}", "{a: 1, b: 2}", true),
        ("{type: integer, x-validations: [{rule: self > oldSelf}]}", "1", "1", false),
    ] {
        let found = problems(&yaml(&schema.replace("x-", "x-kubernetes-")), Some(yaml(old)), &yaml(new));
        assert_eq!(found.is_empty(), is_valid, "{schema}: {found}");
    }
}

#[test]
fn null_gets_the_default_in_lists_and_maps() {
    assert_eq!(completed("{type: array, items: {type: string, default: d}}", &json!([null])), r#"["d"]"#);
    let map = "{type: object, additionalProperties: {type: string, default: d}}";
    assert_eq!(completed(map, &json!({"k": null})), r#"{"k":"d"}"#);
}

#[test]
fn a_scale_has_32_bits() {
    let mut json = with_spec(&yaml("{type: object, properties: {n: {type: integer}}}"));
    json["spec"]["versions"][0]["subresources"] = yaml("{scale: {specReplicasPath: .spec.n}}");
    let version = &Definition::read(&json).expect("a definition").versions[0];
    let counts = [-1, 0, 1_i64 << 31].map(|count| version.problems(None, &json!({"spec": {"n": count}})).len());
    assert_eq!(counts, [1, 0, 1]);
}

#[test]
fn each_format_accepts_its_valid_strings_and_never_panics() {
    let mut random = fastrand::Rng::with_seed(21);
    for line in include_str!("../testdata/formats.txt").lines() {
        let [format, good, bad] = line.split(" | ").collect::<Vec<_>>()[..] else { panic!("{line}") };
        for (texts, is_valid) in [(good, true), (bad, false)] {
            for text in texts.split("; ") {
                assert_eq!(has_format(format, text), is_valid, "{format}: {text}");
                for _ in 0..50 {
                    let mut damaged: Vec<char> = text.chars().collect();
                    damaged.insert(random.usize(..=damaged.len()), ['ä', '-', '9', ':', '.'][random.usize(..5)]);
                    has_format(format, &String::from_iter(damaged));
                }
            }
        }
    }
}

#[test]
fn a_quoted_key_in_a_path_names_itself() {
    let schema = yaml("{properties: {m: {additionalProperties: {type: string}}}}");
    let characters = ['.', '[', ']', '\'', '\\', 'ä', 'm'];
    let mut random = fastrand::Rng::with_seed(21);
    for _ in 0..500 {
        let key: String = (0..random.usize(..6)).map(|_| characters[random.usize(..characters.len())]).collect();
        let path = format!(".m['{}']", key.replace('\\', "\\\\").replace('\'', "\\'"));
        assert_eq!(path::resolve(&schema, &path).map(|found| found.shown), Some(format!("m[{key}]")));
        assert!(path::resolve(&schema, &format!("{path}.a{key}")).is_none());
    }
}

/// A panic in the library would crash the API server.
#[test]
fn no_expression_crashes() {
    let words: Vec<&str> = "self self.a self.?a self[?0] [?self.?a] 1 -9223372036854775808 0 1u 1.5 'ä' b'a' null [1] {1:2} true ( ) [ ] \
        ? : . , + - * / % ! == < && in size( has( int( .all(x, .map(x, .orValue( .substring( .split( .charAt( duration( '1h') x"
        .split(' ')
        .collect();

    let mut random = fastrand::Rng::with_seed(21);
    let value = json!({"a": "b"});
    let run = || {
        let sources = (0..3_000)
            .map(|_| (0..random.usize(1..7)).map(|_| words[random.usize(..words.len())]).collect::<Vec<_>>().join(" "));
        let variables = [cel::Variable { name: "self", schema: &Json::Null, value: Some(&value), is_optional: false }];
        // Each expression has its own time limit, so that a slow machine tries all of them too.
        sources
            .filter_map(|source| cel::Expression::compile(&source).ok())
            .filter(|one| cel::Run::new().is_true(one, &variables).is_ok())
            .count()
    };
    assert!(cel::on_large_stack(run).is_ok_and(|conditions| conditions > 0));
}
