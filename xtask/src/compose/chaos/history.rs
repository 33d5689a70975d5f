//! The checks that need the history of a chaos run, which `minictl check` does not know. There is no I/O here. An *app*
//! is the process of a pod's app container. Each violation begins with a letter for the broken invariant: `D` for a
//! lost write, `C` for a cluster that has not converged, `A` for an app that has exited without cause.

use super::plan::Fault;
use super::processes::App;
use std::collections::BTreeMap;

/// The name prefix of "movable" pods, which are replaced on another node when theirs is lost.
pub const MOVABLE: &str = "move-";

/// The state that an object must have, according to the API servers' responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expectation {
    /// Its creation was acknowledged, and nobody has tried to delete it.
    Exists,
    /// Its deletion was acknowledged.
    Deleted,
    /// A call got no response. It may still take effect, for example in a paused API server.
    Nothing,
}

/// The expected state for each object. A key looks like `pod/move-3`.
pub type Expectations = BTreeMap<String, Expectation>;

/// An object in an API list response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub is_terminating: bool,
    /// Whether the pod is ready. Always true for other kinds of objects.
    pub is_ready: bool,
}

/// The expectations that are the same in `before` and `after`, and so held during the whole time between the two.
pub fn steady(before: &Expectations, after: &Expectations) -> Expectations {
    let kept = before.iter().filter(|(name, expectation)| after.get(*name) == Some(expectation));
    kept.map(|(name, expectation)| (name.clone(), *expectation)).collect()
}

/// The acknowledged writes that the list contradicts.
pub fn lost_writes(expectations: &Expectations, listed: &BTreeMap<String, Listed>) -> Vec<String> {
    let problem = |(name, expectation): (&String, &Expectation)| {
        let exists = listed.get(name).is_some_and(|object| !object.is_terminating);
        match (expectation, exists) {
            (Expectation::Exists, false) => Some(format!("D: {name} was created and is gone")),
            (Expectation::Deleted, true) => Some(format!("D: {name} was deleted and is there")),
            _ => None,
        }
    };
    expectations.iter().filter_map(problem).collect()
}

/// The objects that have not reached their requested state.
pub fn unfinished(expectations: &Expectations, listed: &BTreeMap<String, Listed>, apps: &[App]) -> Vec<String> {
    let problem = |(name, expectation): (&String, &Expectation)| {
        let runs = name.strip_prefix("pod/").map(|pod| apps.iter().any(|app| app.pod == pod));
        let is_ready = listed.get(name).is_some_and(|object| object.is_ready);
        match expectation {
            Expectation::Exists if !is_ready || runs == Some(false) => Some(format!("C: {name} does not run")),
            Expectation::Deleted if listed.contains_key(name) || runs == Some(true) => {
                Some(format!("C: {name} is not gone"))
            }
            _ => None,
        }
    };
    expectations.iter().filter_map(problem).collect()
}

/// The apps that ran before the fault and have exited, although neither the fault nor a deletion allowed that.
pub fn restarted(fault: &Fault, expectations: &Expectations, before: &[App], after: &[App]) -> Vec<String> {
    let must_stay = |app: &&App| {
        expectations.get(&format!("pod/{}", app.pod)) == Some(&Expectation::Exists)
            && !fault.may_terminate_container(&app.node, app.pod.starts_with(MOVABLE))
    };
    let ended = before.iter().filter(must_stay).filter(|app| !after.contains(app));
    ended.map(|app| format!("A: process {} of pod {} on {} has ended", app.pid, app.pod, app.node)).collect()
}

/// The pairs of apps that belong to the same movable pod. Such duplicates mean that the pod runs twice.
pub fn duplicates(apps: &[App]) -> Vec<(&App, &App)> {
    let mut first: BTreeMap<&str, &App> = BTreeMap::new();
    let movable = apps.iter().filter(|app| app.pod.starts_with(MOVABLE));
    movable.filter_map(|app| Some((first.insert(&app.pod, app)?, app))).collect()
}

#[cfg(test)]
mod tests {
    use super::super::plan::Action;
    use super::*;

    fn app(pod: &str, node: &str, pid: u32) -> App {
        App { pod: pod.to_owned(), node: node.to_owned(), pid, start_ticks: 1 }
    }

    #[test]
    fn listed_pods_are_checked_against_their_expected_state() {
        let listed = |is_terminating, is_ready| Some(Listed { is_terminating, is_ready });
        for (expectation, object, runs, letters) in [
            (Expectation::Exists, listed(false, true), true, ""),
            (Expectation::Exists, listed(false, true), false, "C"),
            (Expectation::Exists, listed(false, false), true, "C"),
            (Expectation::Exists, listed(true, true), true, "D"),
            (Expectation::Exists, None, false, "DC"),
            (Expectation::Deleted, None, false, ""),
            (Expectation::Deleted, None, true, "C"),
            (Expectation::Deleted, listed(true, false), false, "C"),
            (Expectation::Deleted, listed(false, true), true, "DC"),
            (Expectation::Nothing, None, true, ""),
        ] {
            let expectations = Expectations::from([("pod/p".to_owned(), expectation)]);
            let list = object.iter().map(|object| ("pod/p".to_owned(), object.clone())).collect();
            let apps: Vec<App> = runs.then(|| app("p", "node-1", 1)).into_iter().collect();
            let found = [lost_writes(&expectations, &list), unfinished(&expectations, &list, &apps)].concat();
            assert_eq!(
                found.iter().map(|line| &line[..1]).collect::<String>(),
                letters,
                "{expectation:?} {object:?} {runs}"
            );
        }
    }

    #[test]
    fn restarts_and_duplicates_are_found() {
        let fault = Fault { action: Action::Kill, victims: vec!["node-1"], length: std::time::Duration::ZERO };
        let expectation = |pod: &str, expectation| (format!("pod/{pod}"), expectation);
        let expectations = [
            expectation("hit", Expectation::Exists),
            expectation("far", Expectation::Exists),
            expectation("old", Expectation::Deleted),
        ];
        let before = [app("hit", "node-1", 1), app("far", "node-2", 2), app("old", "node-2", 3)];
        let found = restarted(&fault, &expectations.into(), &before, &[app("far", "node-2", 4)]);
        assert_eq!(found, ["A: process 2 of pod far on node-2 has ended"]);

        let apps = [app("move-1", "node-1", 1), app("move-2", "node-1", 2), app("move-1", "node-2", 3)];
        assert_eq!(duplicates(&apps), [(&apps[0], &apps[2])]);
    }
}
