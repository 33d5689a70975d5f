//! Tests file encodings, size limits, and finding the name of an invalid project.

use super::{inputs, load, options};
use crate::{ComposeOptions, MAX_FILE_BYTES, UNTYPED_SERVICE_KEYS, project_name};

const SERVICE: &str = "services:\n  web:\n    image: nginx\n";

#[test]
fn files_mean_the_same_however_they_are_saved() {
    let compose = format!("{SERVICE}    env_file: .env\n    command: |\n      echo '$CITY\n      b'\n");
    let variables = "CITY=Zürich\nKEY='a\nb'\n# the end\n";
    let expected = load(&[("compose.yaml", compose.as_str()), (".env", variables)]).expect("a project");
    assert_eq!(expected.services["web"].command.as_ref().expect("a command").value, ["echo", "Zürich\nb"]);

    let savers: [fn(&str) -> Vec<u8>; 6] = [
        |text| format!("\u{feff}{text}").into(),
        |text| text.replace('\n', "\r\n").into(),
        |text| text.replace('\n', "\r").into(),
        |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
        |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ];

    for (number, save) in savers.iter().enumerate() {
        assert_eq!(
            load(&[("compose.yaml", save(&compose)), (".env", save(variables))]).as_ref(),
            Ok(&expected),
            "{number}"
        );
    }

    let latin = load(&[("compose.yaml", SERVICE.as_bytes()), (".env", b"A=1\nB=Z\xfcrich")]).expect_err("no UTF-8");
    assert_eq!(latin.to_string(), ".env:2: found bytes that are not UTF-8, want text: save the file as UTF-8");
}

fn lines(count: usize, line: fn(usize, usize) -> String) -> String {
    (0..count).map(|number| line(number, number + 1) + "\n").collect()
}

#[test]
fn each_limit_gives_its_error() {
    let too_large = "more than 500000 values or 64 MiB";
    let aliases = lines(30, |last, next| format!("x-{next}: &a{next} [*a{last}, *a{last}, *a{last}]"));
    let nested_aliases = lines(70, |last, next| format!("x-{next}: &a{next} [*a{last}]"));
    let extends = lines(70, |this, next| format!("  s{this}: {{extends: s{next}}}"));
    let doubling = lines(40, |last, next| format!("V{next}=${{V{last}}}${{V{last}}}"));

    for (compose, variables, says) in [
        (format!("x-0: &a0 {}\n{aliases}", "a".repeat(1000)), String::new(), too_large),
        (format!("x-0: &a0 a\n{nested_aliases}"), String::new(), "more than 64 lists and maps"),
        (format!("x: {}", "[".repeat(100_000)), String::new(), "more than 64 lists and maps"),
        (format!("x:\n{}a", "- ".repeat(1000)), String::new(), "more than 64 lists and maps"),
        (format!("x: {}{}", "${A:-".repeat(1000), "}".repeat(1000)), String::new(), "more than 32 variables"),
        (format!("{SERVICE}{extends}"), String::new(), "more than 64 services that extend"),
        (format!("{SERVICE}    ports: [{}]", "1-65535, ".repeat(9)), String::new(), too_large),
        (SERVICE.to_owned(), format!("V0=a\n{doubling}"), too_large),
        ("#".repeat(MAX_FILE_BYTES + 1), String::new(), "larger than 4 MiB"),
        (SERVICE.to_owned(), "?\n".repeat(2000), "ended after 1000 problems"),
    ] {
        let problems = load(&[("compose.yaml", &compose), (".env", &variables)]).expect_err(says).to_string();
        assert!(problems.contains(says), "{says}: {problems}");
    }
}

#[test]
fn files_that_include_the_next_one_twice_reach_a_limit() {
    let files = (0..40).map(|number| (format!("{number}.yaml"), format!("include: [{0}.yaml, {0}.yaml]", number + 1)));
    let mut files: Vec<(String, String)> = files.collect();
    files.extend([("40.yaml".into(), SERVICE.into()), ("compose.yaml".into(), "include: [0.yaml]".into())]);
    let files: Vec<(&str, &String)> = files.iter().map(|(name, text)| (name.as_str(), text)).collect();
    assert!(load(&files).expect_err("too many files").to_string().contains("more than 500000 values"));
}

#[test]
fn a_long_chain_of_services_is_within_the_limits() {
    let chain = lines(2000, |this, next| format!("  s{this}: {{<<: *base, depends_on: [s{next}]}}"));
    let text = format!("x-base: &base {{image: nginx, environment: [A=1]}}\nservices:\n{chain}  s2000: *base");
    assert_eq!(load(&[("compose.yaml", text)]).expect("a project").services.len(), 2001);
}

#[test]
fn each_untyped_key_of_a_service_can_appear() {
    for key in UNTYPED_SERVICE_KEYS {
        let mut text = "a".to_owned();
        for (outer, _) in key.rmatch_indices('.').chain([(0, "")]) {
            let inner = key[outer..].trim_start_matches('.').split('.').next().expect("a key");
            text = match &key[..outer] {
                "networks" => format!("{{default: {{{inner}: {text}}}}}"),
                "volumes" => format!("[{{type: volume, target: /a, {inner}: {text}}}]"),
                "post_start" | "pre_stop" => format!("[{{command: a, {inner}: {text}}}]"),
                "gpus" | "deploy.resources.reservations.devices" => format!("[{{{inner}: {text}}}]"),
                "" => format!("{inner}: {text}"),
                _ => format!("{{{inner}: {text}}}"),
            };
        }

        let project =
            load(&[("compose.yaml", format!("{SERVICE}    {text}"))]).unwrap_or_else(|error| panic!("{error}"));
        let found: Vec<&str> = project.services["web"].untyped.iter().map(|untyped| untyped.key.as_str()).collect();
        assert_eq!(found, [*key]);
    }
}

#[test]
fn a_broken_project_has_a_name() {
    let broken = "name: ${NAME}\nservices:\n  web: {image: '${TAG:?}', prots: 5}";
    assert_eq!(
        project_name(&options(), &inputs(&[("compose.yaml", broken), (".env", "NAME=Blog")])),
        Ok("blog".into())
    );
    let named = ComposeOptions { project_name: Some("other".into()), ..options() };
    assert_eq!(project_name(&named, &inputs(&[(".env", "?")])), Ok("other".into()));
    assert!(project_name(&options(), &inputs(&[("compose.yaml", "name: [")])).is_err());
    assert!(project_name(&options(), &inputs(&[("README", "")])).is_err());
}
