//! Turns the arguments of `cargo xtask test` into jobs: installs and builds what they need, and lists the tests.

use super::changed::{self, AffectedChecks};
use super::costs::Costs;
use super::jobs::{self, Job};
use super::steps::Step;
use super::{lost, readers, sources};
use crate::programs::{self, TestBinary};
use crate::workspace::{self, Crate, Target, TargetKind};
use crate::{compose, images, run, setup, vm};
use std::collections::BTreeMap;

/// All jobs that exist. Unless the `steps` only read the sources, this builds everything.
///
/// # Errors
/// When a build or a download fails, or a test is one that no command would run or find.
pub fn all(steps: &[Step], costs: &Costs) -> Result<Vec<Job>, String> {
    let mut all = Vec::from(jobs::lints(&[], costs));
    if steps.iter().all(|step| step.only_reads()) {
        return Ok(all);
    }

    let crates = workspace::crates()?;
    lost::check(&crates)?;
    let built = beside(|| download(steps), programs::build_everything)?;
    images::write(&super::built_file(), &built.report)?;
    all.extend(jobs::commands(costs));
    for target in crates.iter().flat_map(|member| &member.targets) {
        let program = built.program(&target.dir, &target.name)?;
        let active = active_tests(target, &program)?;
        all.extend(active.iter().flat_map(|test| jobs::of_test(&program, test, costs)));
    }

    Ok(all)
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
pub fn named(names: &[&str], flags: &[&str], costs: &Costs) -> Result<Vec<Job>, String> {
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
    for (_, program) in build_matching(&tests, matches)? {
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
    Ok(jobs)
}

/// The formatting, lint and test jobs for the changes since a commit.
///
/// # Errors
/// When git does not know the commit, or a build fails.
pub fn changed(since: Option<&str>, costs: &Costs) -> Result<Vec<Job>, String> {
    let files = changed::files(since)?;
    let crates = workspace::crates()?;
    if files.is_empty() {
        return Ok(Vec::new());
    }

    lost::check(&crates)?;
    let concerns = AffectedChecks::of(&readers::with_readers(files), &crates);
    let packages: Vec<&str> = concerns.crates.iter().map(|member| member.package.as_str()).collect();
    run::step(&format!("changed crates: {packages:?}; tests of clusters: {:?}", concerns.cluster_tests));
    let mut jobs = Vec::new();
    if !packages.is_empty() {
        jobs.extend(jobs::lints(&packages, costs).into_iter().filter(|job| job.step != Step::Rustdoc));
    }

    for (target, program) in build_matching(&tests_in_sources(&crates), |target, test| concerns.includes(target, test))?
    {
        for test in active_tests(&target, &program)?.iter().filter(|test| concerns.includes(&target, test)) {
            jobs.extend(jobs::of_test(&program, test, costs).into_iter().take(1));
        }
    }

    // These would take most of an hour.
    jobs.retain(|job| !matches!(job.step, Step::MoreChaos | Step::Long));
    Ok(jobs)
}

/// Each test that the sources have, with its target.
fn tests_in_sources(crates: &[Crate]) -> Vec<(&Target, String)> {
    let targets = crates.iter().flat_map(|member| &member.targets);
    targets.flat_map(|target| sources::tests_of(target).into_iter().map(move |test| (target, test))).collect()
}

/// Builds only the test binaries whose sources have a test that `matches`, and what these tests need.
fn build_matching(
    tests: &[(&Target, String)],
    matches: impl Fn(&Target, &str) -> bool,
) -> Result<Vec<(Target, TestBinary)>, String> {
    let mut chosen: BTreeMap<Target, Vec<String>> = BTreeMap::new();
    for (target, test) in tests.iter().filter(|(target, test)| matches(target, test)) {
        chosen.entry((*target).clone()).or_default().extend(test.split("::").next().map(str::to_owned));
    }

    let browsers = ["gateway::browser::", "page::"].map(|module| (module, setup::BROWSER));
    let others = [("compose::first_hour::", setup::FIRST_HOUR), ("alertmanager::", setup::ALERTMANAGER)];
    for (module, needs) in browsers.into_iter().chain(others) {
        if tests.iter().any(|(target, test)| test.starts_with(module) && matches(target, test)) {
            setup::install(needs)?;
        }
    }

    if tests.iter().any(|(target, test)| test.starts_with("encryption::firewalls::") && matches(target, test)) {
        crate::debian_root::build_with_firewalls()?;
    }

    if tests.iter().any(|(target, test)| test.starts_with("debian_13::") && matches(target, test)) {
        crate::debian_root::build_13()?;
    }

    if tests.iter().any(|(target, test)| test.starts_with("laptop::") && matches(target, test)) {
        crate::debian_root::build_with_ssh()?;
    }

    let needs_images = chosen.keys().any(|target| {
        target.kind == TargetKind::Test && matches!(target.dir.split('/').next(), Some("tests" | "nodeagent"))
    });
    let built = beside(|| if needs_images { download(&[]) } else { Ok(()) }, || programs::build(&chosen))?;
    chosen.into_keys().map(|target| built.program(&target.dir, &target.name).map(|program| (target, program))).collect()
}

/// Installs the packages of the tests and of these steps, and builds the images. Jobs cannot do that themselves,
/// because only one apt can run at a time.
fn download(steps: &[Step]) -> Result<(), String> {
    setup::install(setup::CHAOS)?;
    images::build_all()?;
    if steps.contains(&Step::Compose) || steps.contains(&Step::ComposeOnEtcd) {
        compose::install()?;
    }

    if steps.contains(&Step::Long) {
        setup::install(setup::BROWSER)?;
        setup::install(setup::FIRST_HOUR)?;
        setup::install(setup::ALERTMANAGER)?;
        crate::debian_root::build_13()?;
        crate::debian_root::build_with_firewalls()?;
        crate::debian_root::build_with_ssh()?;
    }
    if steps.contains(&Step::Vm) || steps.contains(&Step::Long) { vm::install() } else { Ok(()) }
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
