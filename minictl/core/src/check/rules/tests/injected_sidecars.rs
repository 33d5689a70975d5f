//! Tests of the `minictl check` rules for pods with an injected sidecar (`PodSidecar`).

use minipod_proto::injected_sidecars::{self, Role};

use super::*;

/// The container name of the sidecar's second version on the node.
const NEW: &str = "h-abcdef";

fn version(revision: i64, run_name: &str) -> PodSidecar {
    let container = json!({"name": "h", "restartPolicy": "Always", "resources": {"requests": {"cpu": "100m"}}});
    PodSidecar {
        source: "Sidecar/s".into(),
        revision,
        run_name: run_name.into(),
        container: serde_json::from_value(container).expect("a container"),
        required: true,
        ..PodSidecar::default()
    }
}

impl ClusterState {
    fn version(&mut self, index: usize) -> &mut PodSidecar {
        &mut self.p().spec_mut().helpers[index]
    }

    fn report(&mut self, index: usize) -> &mut PodSidecarStatus {
        &mut self.p().status_mut().helpers[index]
    }

    fn cpu(&mut self, used_milli: i64) -> &mut ClusterState {
        self.ledger().used.insert("cpu".into(), used_milli);
        self
    }

    fn start(&mut self, version: PodSidecar) {
        let run_name = version.run_name.clone();
        injected_sidecars::edit(self.p(), |all| all.push(version));
        self.remains().cgroups.push(cgroup(&format!("{run_name}.0"), 30));
        let report = PodSidecarStatus { run_name, ready: true, attempt: Some(0), ..PodSidecarStatus::default() };
        self.p().status_mut().helpers.push(report);
    }

    fn kill(&mut self, run_name: &str) -> &mut ClusterState {
        self.remains().cgroups.retain(|cgroup| cgroup.name != format!("{run_name}.0"));
        self
    }

    /// Pod p was created with the injected sidecar h, which started at this second. The app started at second 4.
    fn sidecar_since(&mut self, second: i64) -> &mut ClusterState {
        self.a().status_mut().levels = Some(Default::default());
        self.start(version(1, "h"));
        let container_id = "minipod://uid-p/h/0".into();
        let status = ContainerStatus { name: "h".into(), container_id, state: running(second), ..Default::default() };
        self.p().status_mut().init_container_statuses.insert(0, status);
        self.cpu(700)
    }

    /// Two versions run, and the container's status shows the old one.
    fn overlap(&mut self) -> &mut ClusterState {
        self.sidecar_since(0).version(0).set_role(Role::Predecessor);
        self.start(PodSidecar { overlaps: true, ..version(2, NEW) });
        self.cpu(800)
    }

    /// The rollout is complete: only the new version is left.
    fn released(&mut self) -> &mut ClusterState {
        self.overlap().kill("h").p().spec_mut().helpers.remove(0);
        self.p().status_mut().helpers.remove(0);
        (self.init(0).container_id, self.init(0).state) = (format!("minipod://uid-p/{NEW}/0"), running(50));
        self.cpu(700)
    }

    /// The sidecar must terminate within 30 s of this second. The current time is second 100.
    fn leaving_since(&mut self, second: i64) {
        injected_sidecars::edit(self.sidecar_since(0).p(), |all| all[0].set_role(Role::Leaving));
        self.version(0).since = Some(at(second));
        self.p().spec_mut().termination_grace_period_seconds = Some(30);
        self.p().status_mut().init_container_statuses.remove(0);
    }
}

#[test]
fn normal_rollout_states_are_not_findings() {
    check(&[
        (|f| _ = f.sidecar_since(0), &[]),
        (|f| _ = f.overlap(), &[]),
        (|f| f.overlap().report(1).ready = false, &[]),
        (|f| f.overlap().kill(NEW).report(1).ready = false, &[]),
        (|f| _ = f.released(), &[]),
        // Earlier versions have crashed.
        (|f| f.released().init(0).restart_count = 3, &[]),
        (|f| f.leaving_since(90), &[]),
    ]);
}

#[test]
fn only_a_sidecar_that_the_app_waited_for_is_ordered() {
    check(&[
        (|f| _ = f.sidecar_since(50), &["I init started before", "I side started before", "I app started before"]),
        (|f| f.sidecar_since(50).version(0).required = false, &[]),
        (|f| f.sidecar_since(50).version(0).starts_with_app = true, &[]),
        (|f| f.sidecar_since(50).version(0).joined_later = true, &[]),
    ]);
}

#[test]
fn rollout_failures_are_found() {
    check(&[
        (|f| _ = f.overlap().kill("h"), &["A run 0 of container h is reported as running"]),
        (|f| _ = f.overlap().kill(NEW), &["A run 0 of container h-abcdef is reported as running"]),
        (|f| _ = f.released().kill(NEW), &["A run 0 of container h-abcdef is reported as running"]),
        (|f| f.released().remains().cgroups.push(cgroup("h.0", 30)), &["O is alive, and is not in the spec"]),
        (|f| (f.overlap().report(1).ready, f.report(1).gone) = (false, true), &["O is reported as ended"]),
        (|f| f.overlap().report(1).attempt = Some(1), &["O run 0 of container h-abcdef", "A run 1"]),
        (|f| f.overlap().report(1).attempt = None, &["C has not reported run 0 of container h-abcdef"]),
        (|f| f.overlap().kill(NEW).p().status_mut().helpers.truncate(1), &["C revision 2), which its node has not"]),
        (|f| f.leaving_since(60), &["C still has the container h (sidecar/s, revision 1)"]),
        (|f| _ = f.overlap().cpu(700), &["R cpu 700m in use, and its pods request 800m"]),
        (
            |f| f.overlap().cpu(700).version(1).overlaps = false,
            &["R two versions of the Sidecar container h without Overlap"],
        ),
    ]);
}
