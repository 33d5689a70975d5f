//! Test helpers that load Compose projects from strings and print their plans.

mod data;
mod images;
mod keys;
mod names;
mod ports;
mod restart;
mod stability;
mod tables;
mod updates;

use std::{
    fmt::Write as _,
    io,
    path::{Path, PathBuf},
};

use minipod_compose_file::{
    ComposeInputs, ComposeOptions, ComposeProblems, ComposeProject, InputsInMemory, load_project,
};
use serde_json::Value;

use crate::{
    ClusterFacts, ComposePlan, LocalEntry, LocalFiles, PROJECT_LABEL, PinnedImages,
    data_decision::{BestMode, DataSituation, decide},
    translate_for,
};

/// The project's directory.
const DIRECTORY: &str = "/home/anna/shop";

/// The name of a file determines its mode: `*.sh` is executable, and `*.private` is owner-only. `*.big` is 2 MB in
/// size.
impl LocalFiles for InputsInMemory {
    fn describe(&self, path: &Path) -> io::Result<LocalEntry> {
        let size_bytes = match ComposeInputs::read(self, path) {
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => return Ok(LocalEntry::Directory),
            read => read?.len() as u64,
        };
        Ok(match path.extension().and_then(|extension| extension.to_str()) {
            Some("sh") => LocalEntry::File { size_bytes, mode: 0o755 },
            Some("private") => LocalEntry::File { size_bytes, mode: 0o600 },
            Some("big") => LocalEntry::File { size_bytes: 2_000_000, mode: 0o644 },
            _ => LocalEntry::File { size_bytes, mode: 0o644 },
        })
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let below = self.files.keys().filter_map(|file| file.strip_prefix(directory).ok()?.components().next());
        let mut entries: Vec<_> = below.map(|name| directory.join(name)).collect();
        entries.dedup();
        Ok(entries)
    }

    fn read(&self, file: &Path) -> io::Result<Vec<u8>> {
        ComposeInputs::read(self, file)
    }
}

/// `text` starts with the content of `compose.yaml`. Each `--- PATH` line begins another file.
fn inputs_of(text: &str) -> InputsInMemory {
    let mut inputs = InputsInMemory::default();
    let mut path = Path::new(DIRECTORY).join("compose.yaml");
    inputs.variables.insert("HOME".to_owned(), "/home/anna".to_owned());
    for line in text.lines() {
        match line.strip_prefix("--- ") {
            Some(name) => path = Path::new(DIRECTORY).join(name),
            None => inputs.files.entry(path.clone()).or_default().extend(format!("{line}\n").bytes()),
        }
    }

    inputs
}

fn project_of(inputs: &InputsInMemory) -> ComposeProject {
    let options = ComposeOptions { working_directory: DIRECTORY.into(), ..ComposeOptions::default() };
    load_project(&options, inputs).unwrap_or_else(|problems| panic!("{problems}"))
}

/// The plan for a new project whose directories get a PVC each.
fn plan_of(text: &str) -> Result<ComposePlan, ComposeProblems> {
    let inputs = inputs_of(text);
    let situation = DataSituation { best_mode: BestMode::Claims, ..DataSituation::default() };
    let data = decide(&project_of(&inputs), &inputs, &situation)?;

    plan_with(text, &ClusterFacts { data, ..ClusterFacts::default() })
}

fn plan_with(text: &str, facts: &ClusterFacts) -> Result<ComposePlan, ComposeProblems> {
    let inputs = inputs_of(text);
    translate_for(&project_of(&inputs), &inputs, &PinnedImages::new(), facts)
}

/// Prints a value on one line if it fits, and otherwise member by member.
fn print_value(out: &mut String, depth: usize, name: &str, value: &Value) {
    let line = format!("{}{name}: {}", "  ".repeat(depth), value.to_string().replace("\\\"", "'").replace('"', ""));
    let members: Vec<(&str, &Value)> = match value {
        Value::Object(map) if line.len() > 120 => map.iter().map(|(name, member)| (name.as_str(), member)).collect(),
        Value::Array(list) if line.len() > 120 => list.iter().map(|member| ("-", member)).collect(),
        _ => return out.push_str(&format!("{}\n", line.replacen(" -: ", " - ", 1))),
    };

    if let [(only, member)] = members[..] {
        return print_value(
            out,
            depth,
            &if only == "-" { format!("{name}[0]") } else { format!("{name}.{only}") },
            member,
        );
    }

    out.push_str(&format!("{}{name}:\n", "  ".repeat(depth)).replacen(" -:", " -", 1));
    members.into_iter().for_each(|(name, member)| print_value(out, depth + 1, name, member));
}

