//! Tests a backup destination, BackupPlans and backups created by the old release. Each mix of old and new daemons
//! during the upgrade adds a backup.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::claims::{self, CLAIMS, DESCRIBE};
use super::user::User;
use crate::commands::run;
use crate::support::{planted, temporary, until};

/// A schedule that does not fire during the test.
const SELDOM: &str = "@every 1000h";

/// A backup, with the [`claims::contents`] at its time.
struct Saved {
    name: String,
    contents: [String; 2],
}

pub struct Backups<'a> {
    user: &'a User,
    directory: TempDir,
    /// An old backup that shares its stored files with the later ones.
    expendable: String,
    /// The first one is the old release's backup of the cluster.
    saved: Vec<Saved>,
}

impl Backups<'_> {
    pub fn create(user: &User) -> Backups<'_> {
        let directory = temporary();
        user.minictl(&format!("backup destination default --directory node-b:{}", directory.path().display()));
        claims::change(user);
        let expendable = user.minictl("-n data backup create expendable -o name");
        user.minictl("-n data backup restore latest --claim plain --overwrite");

        until("the replaced copy", || {
            let spares = claims::record(user, "plain").spares;
            let kept = spares.iter().filter(|spare| Path::new(&spare.path).exists());
            if kept.count() == 1 { Ok(()) } else { Err(format!("{spares:?}")) }
        });
        user.apply("data", &planted::secret("login"));
        user.run(&["-n", "data", "backup", "create", "seldom", "--schedule", SELDOM]);
        user.run(&["backup", "create", "seldom", "--cluster", "--schedule", SELDOM]);

        let mut backups = Backups { user, directory, expendable, saved: Vec::new() };
        backups.add("old");
        backups
    }

    /// Modifies the volumes, and backs up the cluster with a plan of this name.
    pub fn add(&mut self, plan: &str) {
        claims::change(self.user);
        let name = self.user.minictl(&format!("backup create {plan} --cluster -o name"));
        self.user.minictl(&format!("delete clusterbackupplan {plan} --ignore-not-found"));
        self.saved.push(Saved { name, contents: claims::contents(self.user) });
    }

    /// Frees the space of one old backup. Then restic checks the repositories, and restores all other backups.
    pub fn verify_and_prune(&self) {
        let user = self.user;
        user.minictl("backup verify --cluster --percent 100");
        user.minictl(&format!("-n data backup delete {}", self.expendable));
        user.minictl("backup prune --cluster");
        user.minictl("-n data backup verify --percent 100");

        let cluster_password = user.minictl("backup password --cluster");
        self.restic("cluster", &cluster_password, &["check", "--read-data"]);
        let password = user.minictl("-n data backup password");
        self.restic("namespaces/data", &password, &["check", "--read-data"]);
        for Saved { name, contents } in &self.saved {
            for (claim, content) in CLAIMS.iter().zip(contents) {
                let target = temporary();
                let tag = format!("--tag=backup={name}");
                let path = format!("--path=/claims/{claim}");
                let restore = ["restore", "latest", &tag, &path, "--target", &target.path().to_string_lossy()];
                self.restic("namespaces/data", &password, &restore);
                let files = target.path().join("claims").join(claim);
                let restored = run(Command::new("sh").args(["-ec", DESCRIBE]).current_dir(files));
                assert_eq!(restored.as_ref(), Ok(content), "{claim} of {name}");
            }
        }

        let [password_file, store] = ["password", "store.db"].map(|name| user.home.path().join(name));
        std::fs::write(&password_file, cluster_password).expect("written");
        let store = store.display();
        let directory = self.directory.path().display();
        let password_file = password_file.display();
        let fetched =
            user.minictl(&format!("backup fetch {store} --directory {directory} --password-file {password_file}"));
        assert!(fetched.contains(&self.saved.last().expect("a backup").name), "{fetched}");
        user.minictl(&format!("store verify {store}"));
    }

    fn restic(&self, repository: &str, password: &str, arguments: &[&str]) {
        let mut restic = Command::new("restic");
        restic.args(["--no-cache", "--repo"]).arg(self.directory.path().join(repository)).args(arguments);
        run(restic.env("RESTIC_PASSWORD", password)).unwrap_or_else(|error| panic!("restic {arguments:?}: {error}"));
    }

    /// Restores each backup over the current data.
    pub fn restore_each(&self) {
        for Saved { name, contents } in &self.saved {
            self.user.minictl(&format!("-n data backup restore {name} --overwrite"));
            assert_eq!(claims::contents(self.user), *contents, "{name}");
        }

        self.user.minictl("-n data volume discard plain");
    }

    /// The old release's backup brings back all objects and all data of a namespace.
    pub fn restore_deleted_namespace(&self) {
        let (user, Saved { name, contents }) = (self.user, &self.saved[0]);
        user.minictl("delete namespace data");
        user.await_output("get namespace data --ignore-not-found -o name", str::is_empty);
        user.minictl(&format!("-n data backup restore {name}"));
        assert_eq!(claims::contents(user), *contents);
        assert_eq!(user.minictl("-n data get secret login -o jsonpath={.data.password}"), planted::encoded());
        claims::await_standby_round(user);
    }
}
