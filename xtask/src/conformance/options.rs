//! The command line of `cargo xtask conformance`.

use std::path::{self, PathBuf};

const USAGE: &str = "want --programs DIR [--focus REGEX] [--procs N] [--bin-dir DIR]";
/// The specs mostly wait, so ten of them fit on two cores.
const PROCS: u8 = 10;

#[derive(Debug, PartialEq, Eq)]
pub struct Options {
    /// The directory with the suite and its images.
    pub programs: PathBuf,
    /// Chooses specs by their names. `None` chooses the conformance specs.
    pub focus: Option<String>,
    /// How many specs run at once.
    pub procs: u8,
    /// The directory with minipod's programs. `None`: xtask builds them for release.
    pub bin_dir: Option<PathBuf>,
}

impl Options {
    pub fn parse(arguments: &[&str]) -> Result<Options, String> {
        let (mut programs, mut focus, mut procs, mut bin_dir) = (None, None, PROCS, None);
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
                "--bin-dir" => bin_dir = Some(directory()?),
                "--focus" => focus = Some(value()?.to_owned()),
                "--procs" => {
                    let text = value()?;
                    let number = text.parse().ok().filter(|number| *number > 0);
                    procs = number.ok_or(format!("conformance --procs {text:?}: want a number from 1 to 255"))?;
                }
                _ => return Err(format!("conformance {name}: {USAGE}")),
            }
        }
        Ok(Options { programs: programs.ok_or(format!("conformance: {USAGE}"))?, focus, procs, bin_dir })
    }

    /// Fails before anything is built if the directory of the suite is incomplete.
    pub fn check_programs(&self) -> Result<(), String> {
        let mut missing = vec!["e2e.test", "ginkgo", "kubectl", "images"];
        missing.retain(|name| !self.programs.join(name).exists());
        if missing.is_empty() {
            return Ok(());
        }
        Err(format!("{} lacks {}: see docs/conformance.md", self.programs.display(), missing.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_in_both_forms() {
        let options = Options::parse(&["--programs", "/p", "--focus=a=b", "--procs", "2"]);
        let wanted = Options { programs: "/p".into(), focus: Some("a=b".to_owned()), procs: 2, bin_dir: None };
        assert_eq!(options, Ok(wanted));
    }

    #[test]
    fn errors_name_what_is_wrong() {
        for (arguments, part) in [
            (&[][..], "want --programs DIR"),
            (&["--programs"], "--programs: want a value"),
            (&["--programs=/p", "--procs=0"], "\"0\": want a number"),
            (&["--programs=/p", "--skip"], "--skip: want --programs"),
            (&["--programs=/proc"], "/proc lacks e2e.test, ginkgo, kubectl, images"),
        ] {
            let checked = Options::parse(arguments).and_then(|options| options.check_programs());
            assert!(checked.as_ref().is_err_and(|error| error.contains(part)), "{arguments:?}: {checked:?}");
        }
    }
}
