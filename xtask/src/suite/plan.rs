//! Turns the arguments of `cargo xtask test` into jobs: installs and builds what they need, and lists the tests.

use super::changed::{self, AffectedChecks};
use super::costs::Costs;
use super::jobs::{self, Job};
use super::prerequisites::Prerequisites;
use super::steps::Step;
use super::{lost, readers, sources};
use crate::docker::Daemon;
use crate::programs::{self, TestBinary};
use crate::workspace::{self, Crate, Target};
use crate::{images, run};
use std::collections::BTreeMap;

/// Jobs that are ready to run.
#[derive(Default)]
pub struct Plan {
    pub jobs: Vec<Job>,
    /// All jobs share one daemon, so that none stops it while another uses it.
    pub docker: Option<Daemon>,
}

/// All jobs that exist. Unless the `steps` only read the sources, this builds everything.
///
/// # Errors
/// When a prerequisite is missing, a build fails, or a test is one that no command would run or find.
pub fn all(steps: &[Step], costs: &Costs) -> Result<Plan, String> {
    let crates = workspace::crates()?;
    let prerequisites = prerequisites_of(steps, &crates);
    let docker = prerequisites.provide()?;

    let mut all = Vec::from(jobs::lints(&[], costs));
    if steps.iter().all(|step| step.only_reads()) {
        return Ok(Plan { jobs: all, docker });
    }

    lost::check(&crates)?;
    let built = beside(|| prerequisites.build_images(), programs::build_everything)?;
    images::write(&super::built_file(), &built.report)?;
    all.extend(jobs::commands(costs));
    for target in crates.iter().flat_map(|member| &member.targets) {
        let program = built.program(&target.dir, &target.name)?;
        let active = active_tests(target, &program)?;
        all.extend(active.iter().flat_map(|test| jobs::of_test(&program, test, costs)));
    }

    Ok(Plan { jobs: all, docker })
}

/// What the jobs of these steps need, judged by the sources.
pub fn prerequisites_of(steps: &[Step], crates: &[Crate]) -> Prerequisites {
    let mut prerequisites = Prerequisites::default();
    for step in steps {
        prerequisites.add_commands(*step);
    }

    for (target, test) in tests_in_sources(crates) {
        if jobs::steps_of(&target.dir, &target.name, target.kind, &test).iter().any(|step| steps.contains(step)) {
            prerequisites.add_test(target, &test);
        }
    }
    prerequisites
}

/// The tests of a test binary that are not ignored.
///
/// # Errors
/// When the test binary has a test that no command would run or find.
fn active_tests(target: &Target, program: &TestBinary) -> Result<Vec<String>, String> {
    let (in_sources, (active, ignored)) = (sources::tests_of(target), program.active_and_ignored(&[])?);
    if let Some(test) = active.iter().chain(&ignored).find(|test| !in_sources.contains(test)) {
        let advice = "a macro that makes tests must be in the file that uses it";
        return Err(format!("xtask/src/suite/sources.rs does not find the test {test} of {}: {advice}", target.dir));
    }
    ignored.iter().try_for_each(|test| jobs::command_for_ignored(program, test).map(drop))?;
    Ok(active)
}

/// The tests whose names contain one of `names`, on the default datastore.
///
/// # Errors
/// When one of the names matches no test, no test is left to run, or a build fails.
pub fn named(names: &[&str], flags: &[&str], costs: &Costs) -> Result<Plan, String> {
    let is_exact = flags.contains(&"--exact");
    let fits = |test: &str, name: &str| if is_exact { test == name } else { test.contains(name) };
    let matches = |_: &Target, test: &str| names.is_empty() || names.iter().any(|name| fits(test, name));
    let crates = workspace::crates()?;
    let tests = tests_in_sources(&crates);
    if let Some(name) = names.iter().find(|name| !tests.iter().any(|(_, test)| fits(test, name))) {
        let place = if is_exact { "as its whole name, with its modules" } else { "in its name" };
        return Err(format!("no test has {name:?} {place}, and no step has that name"));
    }

    let mut jobs = Vec::new();
    let mut advice = String::new();
    let Binaries { programs, docker } = build_matching(&tests, Prerequisites::default(), matches)?;
    for (_, program) in programs {
        let (active, ignored) = program.active_and_ignored(&[names, flags].concat())?;
        for test in ignored {
            advice += &format!("\n{test} runs with `cargo xtask {}`", jobs::command_for_ignored(&program, &test)?);
        }
        jobs.extend(active.iter().flat_map(|test| jobs::of_test(&program, test, costs).into_iter().take(1)));
    }

    if jobs.is_empty() {
        return Err(format!("test {}: this chooses no test that runs here{advice}", [names, flags].concat().join(" ")));
    }

    eprint!("{advice}{}", if advice.is_empty() { "" } else { "\n" });
    Ok(Plan { jobs, docker })
}

