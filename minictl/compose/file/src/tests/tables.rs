//! Runs the golden tests in `testdata`. `UPDATE_TESTDATA=1` rewrites the expected output; review the diff.
//!
//! A case begins with `=== TITLE`. `--- NAME` begins a file, `--- environment` the variables, and `--- options` the
//! command line. `--- gives` lists the expected errors, or the project's non-default values. In that section, `@7`
//! means line 7 of compose.yaml, and `$` marks a value from a variable.

use std::{fmt::Debug, fs};

use super::{inputs, options};
use crate::{ComposeProject, ComposeService, load_project};

const GIVES: &str = "--- gives\n";

fn compact(value: &dyn Debug) -> String {
    let replacements = [
        ("Located { value: ", ""),
        (", location: FileLocation { file: \"", "@"),
        ("FileLocation { file: \"", "{ "),
        ("\", line: ", ":"),
        (" }, from_variable: false }", ""),
        (" }, from_variable: true }", "$"),
        ("@compose.yaml:", "@"),
        ("/home/me/shop", "."),
    ];
    replacements.iter().fold(format!("{value:?}"), |text, (long, short)| text.replace(long, short))
}

/// The fields of a struct, each as `name: value`.
fn fields_of(value: &dyn Debug) -> Vec<String> {
    let text = compact(value);
    let mut fields = vec![String::new()];
    let mut depth = 0;
    let mut is_quoted = false;
    let mut is_escaped = false;

    for character in text[text.find('{').expect("a struct") + 1..text.len() - 1].chars() {
        match character {
            '"' if !is_escaped => is_quoted = !is_quoted,
            '{' | '[' | '(' if !is_quoted => depth += 1,
            '}' | ']' | ')' if !is_quoted => depth -= 1,
            _ => {}
        }

        is_escaped = character == '\\' && !is_escaped;
        match fields.last_mut() {
            Some(field) if character != ',' || depth > 0 || is_quoted => field.push(character),
            _ => fields.push(String::new()),
        }
    }

    fields.iter().map(|field| field.trim().to_owned()).collect()
}

fn shown(mut project: ComposeProject) -> String {
    let mut lines: Vec<String> = project.warnings.drain(..).map(|warning| format!("warning: {warning}")).collect();
    for (name, mut service) in std::mem::take(&mut project.services) {
        let location = std::mem::take(&mut service.location);
        service.networks.retain(|name, network| name != "default" || network.location != location);
        let defaults = fields_of(&ComposeService::default());
        let own = fields_of(&service).into_iter().filter(|field| !defaults.contains(field));
        lines.extend(own.map(|field| format!("{name}.{field}")));
    }

    project.networks.retain(|_, network| network.location.line > 0);
    let directory = options().working_directory;
    let files = vec![directory.join("compose.yaml")];
    let defaults = fields_of(&ComposeProject { name: "shop".into(), directory, files, ..ComposeProject::default() });
    lines.extend(fields_of(&project).into_iter().filter(|field| !defaults.contains(field)));
    lines.join("\n")
}

fn result_of(case: &str) -> String {
    let sections = case.split("\n--- ").skip(1).map(|section| section.split_once('\n').unwrap_or((section, "")));
    let (settings, files): (Vec<_>, Vec<_>) = sections.partition(|(name, _)| ["environment", "options"].contains(name));
    let mut inputs = inputs(&files);
    let mut options = options();
    for line in settings.iter().flat_map(|(_, text)| text.lines()) {
        let (name, value) = line.split_once('=').expect("NAME=value");
        match name {
            "--file" => options.files.push(value.into()),
            "--env-file" => options.env_files.push(value.into()),
            "--profile" => options.profiles.push(value.into()),
            "--project-name" => options.project_name = Some(value.into()),
            "--project-directory" => options.project_directory = Some(value.into()),
            "--in" => options.working_directory.push(value),
            "--service" => options.services.push(value.into()),
            _ => drop(inputs.variables.insert(name.into(), value.into())),
        }
    }

    load_project(&options, &inputs).map_or_else(|problems| problems.to_string(), shown)
}

fn check(table: &str) {
    let path = format!("{}/testdata/{table}.txt", env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(&path).expect("the table");
    let mut present = Vec::new();
    let mut differences = Vec::new();
    for case in format!("\n{text}").split("\n=== ").skip(1) {
        let (input, expected) = case.split_once(GIVES).expect("each case has a result");
        let result = result_of(input);
        if result != expected.trim_end() {
            differences.push(format!("=== {input}--- expected\n{expected}{GIVES}{result}\n"));
        }
        present.push(format!("=== {input}{GIVES}{result}\n"));
    }

    assert!(!present.is_empty(), "{path} has no cases");
    if std::env::var_os("UPDATE_TESTDATA").is_some() {
        fs::write(&path, present.join("\n")).expect("the table is writable");
    } else {
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }
}

#[test]
fn keys_of_services() {
    check("keys");
}

#[test]
fn variables_and_their_files() {
    check("variables");
}

#[test]
fn several_files_and_profiles() {
    check("files");
}

#[test]
fn problems_and_their_lines() {
    check("problems");
}