/// Prints the parts listed in `shown`: `plan`, `names`, `all` objects, a kind, or a kind with a path such as
/// `Deployment/spec/strategy`. `pod` stands for a workload's pod template. Notes and errors always appear.
fn printed(result: &Result<ComposePlan, ComposeProblems>, shown: &[&str]) -> String {
    let plan = match result {
        Ok(plan) => plan,
        Err(problems) => return problems.0.iter().map(|problem| format!("refused: {problem}\n")).collect(),
    };

    let mut out = String::new();
    for planned in &plan.objects {
        let mut json = planned.object.to_json();
        let kind = planned.object.kind_of().expect("a kind").name();
        let name = &planned.object.meta().name;
        assert_eq!(planned.object.meta().labels[PROJECT_LABEL], plan.namespace);
        assert_eq!(planned.object.meta().namespace, if kind == "Namespace" { "" } else { &plan.namespace });

        if shown.contains(&"names") {
            _ = writeln!(out, "{kind}/{name} for [{}]", planned.services.join(" "));
        }

        let metadata = json["metadata"].as_object_mut().expect("metadata");
        metadata.retain(|field, _| field == "annotations");
        let has_metadata = !metadata.is_empty();
        let fields = json.as_object_mut().expect("an object");
        fields.retain(|field, _| {
            !["apiVersion", "kind"].contains(&field.as_str()) && (field != "metadata" || has_metadata)
        });

        for part in shown {
            let pointer = match part.strip_prefix("pod") {
                Some(rest) => Some(format!("/spec/template{rest}")),
                None if *part == "all" => Some(String::new()),
                None => part.strip_prefix(kind).map(str::to_owned),
            };
            if let Some(value) = pointer.and_then(|pointer| json.pointer(&pointer)) {
                let field = part.rsplit_once('/').map(|(_, field)| format!(" {field}")).unwrap_or_default();
                print_value(&mut out, 0, &format!("{kind}/{name}{field}"), value);
            }
        }
    }

    for service in plan.services.iter().filter(|_| shown.contains(&"plan")) {
        let built = if service.build.is_some() { ", built" } else { "" };
        _ = writeln!(
            out,
            "{} is {}/{} with {}{built}",
            service.name, service.workload_kind, service.workload, service.image
        );
        service.waits_for.iter().for_each(|awaited| _ = writeln!(out, "  {awaited:?}"));
        service.uploads.iter().for_each(|upload| _ = writeln!(out, "  {upload:?}"));
        service.access_points.iter().for_each(|access_point| _ = writeln!(out, "  {access_point:?}"));
    }

    plan.inactive_services.iter().for_each(|name| _ = writeln!(out, "inactive: {name}"));
    for external in &plan.external_objects {
        _ = writeln!(
            out,
            "needs {}/{} for {:?}: {}",
            external.kind, external.name, external.services, external.if_missing
        );
    }

    plan.notes.iter().for_each(|note| _ = writeln!(out, "note: {note}"));
    for warning in &plan.warnings {
        _ = writeln!(out, "warning: {warning}");
    }
    out
}

#[test]
fn a_misplaced_variable_gets_a_note_without_its_value() {
    for (keys, expected) in [
        ("command: 'A=${S} psql'", "services.a.command: no shell"),
        ("entrypoint: 'A=${S} psql'", "services.a.entrypoint: no shell"),
        ("working_dir: '/${S}'", "services.a.working_dir: the value of a variable"),
        ("entrypoint: env, command: 'A=${S} psql'", ""),
        ("command: '--password=${S}'", ""),
    ] {
        let notes = printed(&plan_of(&format!("services:\n  a: {{image: a, {keys}}}\n--- .env\nS=hunter2")), &[]);
        assert!(notes.contains(expected) && !notes.contains("hunter2"), "{keys}: {notes}");
        assert_eq!(notes.is_empty(), expected.is_empty(), "{keys}: {notes}");
    }
}
