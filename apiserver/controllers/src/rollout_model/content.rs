//! The content that a pod can run, and the manifests that ask for it.

use minipod_proto::{
    claims::SELECTED_NODE,
    v1::{Container, Object, Secret},
};
use serde_json::{Value as Json, json};

use super::scenario::{NODES, Origin, Setup};

/// The Deployment that the user edits.
pub const WEB: &str = "web";
/// A Deployment that shares the ConfigMap and the Secret. [`WEB`] works only with the password that it last ran.
pub const DATABASE: &str = "database";
pub const DATABASE_TAG: &str = "database:1";
pub const TAGS: [&str; 2] = ["app:1", "app:2"];
pub const MISTYPED_TAG: &str = "absent";
pub const CONFIG_MAP: &str = "config";
pub const SECRET: &str = "password";
/// The only key of the ConfigMap and the Secret.
pub const KEY: &str = "value";

/// A version of an image, a setting, a ConfigMap or a password. There are few, so that edits return to earlier ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    #[default]
    V1,
    V2,
    V3,
    /// The process exits before it is ready.
    Broken,
    /// The process becomes ready, and exits within the observation period.
    Unstable,
}

impl Value {
    pub const GOOD: [Value; 3] = [Value::V1, Value::V2, Value::V3];
    pub const BAD: [Value; 2] = [Value::Broken, Value::Unstable];

    pub fn name(self) -> String {
        format!("{self:?}")
    }

    pub fn named(name: &str) -> Value {
        Value::GOOD.into_iter().chain(Value::BAD).find(|value| value.name() == name).expect("a known value")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Template {
    pub tag: &'static str,
    /// An environment variable.
    pub setting: Value,
    /// Stands for the timestamp of `rollout restart`.
    pub restart: u32,
}

impl Template {
    pub fn first(app: &str) -> Template {
        Template { tag: if app == WEB { TAGS[0] } else { DATABASE_TAG }, setting: Value::V1, restart: 0 }
    }

    pub fn of(container: &Container) -> Template {
        let mut tags = TAGS.into_iter().chain([DATABASE_TAG, MISTYPED_TAG]);
        Template {
            tag: tags.find(|tag| container.image.starts_with(tag)).expect("a known tag"),
            setting: Value::named(&container.env[0].value),
            restart: container.env[1].value.parse().expect("a number"),
        }
    }

    pub fn to_container(self, setup: Setup) -> Json {
        let mounts = if setup.volume { json!([{"name": "data", "mountPath": "/data"}]) } else { json!([]) };
        json!({
            "name": "c",
            "image": self.tag,
            "imagePullPolicy": if setup.origin == Origin::PulledAlways { "Always" } else { "IfNotPresent" },
            "env": [
                {"name": "SETTING", "value": self.setting.name()},
                {"name": "RESTART", "value": self.restart.to_string()},
            ],
            "envFrom": [{"configMapRef": {"name": CONFIG_MAP}}, {"secretRef": {"name": SECRET}}],
            "volumeMounts": mounts,
        })
    }
}

/// The contents of the ConfigMap and the Secret.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sources {
    pub config: Value,
    pub password: Value,
    /// How often the Secret had been deleted. A deletion makes all earlier passwords unavailable.
    pub deletions: u32,
}

impl Sources {
    /// What a new process can still get of these sources.
    pub fn surviving(self, present: Sources) -> Sources {
        if self.deletions == present.deletions { self } else { Sources { config: self.config, ..present } }
    }

    pub fn to_config_map(self) -> String {
        format!("kind: ConfigMap\nmetadata: {{name: {CONFIG_MAP}}}\ndata: {{{KEY}: {}}}", self.config.name())
    }

    pub fn to_secret(self) -> Object {
        let mut secret = Secret::default();
        secret.metadata.get_or_insert_default().name = SECRET.to_owned();
        secret.data.insert(KEY.to_owned(), self.password.name().into());
        secret.into()
    }
}

/// Everything with which a process has started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Content {
    pub template: Template,
    pub build: Value,
    pub sources: Sources,
}

impl Content {
    /// The bad value that makes the process exit. The database accepts any ConfigMap.
    pub fn defect(&self) -> Option<Value> {
        let config = if self.is_database() { Value::V1 } else { self.sources.config };
        let parts = [self.template.setting, self.build, config, self.sources.password];
        Value::BAD.into_iter().find(|bad| parts.contains(bad))
    }

    /// Whether the database, if there is one, refuses the password.
    pub fn is_locked_out(&self, accepted: Option<Value>) -> bool {
        !self.is_database() && accepted.is_some_and(|accepted| accepted != self.sources.password)
    }

    pub fn works(&self, accepted: Option<Value>) -> bool {
        self.defect().is_none() && !self.is_locked_out(accepted)
    }

    pub fn is_database(&self) -> bool {
        self.template.tag == DATABASE_TAG
    }
}

/// The annotations of a guarded Deployment, as the API server stores them.
pub fn guard(setup: Setup) -> Json {
    json!({"minipod.dev/release": "Guarded", "minipod.dev/release-in-place": setup.in_place.to_string()})
}

/// An app's PVC, which is on the first node.
pub fn claim(app: &str) -> String {
    let metadata = json!({"name": app, "annotations": {SELECTED_NODE: NODES[0]}});
    json!({"kind": "PersistentVolumeClaim", "metadata": metadata, "status": {"phase": "Bound"}}).to_string()
}

pub fn deployment(app: &str, template: Template, setup: Setup) -> String {
    let mut pod = json!({"containers": [template.to_container(setup)]});
    if setup.volume {
        pod["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": app}}]);
    }

    let document = json!({
        "kind": "Deployment",
        "metadata": {"name": app, "annotations": if setup.unguarded { json!({}) } else { guard(setup) }},
        "spec": {
            "replicas": setup.first_replicas(),
            "progressDeadlineSeconds": 60,
            "revisionHistoryLimit": 20,
            "strategy": {"type": if setup.recreate { "Recreate" } else { "RollingUpdate" }},
            "selector": {"matchLabels": {"app": app}},
            "template": {"metadata": {"labels": {"app": app}}, "spec": pod},
        },
    });
    document.to_string()
}
