//! The command line of `cargo xtask conformance`.

use std::path::{self, PathBuf};

const USAGE: &str = "want --programs DIR [--focus REGEX] [--skip REGEX] [--label-filter QUERY] [--procs N] \
                     [--bin-dir DIR] [--agent-option=--NAME=VALUE]";
/// The specs mostly wait, so ten of them fit on two cores.
const PROCS: u8 = 10;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The directory with the suite and its images.
    pub programs: PathBuf,
    /// Chooses specs by their names. A spec must match one of these.
    focus: Vec<String>,
    /// Leaves out the specs whose names match one of these.
    skip: Vec<String>,
    /// Chooses specs by their labels, in ginkgo's filter syntax. A spec must match all of these.
    label_filters: Vec<String>,
    /// Options for the agent of each node.
    pub agent_options: Vec<String>,
    /// How many specs run at once.
    pub procs: u8,
    /// The directory with minipod's binaries. `None`: xtask builds them for release.
    pub bin_dir: Option<PathBuf>,
}

impl Options {
    pub fn parse(arguments: &[&str]) -> Result<Options, String> {
        let mut programs = None;
        let mut options = Options { procs: PROCS, ..Options::default() };
        let mut arguments = arguments.iter().copied();
        while let Some(argument) = arguments.next() {
            let (name, value) = match argument.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (argument, arguments.next()),
            };
            let value = || value.filter(|text| !text.is_empty()).ok_or(format!("conformance {name}: want a value"));
            let directory = || path::absolute(value()?).map_err(|e| format!("conformance {name}: {e}"));

            match name {
                "--programs" => programs = Some(directory()?),
                "--bin-dir" => options.bin_dir = Some(directory()?),
                "--focus" => options.focus.push(value()?.to_owned()),
                "--skip" => options.skip.push(value()?.to_owned()),
                "--label-filter" => options.label_filters.push(value()?.to_owned()),
                "--agent-option" => options.agent_options.push(value()?.to_owned()),
                "--procs" => {
                    let text = value()?;
                    let number = text.parse().ok().filter(|number| *number > 0);
                    options.procs =
                        number.ok_or(format!("conformance --procs {text:?}: want a number from 1 to 255"))?;
                }
                _ => return Err(format!("conformance {name}: {USAGE}")),
            }
        }

        Ok(Options { programs: programs.ok_or(format!("conformance: {USAGE}"))?, ..options })
    }

    /// Whether the conformance specs run, because the user has chosen no others.
    pub fn is_conformance(&self) -> bool {
        self.focus.is_empty() && self.label_filters.is_empty()
    }

    /// ginkgo's options for the chosen specs that also match `labels`.
    pub fn choice(&self, labels: &str) -> Vec<String> {
        let own_filters: String = self.label_filters.iter().flat_map(|filter| [" && (", filter, ")"]).collect();
        let mut choice = vec![format!("--label-filter={labels}{own_filters}")];
        choice.extend(self.is_conformance().then(|| r"--focus=\[Conformance\]".to_owned()));
        choice.extend(self.focus.iter().map(|names| format!("--focus={names}")));
        choice.extend(self.skip.iter().map(|names| format!("--skip={names}")));
        choice
    }

    /// Fails before anything is built if the directory of the suite is incomplete.
    pub fn check_programs(&self) -> Result<(), String> {
        let mut missing = vec!["e2e.test", "ginkgo", "kubectl", "images"];
        missing.retain(|name| !self.programs.join(name).exists());
        if missing.is_empty() {
            return Ok(());
        }
        Err(format!("{} lacks {}: see docs/development/conformance.md", self.programs.display(), missing.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_in_both_forms() {
        let options = Options::parse(&["--programs", "/p", "--focus=a=b", "--procs", "2"]);
        let wanted = Options { programs: "/p".into(), focus: vec!["a=b".to_owned()], procs: 2, ..Options::default() };
        assert_eq!(options, Ok(wanted));
    }

    #[test]
    fn the_conformance_specs_run_unless_names_or_labels_choose_others() {
        for (arguments, choice) in [
            (&[][..], r"--label-filter=!Serial --focus=\[Conformance\]"),
            (&["--skip=a", "--skip=b"], r"--label-filter=!Serial --focus=\[Conformance\] --skip=a --skip=b"),
            (&["--focus=a"], "--label-filter=!Serial --focus=a"),
            (&["--label-filter=A || B"], "--label-filter=!Serial && (A || B)"),
        ] {
            let options = Options::parse(&[&["--programs=/p"], arguments].concat()).expect("valid");
            assert_eq!(options.choice("!Serial").join(" "), choice);
        }
    }

    #[test]
    fn errors_identify_the_invalid_option() {
        for (arguments, part) in [
            (&[][..], "want --programs DIR"),
            (&["--programs"], "--programs: want a value"),
            (&["--programs=/p", "--procs=0"], "\"0\": want a number"),
            (&["--programs=/p", "--skip"], "--skip: want a value"),
            (&["--programs=/p", "--only"], "--only: want --programs"),
            (&["--programs=/proc"], "/proc lacks e2e.test, ginkgo, kubectl, images"),
        ] {
            let checked = Options::parse(arguments).and_then(|options| options.check_programs());
            assert!(checked.as_ref().is_err_and(|error| error.contains(part)), "{arguments:?}: {checked:?}");
        }
    }
}
