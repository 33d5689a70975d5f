//! `cargo xtask test --changed`: decides which crates and tests a change affects.

use crate::run;
use crate::workspace::{Crate, Target, group_of};
use std::collections::BTreeSet;

/// The end-to-end tests that a changed file affects. Each row has a path prefix, and modules or test binaries of the
/// `tests` crate. The longest matching prefix wins. Docs need no row, because `readers` finds the tests that run their
/// commands.
const CLUSTER_TESTS: &[(&str, &str)] = &[
    ("apiserver/", "recovery replicas shutdown workloads"),
    ("apiserver/auth/", "logins memory_budget secrets"),
    ("apiserver/binding/", "gangs_and_preemption schedulers"),
    ("apiserver/cache/", "costs recovery replicas schedulers"),
    ("apiserver/controllers/", "workloads sidecars sleep rollouts"),
    ("apiserver/custom/", "kubectl operator"),
    ("apiserver/decisions/", "workloads sidecars sleep storage rollouts"),
    ("apiserver/gateway/", "gateway"),
    ("apiserver/gateway/rules/", "broken_links gateway"),
    ("apiserver/grpc/", "access bad_input check top"),
    ("apiserver/images/", "cluster_images"),
    ("apiserver/kinds/", "bad_input kubectl"),
    ("apiserver/kubernetes/", "kubectl operator node_pages"),
    ("apiserver/members/", "machine_names replicas secrets store"),
    ("apiserver/migrate/", "upgrade"),
    ("apiserver/network/", "closed encryption local_network workloads"),
    ("apiserver/nodes/", "lost_nodes recovery storage"),
    ("apiserver/outbound/", "kubectl"),
    ("apiserver/pki/", "logins secrets"),
    ("apiserver/problems/", "broken_links check diagnosis_agreement kubectl rollouts"),
    ("apiserver/runtime/", "replicas workloads"),
    ("apiserver/src/tasks/snapshots/", "secrets store store_snapshots"),
    ("apiserver/storage/", "memory_budget recovery secrets secure_etcd upgrade"),
    ("apiserver/tunnels/", "access rollouts replicas"),
    ("apiserver/volumes/", "volume_data app_move_faults lost_claims storage"),
    ("apiserver/write/", "bad_input costs gangs_and_preemption kubectl resize schedulers"),
    ("client/", "recovery replicas"),
    ("deploy/examples/", "examples"),
    ("deploy/examples/filebox/", "filebox filebox_sequences"),
    ("deploy/package/", "install"),
    ("deploy/systemd/", "install"),
    ("libs/api-types/", "workloads storage kubectl"),
    ("libs/backup/", "volume_data upgrade"),
    ("libs/clock/", "clocks"),
    ("libs/cluster-images/", "cluster_images"),
    ("libs/columns/", "kubectl"),
    ("libs/component-base/", "shutdown tracing"),
    ("libs/diagnosis/", "check compose diagnosis_agreement dashboard rollouts"),
    ("libs/fs/", "local_network recovery storage"),
    ("libs/identity/", "logins"),
    ("libs/kube-schema/", "kubectl operator"),
    ("libs/routing/", "gateway"),
    ("libs/scrub/", "corruption secrets"),
    ("libs/socket-owner/", "logins"),
    ("libs/transfer/", "access"),
    ("libs/tree-copy/", "volume_data"),
    ("libs/volume-binding/", "storage"),
    ("minictl/", "access check json_output manual silences top"),
    ("minictl/backup/", "volume_data upgrade"),
    ("minictl/compose/", "compose"),
    ("minictl/core/src/commands/restart.rs", "container_restart"),
    ("minictl/core/src/network/", "encryption"),
    ("minictl/core/src/rollouts/", "kubectl rollouts"),
    ("minictl/core/src/volumes/", "volume_data storage"),
    ("minictl/dashboard/", "dashboard"),
    ("minictl/machine/src/commands/join.rs", "install join"),
    ("minictl/machine/src/commands/membership.rs", "install join"),
    ("minictl/machine/src/commands/recover/", "install"),
    ("minictl/machine/src/local/", "local_network no_nodes purge recovery"),
    ("minictl/machine/src/services/", "install"),
    ("multicall/", "install"),
    ("nodeagent/", "container_restart costs examples lost_nodes resize shutdown"),
    ("nodeagent/dns/", "compose local_network workloads"),
    ("nodeagent/gateway/", "gateway"),
    ("nodeagent/image/src/cluster/", "cluster_images"),
    ("nodeagent/network/", "blocked_pods closed costs encryption local_network sleep workloads"),
    ("nodeagent/src/boot_record/", "boot_alone"),
    ("nodeagent/src/migrate/", "upgrade"),
    ("nodeagent/src/volume_data/", "volume_data"),
    ("nodeagent/storage/", "storage"),
    ("proto/", "bad_input examples upgrade"),
    ("scheduler/", "costs gangs_and_preemption schedule_e2e schedulers"),
    ("store/", "recovery replicas store store_failed_disk store_snapshots upgrade"),
    ("tests/bench/costs/", "costs"),
    ("tests/src/", "check examples schedule_e2e"),
    ("tests/src/world/", "encryption"),
    ("tests/testdata/", "logins"),
    ("tests/testdata/0.1.0/", "upgrade"),
    ("tests/testdata/0.1.2/", "upgrade"),
    ("tests/testdata/compose/", "compose"),
    ("tests/testdata/formats/", "upgrade"),
    ("tests/testdata/real_apps/", "compose"),
    ("tests/tests/support/", "secrets store upgrade"),
];

