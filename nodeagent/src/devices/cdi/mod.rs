//! Finds devices in the specs of the Container Device Interface (CDI). The agent reads the files for each container
//! start that needs them, so it keeps nothing in memory and watches no directory.

mod spec;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use self::spec::{ContainerEdits, Spec};
use super::api::ContainerResponse;
use super::{DeviceEdits, nvidia};

/// The CDI devices listed in a plugin's response.
pub(super) fn names_in(response: &ContainerResponse) -> Vec<String> {
    let annotations = response.annotations.iter().filter(|(key, _)| key.starts_with("cdi.k8s.io/"));
    let annotated = annotations.flat_map(|(_, list)| list.split(','));
    response.cdi_devices.iter().map(|device| device.name.as_str()).chain(annotated).map(String::from).collect()
}

/// Adds each device's container edits, and once per spec the edits common to its devices. Blocks.
pub(super) fn resolve(dirs: &[PathBuf], names: &[String], edits: &mut DeviceEdits) -> Result<(), String> {
    if names.is_empty() {
        return Ok(());
    }

    let specs = Specs::read(dirs);
    let mut used_names = BTreeSet::new();
    let mut used_files = BTreeSet::new();
    for name in names {
        let (file, of_device) = specs.find(name).map_err(|problem| format!("CDI device {name:?}: {problem}"))?;
        let in_file = |problem| format!("CDI device {name:?} in {}: {problem}", file.path.display());
        if used_files.insert(&file.path) {
            file.spec.container_edits.add_to(edits).map_err(in_file)?;
        }
        if used_names.insert(name) {
            of_device.add_to(edits).map_err(in_file)?;
        }
    }

    Ok(())
}

struct SpecFile {
    path: PathBuf,
    spec: Spec,
}

struct Specs<'a> {
    dirs: &'a [PathBuf],
    /// The files of the last directory come first.
    files: Vec<SpecFile>,
    /// The errors of unusable files. Such a file does not affect the devices of other files.
    problems: Vec<String>,
}

impl<'a> Specs<'a> {
    fn read(dirs: &'a [PathBuf]) -> Self {
        let mut specs = Self { dirs, files: Vec::new(), problems: Vec::new() };
        let paths = dirs.iter().rev().flat_map(fs::read_dir).flatten().flatten().map(|entry| entry.path());
        for path in
            paths.filter(|path| path.extension().is_some_and(|it| it == "json" || it == "yaml") && path.is_file())
        {
            match read_spec(&path) {
                Ok(spec) => specs.files.push(SpecFile { path, spec }),
                Err(problem) => specs.problems.push(format!("; {} is unusable: {problem}", path.display())),
            }
        }

        specs
    }

    fn find(&self, name: &str) -> Result<(&SpecFile, &ContainerEdits), String> {
        let (kind, name) = name.split_once('=').ok_or("want VENDOR/CLASS=NAME")?;
        let of_kind = self.files.iter().filter(|file| file.spec.kind == kind);
        let mut found = of_kind.filter_map(|file| Some((file, file.spec.devices.iter().find(|it| it.name == name)?)));
        let Some((file, device)) = found.next() else {
            let advice = match kind {
                nvidia::KIND => "; run on the node: nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml",
                _ => "",
            };
            return Err(format!("no spec in {:?} has it{}{advice}", self.dirs, self.problems.concat()));
        };

        match found.next() {
            Some((other, _)) if other.path.parent() == file.path.parent() => {
                Err(format!("both {} and {} have it; remove one", file.path.display(), other.path.display()))
            }
            _ => Ok((file, &device.container_edits)),
        }
    }
}

fn read_spec(path: &Path) -> Result<Spec, String> {
    let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
    let value = minipod_proto::manifest::parse_value(&text).map_err(|problems| problems.to_string())?;
    let spec: Spec = serde_json::from_value(value).map_err(|error| error.to_string())?;
    match spec.cdi_version.trim_start_matches('v').split('.').next() {
        Some("0" | "1") => Ok(spec),
        _ => Err(format!("cdiVersion {:?}: want 0.x or 1.x", spec.cdi_version)),
    }
}
