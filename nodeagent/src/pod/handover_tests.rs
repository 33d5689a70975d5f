//! Table-driven tests of the *handover*: how the node agent replaces one version of an injected sidecar (the
//! predecessor) with another while the pod's app keeps running. An injected sidecar (`PodSidecar` in the API) is a
//! container that a Sidecar object adds to a pod. With `overlap`, the new version starts before the old one stops.

use minipod_proto::injected_sidecars::Role;
use minipod_proto::v1::{Container, Pod, PodSidecar};

use super::plan::handover::Version;
use super::plan::model::{
    Ended, Image, ObservedContainer, ObservedPod, PendingKill, REPLACED, Run, RunState, SandboxState, Shim,
};
use super::plan::plan;
use crate::manifest::sidecars::use_versioned_names;
use crate::pod::spec_view::pod_spec_view;

/// Each row has keywords for the states of versions `v1` and `v2`, and the expected result: the versions to stop
/// (`end`), the planned steps, the versions that have terminated for good (`gone`), the version shown in the container
/// status, and whether the pod is unready.
const CASES: &str = "
    predecessor runs           | current                              | PrepareImage v2, shows v1
    predecessor runs           | current no-image                     | shows v1
    predecessor crashed image  | current no-image                     | StartContainer v1, shows v2, unready
    predecessor runs           | current image                        | end v1 30, shows v1
    predecessor runs           | current image large                  | Resize, shows v1
    predecessor runs ending    | current image                        | KillContainer v1, shows v1
    predecessor replaced       | current image                        | StartContainer v2, gone v1, shows v2
    predecessor replaced       | current image probe                  | StartContainer v2, gone v1, shows v2, unready
    predecessor replaced       | current image probe optional         | StartContainer v2, gone v1, shows v2
    predecessor replaced       | current crashed                      | PrepareImage v2, gone v1, shows v2, unready
    predecessor runs           | current overlap image                | StartContainer v2, shows v1
    predecessor runs           | current overlap image other-user     | end v1 30, shows v1
    predecessor runs           | current overlap runs probe ready     | AwaitListener v2, shows v1
    predecessor runs           | current overlap runs probe listens   | shows v1
    predecessor runs           | current overlap runs listens         | end v1 30, shows v1
    predecessor runs ending    | current overlap runs listens         | KillContainer v1, shows v2
    predecessor runs           | current overlap crashed              | PrepareImage v2, shows v1
    current runs               | predecessor no-image                 | gone v2, shows v1
    current overlap runs       | predecessor runs probe later         | end v2 2, shows v1
    current overlap runs later | predecessor runs                     | AwaitListener v1, shows v1
    current overlap crashed    | predecessor runs                     | end v2 30, PrepareImage v1, shows v2
    current replaced image     | predecessor crashed image            | StartContainer v1, gone v2, shows v1, unready
    leaving runs               | current overlap image                | end v1 30, shows v2
    leaving runs               | leaving image                        | end v1 30, gone v2
    dropped replaced           | current runs                         | RemoveSidecar v1, shows v2
    current runs               | dropped runs                         | KillContainer v2, shows v1";

fn observed_of(words: &[&str]) -> ObservedContainer {
    let has = |word| words.contains(&word);
    let ended = |reason: &str| RunState::Ended(Ended { reason: reason.to_owned(), ..Ended::default() });
    let states = [("runs", RunState::Running), ("crashed", ended("Error")), ("replaced", ended(REPLACED))];
    let state = states.into_iter().find(|(word, _)| has(word));
    let mut observed = ObservedContainer {
        run: state.map(|(_, state)| Run { attempt: 0, sandbox: 1, started_wall_ms: has("later").into(), state }),
        pending_kill: has("ending").then(|| PendingKill { why: REPLACED.to_owned(), deadline_ms: 30_000 }),
        ..ObservedContainer::default()
    };
    if has("image") {
        observed.image = Image::Ready;
    } else if has("no-image") {
        observed.image = Image::Failed { reason: "ErrImagePull".into(), message: "no".into(), retry_ms: 10_000 };
    }

    (observed.health.ready, observed.health.listens) = (has("ready"), has("listens"));
    observed.injected.get_or_insert_default().changes_user = has("other-user");
    observed
}

fn sidecar_of(revision: i64, words: &[&str]) -> Option<PodSidecar> {
    let roles = [("current", Role::Current), ("predecessor", Role::Predecessor), ("leaving", Role::Leaving)];
    let container = Container {
        name: "helper".into(),
        restart_policy: "Always".into(),
        readiness_probe: words.contains(&"probe").then(Box::default),
        ..Container::default()
    };
    let mut injected = PodSidecar {
        revision,
        run_name: format!("v{revision}"),
        container: Some(container),
        required: !words.contains(&"optional"),
        overlaps: words.contains(&"overlap"),
        ..PodSidecar::default()
    };
    injected.set_role(roles.into_iter().find(|(word, _)| words.contains(word))?.1);
    Some(injected)
}

fn result_of(versions: [&str; 2]) -> String {
    let mut pod = Pod::default();
    pod.spec_mut().containers.push(Container { name: "app".into(), ..Container::default() });
    let mut observed = ObservedPod { dir: true, volumes: true, shim: Shim::Up, ..ObservedPod::default() };
    (observed.sandbox, observed.sandbox_attempt) = (SandboxState::Up, 1);
    (observed.network_attempt, observed.etc_attempt) = (1, 1);
    observed.containers.insert("app".into(), Box::new(ObservedContainer { injected: None, ..observed_of(&["runs"]) }));

    for (revision, text) in (1..).zip(versions) {
        let words: Vec<&str> = text.split_whitespace().collect();
        pod.spec_mut().helpers.extend(sidecar_of(revision, &words));
        observed.containers.insert(format!("v{revision}"), Box::new(observed_of(&words)));
        if words.contains(&"large") {
            observed.pod_applied.get_or_insert_default().memory_limit_bytes = Some(1);
        }
    }

    use_versioned_names(&mut pod);
    let spec = pod_spec_view(&pod);
    let plan = plan(&spec, &observed, 0);
    let end = |version: Version| Some(format!("end {} {}", version.container.name, version.stop_within_ms()? / 1000));
    let mut result: Vec<String> = Version::all(&spec, &observed).filter_map(end).collect();
    for planned in &plan.steps {
        let text = format!("{:?}", planned.step);
        result.push(text.split(' ').take(1).chain(planned.step.container()).collect::<Vec<_>>().join(" "));
    }

    result.extend(plan.view.helpers.iter().filter(|it| it.gone).map(|it| format!("gone {}", it.run_name)));
    result.extend(plan.view.containers.iter().filter(|it| it.name != "app").map(|it| format!("shows {}", it.name)));
    result.extend(plan.view.conditions.iter().find(|it| it.kind == "Ready" && !it.status).map(|_| "unready".into()));
    result.join(", ")
}

#[test]
fn sidecar_versions_start_and_stop_in_handover_order() {
    for case in CASES.trim().lines() {
        let [first, second, wanted] = case.split('|').collect::<Vec<_>>()[..] else { panic!("{case}") };
        assert_eq!(result_of([first, second]), wanted.trim(), "{case}");
    }
}
