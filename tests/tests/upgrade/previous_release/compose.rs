//! A compose project that the previous minictl has started, and that the current one takes over.

use std::fs;

use tempfile::TempDir;

use super::evidence::POD_FIELDS;
use super::user::User;
use crate::support::temporary;

const FILES: [(&str, &str); 3] = [
    ("compose.yaml", include_str!("compose.yaml")),
    (".env", "SHOP_PASSWORD=only-for-this-test\n"),
    ("index.html", "shop\n"),
];
const SHOP: &str = "shop";

/// A Deployment's generation is left out, because it also counts annotation changes.
const UNCHANGED: [(&str, &str); 8] = [
    ("pods", POD_FIELDS),
    ("deployments", "{.spec}"),
    ("replicasets", "{.metadata.generation} {.spec}"),
    ("jobs", "{.spec}"),
    ("services", "{.spec}"),
    ("persistentvolumeclaims", "{.spec} {.status.phase}"),
    ("configmaps", "{.data}"),
    ("secrets", "{.data}"),
];

pub struct Project<'a> {
    user: &'a User,
    directory: TempDir,
}

impl Project<'_> {
    pub fn start(user: &User) -> Project<'_> {
        let directory = temporary();
        for (name, content) in FILES {
            fs::write(directory.path().join(name), content).expect("written");
        }

        let project = Project { user, directory };
        project.compose("up");
        project.shell("echo from the app >/data/written");
        project
    }

    pub fn state(&self) -> Vec<String> {
        // Each `up` writes its records, which no pod reads.
        let mut state = self.user.state(SHOP, &UNCHANGED);
        state.retain(|line| !line.starts_with("configmaps minipod.compose-"));
        state
    }

    pub fn up_again(&self) {
        self.compose("up");
    }

    /// A new pod gets the named volume, and `down --volumes` deletes it.
    pub fn assert_data_lasts_until_down(&self) {
        self.compose("up --force-recreate --no-deps db");
        assert_eq!(self.shell("cat /data/written"), "from the app\n");

        self.compose("down --volumes");
        let left = self.user.minictl(&format!("get deployments,jobs,services,pvc -n {SHOP} -o name"));
        assert_eq!(left, "persistentvolumeclaim/project-paths", "only what stands for the mounted file stays");

        self.compose("up db");
        assert_eq!(self.shell("ls /data"), "");
    }

    fn compose(&self, arguments: &str) {
        self.user.minictl(&format!("compose -f {}/compose.yaml {arguments}", self.directory.path().display()));
    }

    fn shell(&self, script: &str) -> String {
        self.user.try_once(&["exec", "-n", SHOP, "deployment/db", "--", "sh", "-c", script]).expect(script)
    }
}