/// The formatting, lint and test jobs for the changes since a commit.
///
/// # Errors
/// When git does not know the commit, or a build fails.
pub fn changed(since: Option<&str>, costs: &Costs) -> Result<Plan, String> {
    let files = changed::files(since)?;
    let crates = workspace::crates()?;
    if files.is_empty() {
        return Ok(Plan::default());
    }

    lost::check(&crates)?;
    let concerns = AffectedChecks::of(&readers::with_readers(files), &crates);
    let packages: Vec<&str> = concerns.crates.iter().map(|member| member.package.as_str()).collect();
    run::step(&format!("changed crates: {packages:?}; tests of clusters: {:?}", concerns.cluster_tests));

    let mut jobs = Vec::new();
    let mut prerequisites = Prerequisites::default();
    if !packages.is_empty() {
        jobs.extend(jobs::lints(&packages, costs).into_iter().filter(|job| job.step != Step::Rustdoc));
        jobs.iter().for_each(|job| prerequisites.add_commands(job.step));
    }

    let is_chosen = |target: &Target, test: &str| concerns.includes(target, test) && !is_very_slow(target, test);
    let Binaries { programs, docker } = build_matching(&tests_in_sources(&crates), prerequisites, is_chosen)?;
    for (target, program) in programs {
        for test in active_tests(&target, &program)?.iter().filter(|test| is_chosen(&target, test)) {
            jobs.extend(jobs::of_test(&program, test, costs).into_iter().take(1));
        }
    }

    Ok(Plan { jobs, docker })
}

/// Together, these tests would take most of an hour.
fn is_very_slow(target: &Target, test: &str) -> bool {
    matches!(jobs::steps_of(&target.dir, &target.name, target.kind, test)[0], Step::MoreChaos | Step::Long)
}

/// Each test that the sources have, with its target.
fn tests_in_sources(crates: &[Crate]) -> Vec<(&Target, String)> {
    let targets = crates.iter().flat_map(|member| &member.targets);
    targets.flat_map(|target| sources::tests_of(target).into_iter().map(move |test| (target, test))).collect()
}

/// Built test binaries, and the daemon that their tests need.
struct Binaries {
    programs: Vec<(Target, TestBinary)>,
    docker: Option<Daemon>,
}

/// Builds only the test binaries whose sources have a test that `matches`. Provides what these tests need, along with
/// the other `prerequisites`.
fn build_matching(
    tests: &[(&Target, String)],
    mut prerequisites: Prerequisites,
    matches: impl Fn(&Target, &str) -> bool,
) -> Result<Binaries, String> {
    let mut chosen: BTreeMap<Target, Vec<String>> = BTreeMap::new();
    for (target, test) in tests.iter().filter(|(target, test)| matches(target, test)) {
        chosen.entry((*target).clone()).or_default().extend(test.split("::").next().map(str::to_owned));
        prerequisites.add_test(target, test);
    }

    let docker = prerequisites.provide()?;
    let built = beside(|| prerequisites.build_images(), || programs::build(&chosen))?;

    let mut programs = Vec::new();
    for target in chosen.into_keys() {
        let program = built.program(&target.dir, &target.name)?;
        programs.push((target, program));
    }
    Ok(Binaries { programs, docker })
}

/// Runs the downloads, which mostly wait, concurrently with the build.
fn beside<T>(
    download: impl FnOnce() -> Result<(), String> + Send,
    build: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    std::thread::scope(|scope| {
        let downloads = scope.spawn(download);
        let built = build()?;
        downloads.join().expect("the downloads have panicked").map(|()| built)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_name_is_refused_also_beside_a_right_one() {
        let problem = named(&["a_misspelt_name", "a_mispelt_name"], &[], &Costs::default()).err();
        assert!(problem.is_some_and(|problem| problem.contains("no test has \"a_mispelt_name\"")));
        let problem = named(&["a_misspelt_name"], &["--exact"], &Costs::default()).err();
        assert!(problem.is_some_and(|problem| problem.contains("as its whole name")));
    }
}