/// The module that checks the layout of the sources, and the links of the docs. It runs for every change.
const STRUCTURE: &str = "structure";
/// Files that affect every crate.
const SETTINGS: &[&str] =
    &["Cargo.toml", "Cargo.lock", ".cargo/", "clippy.toml", "rustfmt.toml", "libs/test-features/"];

/// The lints and tests to run for a change.
#[derive(Debug)]
pub struct AffectedChecks<'a> {
    /// The crates with a changed file, which get the lints.
    pub crates: Vec<&'a Crate>,
    /// The crates whose tests run: the changed ones, and the binaries whose sub-crates they are.
    tested: BTreeSet<&'a str>,
    /// The modules and test binaries of the end-to-end tests to run.
    pub cluster_tests: BTreeSet<String>,
}

impl<'a> AffectedChecks<'a> {
    pub fn of(files: &[String], crates: &'a [Crate]) -> AffectedChecks<'a> {
        let is_changed = |member: &&Crate| {
            let is_setting = |file: &str| SETTINGS.iter().any(|setting| file.starts_with(setting));
            files.iter().any(|file| is_setting(file) || owner(file, crates) == Some(member))
        };
        let changed: Vec<&Crate> = crates.iter().filter(is_changed).collect();
        let tested = changed.iter().flat_map(|member| [&member.dir, member.dir.split('/').next().unwrap_or_default()]);
        let cluster_tests = files.iter().flat_map(|file| cluster_tests(file)).chain([STRUCTURE]).map(str::to_owned);
        AffectedChecks { tested: tested.collect(), crates: changed, cluster_tests: cluster_tests.collect() }
    }

    pub fn includes(&self, target: &Target, test: &str) -> bool {
        if !is_of_clusters(target) {
            return self.tested.contains(target.dir.as_str());
        }
        self.cluster_tests.contains(group_of(&target.name, test))
    }
}

fn is_of_clusters(target: &Target) -> bool {
    target.kind == crate::workspace::TargetKind::Test && target.dir.split('/').next() == Some("tests")
}

/// The innermost crate whose directory contains the file.
fn owner<'a>(file: &str, crates: &'a [Crate]) -> Option<&'a Crate> {
    let around = crates.iter().filter(|member| file.starts_with(&format!("{}/", member.dir)));
    around.max_by_key(|member| member.dir.len())
}

fn cluster_tests(file: &str) -> Vec<&str> {
    let row = CLUSTER_TESTS.iter().filter(|(start, _)| file.starts_with(start)).max_by_key(|(start, _)| start.len());
    if let Some((_, parts)) = row {
        return parts.split(' ').collect();
    }
    // A changed test selects itself.
    let below = file.strip_prefix("tests/tests/").or_else(|| file.strip_prefix("tests/"));
    below.and_then(|path| path.split(['/', '.']).next()).into_iter().collect()
}

