//! A compose project that the old minictl has started, and that the current one takes over.

use std::fs;

use tempfile::TempDir;

use crate::evidence::POD_FIELDS;
use crate::old_user::OldUser;
use crate::support::temporary;

const FILES: [(&str, &str); 4] = [
    ("compose.yaml", include_str!("compose.yaml")),
    (".env", "SHOP_PASSWORD=only-for-this-test\n"),
    ("index.html", "shop\n"),
    ("uploads/local", "from the directory\n"),
];
/// A project that the current `up` sees before `down` does.
const SHOP: &str = "shop";
/// The same files as a second project, without the published port. Its objects are still as the old minictl wrote them
/// when `down` sees them.
const STAGING: &str = "shop-staging";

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
    user: &'a OldUser,
    directory: TempDir,
}

impl Project<'_> {
    pub fn start(user: &OldUser) -> Project<'_> {
        let directory = temporary();
        fs::create_dir(directory.path().join("uploads")).expect("a directory");
        for (name, content) in FILES {
            fs::write(directory.path().join(name), content).expect("written");
        }

        let project = Project { user, directory };
        user.old(&project.command(SHOP, "up"));
        user.old(&project.command(STAGING, "up db"));
        for name in [SHOP, STAGING] {
            project.shell(name, "echo from the app | tee /data/written /uploads/written");
        }

        project
    }

    pub fn state(&self) -> Vec<String> {
        // The current `up` adds its own records, which no pod reads.
        let mut state = self.user.state(SHOP, &UNCHANGED);
        state.retain(|line| !line.starts_with("configmaps minipod.compose-"));
        state
    }

    /// The second `up` finds what the first one has recorded.
    pub fn up_with_current_minictl(&self) {
        fs::write(self.directory.path().join("uploads/stale"), "never uploaded\n").expect("written");

        for _ in 0..2 {
            let preview = self.user.current(&self.command(SHOP, "up --dry-run"));
            assert!(preview.lines().all(|step| step.starts_with("prepare")), "{preview}");
            self.user.current(&self.command(SHOP, "up"));
        }
    }

    /// New pods get the current translation, but keep the claim, because the local directory is stale.
    pub fn assert_new_pods_keep_the_claims(&self) {
        self.user.current(&self.command(SHOP, "up --force-recreate --no-deps db"));

        for (service, is_current) in [("db", true), ("web", false)] {
            let deployment = self.user.current(&format!("get deployment/{service} -n {SHOP} -o json"));
            assert_eq!(deployment.contains("compose.minipod.dev/translation"), is_current, "{service}");
        }
        assert_eq!(self.shell(SHOP, "cat /uploads/*"), "from the directory\nfrom the app\n");
    }

    /// `down --volumes` deletes the named volume, and keeps what the app has written to the mounted directory.
    pub fn assert_down_keeps_only_the_directory(&self) {
        for name in [SHOP, STAGING] {
            assert_eq!(self.shell(name, "cat /data/written"), "from the app\n", "{name}");

            self.user.current(&self.command(name, "down --volumes"));
            let left = self.user.current(&format!("get deployments,jobs,services,pvc -n {name} -o name"));
            assert_eq!(left, "persistentvolumeclaim/dir-uploads", "{name}");

            self.user.current(&self.command(name, "up db"));
            assert_eq!(self.shell(name, "ls /data"), "", "{name}");
            assert_eq!(self.shell(name, "cat /uploads/*"), "from the directory\nfrom the app\n", "{name}");
        }
    }

    fn command(&self, name: &str, arguments: &str) -> String {
        format!("compose -p {name} -f {}/compose.yaml {arguments}", self.directory.path().display())
    }

    fn shell(&self, name: &str, script: &str) -> String {
        self.user.try_once(&["exec", "-n", name, "deployment/db", "--", "sh", "-c", script]).expect(script)
    }
}
