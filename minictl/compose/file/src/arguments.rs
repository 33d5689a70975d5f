//! Parses the values of command-line flags that have the syntax of a Compose key.

use std::path::Path;

use crate::{
    inputs::{ComposeOptions, InputsInMemory},
    model::ServiceMount,
    problem::{ComposeProblem, ComposeProblems, FileLocation},
    syntax::words,
};

/// Splits a command as the key `command` does.
///
/// # Errors
/// A description of the expected syntax.
pub fn split_command(text: &str) -> Result<Vec<String>, &'static str> {
    words::split(text).map(|split| split.words)
}

/// Parses `[SOURCE:]TARGET[:OPTIONS]`, without interpolating variables. `home` replaces a leading `~`.
///
/// # Errors
/// If `text` has another form.
pub fn parse_mount(text: &str, working_directory: &Path, home: Option<&str>) -> Result<ServiceMount, ComposeProblems> {
    // A project with this one mount goes through the same reader as a file. It has to declare a named volume.
    let source = text.split_once(':').map(|(source, _)| source).filter(|source| !source.starts_with(['.', '/', '~']));
    let volumes = source.map(|name| format!("{}: {{}}", quoted(name))).unwrap_or_default();
    let file = format!("{{services: {{run: {{image: run, volumes: [{}]}}}}, volumes: {{{volumes}}}}}", quoted(text));

    let mut inputs = InputsInMemory::default();
    inputs.files.insert(working_directory.join("compose.yaml"), file.into_bytes());
    inputs.variables.extend(home.map(|home| ("HOME".to_owned(), home.to_owned())));
    let options = ComposeOptions {
        working_directory: working_directory.to_owned(),
        project_name: Some("run".to_owned()),
        ..ComposeOptions::default()
    };

    let project = crate::load_project(&options, &inputs).map_err(without_locations)?;
    let mount = project.services.into_values().flat_map(|service| service.mounts).next();
    let missing = || ComposeProblem::new(&FileLocation::default(), "", "want [SOURCE:]TARGET[:OPTIONS]");
    mount.map(|mount| mount.value).ok_or_else(|| ComposeProblems(vec![missing()]))
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''").replace('$', "$$"))
}

fn without_locations(problems: ComposeProblems) -> ComposeProblems {
    let bare = problems.0.into_iter().map(|problem| ComposeProblem::new(&FileLocation::default(), "", problem.message));
    ComposeProblems(bare.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::MountSource;

    #[test]
    fn a_flag_has_the_short_syntax_of_a_mount() {
        let parse = |text: &str| parse_mount(text, Path::new("/shop"), Some("/home/anna"));

        let local = parse("./it's $x:/data:ro").expect("a mount");
        assert!(matches!(&local.source, MountSource::Bind { path, .. } if path == Path::new("/shop/it's $x")));
        assert!(local.read_only);

        let named = parse("cache:/cache").expect("a mount");
        assert!(matches!(named.source, MountSource::Volume { name: Some(name), .. } if name == "cache"));
        assert!(parse("a:/b:ro:d").is_err());
    }
}
