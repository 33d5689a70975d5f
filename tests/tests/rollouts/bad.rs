//! Ten kinds of bad rollout that must roll back automatically. Each has its own app, and all run concurrently.

use minipod_proto::Kind;
use minipod_proto::guarded_rollouts::RolloutPhase;
use minipod_proto::v1::Pod;
use minipod_tests::cluster::{Cluster, text};
use serde_json::json;

use super::app::{App, BUSYBOX, RESPONSE, names};
use super::visitor::Visitor;

/// The names of the apps, each with a substring of its expected failure cause. The first three fail within seconds.
pub const KINDS: [(&str, &str); 10] = [
    ("wrong-config", "exit"),
    ("no-probe", "exit"),
    ("no-image", "cannot get the image minipod.local/absent"),
    ("never-ready", "not ready"),
    ("memory", "memory"),
    ("refused", "absent-class"),
    ("no-room", "cpu"),
    ("no-key", "absent-key"),
    ("no-program", "absent-program"),
    ("init-fails", "exit"),
];

/// An app that runs its first version under load.
pub struct BadRollout {
    pub app: App,
    cause: &'static str,
    first_pods: Vec<Pod>,
    visitor: Visitor,
}

impl BadRollout {
    pub async fn prepare(cluster: &Cluster, kinds: &[(&'static str, &'static str)]) -> Vec<BadRollout> {
        let mut apps = Vec::new();
        for (name, cause) in kinds {
            apps.push((App::create(cluster, name, BUSYBOX).await, *cause));
        }

        let mut all = Vec::new();
        for (app, cause) in apps {
            app.until_phase(RolloutPhase::Released).await;
            let first_pods = app.until_three_pods().await;
            let visitor = Visitor::start(super::address_of(cluster, &app), RESPONSE);
            all.push(BadRollout { app, cause, first_pods, visitor });
        }

        all
    }

    pub async fn begin(&self) {
        let mut spec = json!({"template": {"spec": self.app.pod_spec}});
        let pod = &mut spec["template"]["spec"];
        let web = &mut pod["containers"][0];
        match self.app.name {
            "wrong-config" => return self.app.patch(Kind::ConfigMap, &json!({"data": {"GREETING": "wrong"}})).await,
            "no-probe" => {
                web["command"] = json!(["sh", "-c", "sleep 2; exit 1"]);
                web.as_object_mut().expect("a container").remove("readinessProbe");
            }
            "no-image" => web["image"] = json!("minipod.local/absent"),
            "never-ready" => {
                web["readinessProbe"]["httpGet"]["port"] = json!(8081);
                spec["progressDeadlineSeconds"] = json!(15);
            }
            "memory" => {
                web["command"] = json!(["tail", "/dev/zero"]);
                web["resources"] = json!({"limits": {"memory": "16Mi"}});
            }
            "refused" => pod["priorityClassName"] = json!("absent-class"),
            "no-room" => web["resources"] = json!({"requests": {"cpu": "100"}}),
            "no-key" => {
                let key = json!({"secretKeyRef": {"name": "no-key", "key": "absent-key"}});
                web["env"] = json!([{"name": "PASSWORD", "valueFrom": key}]);
            }
            "no-program" => web["command"] = json!(["absent-program"]),
            "init-fails" => {
                let migration =
                    json!({"name": "init", "image": BUSYBOX, "imagePullPolicy": "Never", "command": ["false"]});
                pod["initContainers"] = json!([migration]);
            }
            other => panic!("{other} is no kind of bad release"),
        }

        self.app.patch(Kind::Deployment, &json!({"spec": spec})).await;
    }

    /// Checks that the rollout failed with the expected cause, and that the original pods served throughout.
    pub async fn assert_rolls_back(self, cluster: &Cluster) -> App {
        let BadRollout { app, cause, first_pods, visitor } = self;
        let status = cluster.minictl(&["rollout", "status", &app.argument(), "--timeout=170s"]);
        let said = text(&status.stderr);
        assert!(!status.status.success() && said.contains("is not rolled out: "), "{}: {said}", app.name);

        let verdict = app.until_phase(RolloutPhase::RolledBack).await;
        assert!(verdict.cause.contains(cause), "{}: {}", app.name, verdict.cause);
        assert_eq!(names(&app.until_three_pods().await), names(&first_pods));

        // A pod without a readiness probe gets connections as soon as it runs.
        if app.name != "no-probe" {
            visitor.assert_only_got(RESPONSE, app.name);
        }
        app
    }
}