/// The files that differ from the commit `since`, or else from upstream main. New and uncommitted files count too.
///
/// # Errors
/// When git does not know the commit.
pub fn files(since: Option<&str>) -> Result<Vec<String>, String> {
    let base = since.map_or_else(landed_main, |commit| Ok(commit.to_owned()))?;
    let described = run::git(&["log", "-1", "--format=%h (%s)", &base, "--"])
        .map_err(|_| format!("test --changed {base:?}: want a commit, such as HEAD or origin/main"))?;
    let differing = run::git(&["diff", "--name-only", "--no-renames", "-z", &base, "--"])?;
    let new = run::git(&["ls-files", "--others", "--exclude-standard", "-z"])?;
    let files: Vec<String> = (differing + &new).split_terminator('\0').map(str::to_owned).collect();
    run::step(&format!("{} files differ from {described}", files.len()));
    Ok(files)
}

/// The last commit that this checkout shares with `origin/main`, or on another branch with `main`. A checkout of `main`
/// without a remote uses the commit at which it began.
fn landed_main() -> Result<String, String> {
    let is_on_main = run::git(&["branch", "--show-current"])? == "main";
    let first = run::git(&["reflog", "--format=%H"]).ok().and_then(|log| log.lines().last().map(str::to_owned));
    let local = if is_on_main { first.as_deref() } else { Some("main") };
    let mut candidates = ["origin/main"].into_iter().chain(local);
    let base = candidates.find_map(|commit| run::git(&["merge-base", "HEAD", commit]).ok());
    base.ok_or_else(|| "git knows no landed main: want `cargo xtask test --changed COMMIT`".to_owned())
}

#[cfg(test)]
mod tests {
    use super::super::{readers::with_readers, sources};
    use super::*;
    use crate::workspace;

    #[test]
    fn a_change_selects_its_crate_its_binary_and_some_cluster_tests() {
        let crates = workspace::crates().expect("crates");
        let chosen = |file: &str| {
            let concerns = AffectedChecks::of(&with_readers(vec![file.to_owned()]), &crates);
            let linted: Vec<&str> = concerns.crates.iter().map(|member| member.dir.as_str()).collect();
            let tested = Vec::from_iter(concerns.tested);
            let clusters = Vec::from_iter(concerns.cluster_tests);
            format!("{}; {}; {}", linted.join(" "), tested.join(" "), clusters.join(" "))
        };
        assert_eq!(
            chosen("nodeagent/gateway/src/a.rs"),
            "nodeagent/gateway; nodeagent nodeagent/gateway; gateway structure"
        );
        assert_eq!(chosen("tests/tests/sleep/stop.rs"), "tests; tests; sleep structure");
        assert_eq!(chosen("tests/operator/operator.rs"), "tests/operator; tests tests/operator; operator structure");

        // If a page's full path appeared here, this file would count as depending on that page.
        let page = |name: &str| chosen(&format!("docs/{name}.md"));
        assert_eq!(page("guides/upgrade"), "tests; tests; install structure");
        assert_eq!(page("guides/access"), "tests; tests; logins structure");
        assert_eq!(page("design/store"), "; ; structure");
        assert!(page("reference/kubernetes-differences").contains("libs/kube-schema proto; "));
        assert!(chosen("tests/testdata/logins.md").ends_with("; logins structure"));
        assert!(chosen("tests/testdata/kubeconfigs.sh").contains(" logins"));

        for setting in ["Cargo.toml", "Cargo.lock"] {
            assert_eq!(AffectedChecks::of(&[setting.to_owned()], &crates).crates.len(), crates.len());
        }
    }

    #[test]
    fn the_table_lists_existing_paths_and_every_cluster_test() {
        let targets = workspace::crates().expect("crates").into_iter().flat_map(|member| member.targets);
        let mut existing = BTreeSet::new();
        for target in targets.filter(is_of_clusters) {
            let tests = sources::tests_of(&target);
            let modules = tests.iter().filter_map(|test| Some(test.split_once("::")?.0.to_owned()));
            existing.extend(if target.name == crate::workspace::INTEGRATION {
                modules.collect()
            } else {
                vec![target.name]
            });
        }

        // Chaos tests are selected only when their own files change, and the NFS test needs `vm-test`.
        let named = CLUSTER_TESTS.iter().flat_map(|(_, parts)| parts.split(' ')).chain([STRUCTURE, "chaos", "nfs"]);
        assert_eq!(named.map(str::to_owned).collect::<BTreeSet<_>>(), existing);

        for (path, _) in CLUSTER_TESTS {
            assert!(run::root().join(path).exists(), "{path}");
        }
    }
}
