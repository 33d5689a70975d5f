//! The command line of `cargo xtask test`.

use super::steps::{self, STEPS, Step};

/// The chosen tests, and the flags of the run.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Request<'a> {
    pub scope: Scope<'a>,
    /// Print the names of the jobs, and run none.
    pub only_lists: bool,
    /// Keep all cores busy during the tests, to find races.
    pub has_load: bool,
    /// Save the measured times, which the job queue uses for scheduling.
    pub saves_costs: bool,
    /// Print the output of tests that pass, too.
    pub shows_output: bool,
    /// The maximum number of concurrent jobs.
    pub max_jobs: Option<usize>,
}

/// Which tests run.
#[derive(Debug, PartialEq, Eq)]
pub enum Scope<'a> {
    Steps(Vec<Step>),
    /// The tests whose names contain one of `names`. `flags` are the test harness flags that select tests.
    Named {
        names: Vec<&'a str>,
        flags: Vec<&'a str>,
    },
    /// The checks affected by changes since this commit, or since upstream main.
    Changed {
        since: Option<&'a str>,
    },
}

impl Default for Scope<'_> {
    fn default() -> Self {
        Scope::Steps(steps::of_default_run())
    }
}

const WITH_VALUE: [&str; 3] = ["--changed", "--test-threads", "--skip"];
const WANTED: &str = "want one of NAME..., STEP..., --changed [COMMIT] and --all; see `cargo xtask help`";

/// Reads the arguments after `cargo xtask test`.
///
/// # Errors
/// When a flag is unknown, or the arguments contradict each other.
pub fn parse<'a>(arguments: &[&'a str]) -> Result<Request<'a>, String> {
    let mut request = Request::default();
    let mut words = Vec::new();
    let mut flags = Vec::new();
    let mut scopes = Vec::new();
    let takes_value = |argument: &str| WITH_VALUE.iter().any(|flag| argument.starts_with(flag));
    let parts = |&argument: &&'a str| argument.splitn(if takes_value(argument) { 2 } else { 1 }, '=');
    let mut rest = arguments.iter().flat_map(parts).peekable();

    while let Some(argument) = rest.next() {
        match argument {
            "--all" => scopes.push(Scope::Steps(STEPS.map(|(_, step)| step).into())),
            "--changed" => scopes.push(Scope::Changed { since: rest.next_if(|next| !next.starts_with('-')) }),
            "--list" => request.only_lists = true,
            "--beside-load" => request.has_load = true,
            "--save-costs" => request.saves_costs = true,
            "--nocapture" | "--no-capture" | "--show-output" => request.shows_output = true,
            "--test-threads" => request.max_jobs = Some(number(argument, rest.next(), 1000)?),
            "--exact" | "--ignored" | "--include-ignored" => flags.push(argument),
            "--skip" => flags.extend([argument, rest.next().ok_or("test --skip: want a part of a name")?]),
            "--" => {}
            _ if argument.starts_with('-') => return Err(format!("test {argument}: no such flag; {WANTED}")),
            _ => words.push(argument),
        }
    }

    let steps: Vec<Step> = words.iter().filter_map(|word| steps::named(word)).collect();
    if let Some(flag) = flags.first().filter(|_| !steps.is_empty() || !scopes.is_empty()) {
        return Err(format!("test {flag}: this flag chooses among the tests of a NAME; want NAME... {flag}"));
    }

    if !steps.is_empty() {
        if let Some(other) = words.iter().find(|word| steps::named(word).is_none()) {
            return Err(format!("there is no step {other:?}; there are {}", STEPS.map(|(name, _)| name).join(", ")));
        }
        scopes.push(Scope::Steps(steps));
    } else if !words.is_empty() || !flags.is_empty() {
        scopes.push(Scope::Named { names: words, flags });
    }

    if scopes.len() > 1 {
        return Err(format!("test {}: {WANTED}", arguments.join(" ")));
    }
    if request.has_load && request.saves_costs {
        return Err("test --save-costs --beside-load: the load would falsify the costs; want one of them".to_owned());
    }

    Ok(Request { scope: scopes.pop().unwrap_or_default(), ..request })
}

fn number(flag: &str, value: Option<&str>, max: usize) -> Result<usize, String> {
    let value = value.unwrap_or_default();
    let number = value.parse().ok().filter(|number| (1..=max).contains(number));
    number.ok_or_else(|| format!("test {flag} {value:?}: want a number from 1 to {max}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_steps_or_a_filter() {
        let scope = |line: &'static str| parse(&line.split_whitespace().collect::<Vec<_>>()).map(|read| read.scope);
        assert_eq!(scope(""), Ok(Scope::Steps(steps::of_default_run())));
        assert_eq!(scope("--test-threads=2 --list"), scope(""));
        assert_eq!(scope("more-chaos"), Ok(Scope::Steps(vec![Step::MoreChaos])));
        assert_eq!(scope("unit vm"), Ok(Scope::Steps(vec![Step::Unit, Step::Vm])));
        assert_eq!(scope("fuzz-targets"), Ok(Scope::Steps(vec![Step::Lints])));
        assert!(matches!(scope("--all"), Ok(Scope::Steps(steps)) if steps.len() == STEPS.len()));
        assert_eq!(scope("--changed --beside-load"), Ok(Scope::Changed { since: None }));
        assert_eq!(scope("--changed HEAD~2"), Ok(Scope::Changed { since: Some("HEAD~2") }));
        assert_eq!(
            scope("recovery:: --nocapture --skip empty"),
            Ok(Scope::Named { names: vec!["recovery::"], flags: vec!["--skip", "empty"] })
        );

        for (wrong, part) in [
            ("unit lint", "no step \"lint\""),
            ("--al", "no such flag"),
            ("--list=yes", "no such flag"),
            ("unit --skip a", "want NAME... --skip"),
            ("--all --exact", "want NAME... --exact"),
            ("--test-threads 0", "from 1 to 1000"),
            ("--all recovery::", "want one of"),
            ("--save-costs --beside-load", "falsify"),
        ] {
            assert!(scope(wrong).is_err_and(|error| error.contains(part)), "{wrong}");
        }
    }
}
