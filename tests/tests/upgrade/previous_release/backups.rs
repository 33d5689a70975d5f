//! Tests a backup destination, BackupPlans and backups created by the old release. Each mix of old and new daemons
//! during the upgrade adds a backup.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::claims::{self, CLAIMS, DESCRIBE};
use crate::daemons::run;
use crate::old_user::OldUser;
use crate::support::{planted, temporary, until};

/// A plan that runs during the upgrade. None of its numbers would be accepted in a new plan.
const BOUNDLESS_PLAN: &str = "{apiVersion: minipod.dev/v1, kind: BackupPlan, metadata: {name: boundless}, spec: \
    {destination: default, claims: [plain], schedule: '* * * * *', keep: 2000000000, maxPauseSeconds: 2000000000, \
    hooks: [{selector: {matchLabels: {app: plain}}, command: ['true'], timeoutSeconds: 2000000000}]}}";
/// A schedule that does not fire during the test.
const SELDOM: &str = "@every 1000h";
/// A restore keeps the data that it replaces. This is more such copies than the current release keeps per PVC.
const REPLACED_COPIES: usize = 3;

/// A backup, with the [`claims::contents`] at its time.
struct Saved {
    name: String,
    contents: [String; 2],
}

pub struct Backups<'a> {
    user: &'a OldUser,
    directory: TempDir,
    /// An old backup that shares its stored files with the later ones.
    expendable: String,
    /// The first one is the old release's backup of the cluster.
    saved: Vec<Saved>,
}

impl Backups<'_> {
    pub fn create(user: &OldUser) -> Backups<'_> {
        let directory = temporary();
        user.old(&format!("backup destination default --directory node-b:{}", directory.path().display()));
        claims::change(user);
        let expendable = user.old("-n data backup create expendable -o name");
        for _ in 0..REPLACED_COPIES {
            user.old("-n data backup restore latest --claim plain --overwrite");
        }

        until("the replaced copies", || {
            let spares = claims::record(user, "plain").spares;
            let kept = spares.iter().filter(|spare| Path::new(&spare.path).exists());
            if kept.count() == REPLACED_COPIES { Ok(()) } else { Err(format!("{spares:?}")) }
        });
        user.apply("data", &planted::secret("login"));
        user.apply("data", BOUNDLESS_PLAN);
        user.run(&["backup", "create", "seldom", "--cluster", "--schedule", SELDOM]);

        let mut backups = Backups { user, directory, expendable, saved: Vec::new() };
        backups.add("old");
        backups
    }

    /// Modifies the volumes, and backs up the cluster with a plan of this name.
    pub fn add(&mut self, plan: &str) {
        claims::change(self.user);
        let name = self.user.old(&format!("backup create {plan} --cluster -o name"));
        self.user.old(&format!("delete clusterbackupplan {plan} --ignore-not-found"));
        self.saved.push(Saved { name, contents: claims::contents(self.user) });
    }

    /// The stored plan runs and can be changed, and only a new destination gets `verify`.
    pub fn assert_stored_settings_hold(&self) {
        let user = self.user;
        let last_backup = "-n data get backupplan boundless -o jsonpath={.status.lastBackup}";
        let before = user.old(last_backup);
        user.await_output(last_backup, |name| name != before);
        let change = ["-n", "data", "backup", "create", "boundless", "--claim", "plain", "--schedule", SELDOM];
        user.try_once(&change).expect("a new schedule");
        assert_eq!(user.old("-n data get backupplan boundless -o jsonpath={.spec.keep}"), "2000000000");
        let copy = BOUNDLESS_PLAN.replace("boundless", "copy");
        let refusal = planted::apply(&copy, |apply| user.try_once(apply)).expect_err("a new plan has limits");
        assert!(refusal.contains("spec.keep"), "{refusal}");

        let define = format!("backup destination default --directory node-b:{}", self.directory.path().display());
        user.old(&define);
        user.current(&define);
        let stored = user.current("get backupdestination default -o json");
        assert!(!stored.contains("verify"), "{stored}");
        let other = temporary();
        user.old(&format!("backup destination other --directory node-a:{}", other.path().display()));
        assert_eq!(user.old("get backupdestination other -o jsonpath={.spec.verify}"), "true");
        for (line, part) in [
            ("get backupdestinations", "other"),
            ("get backupplans -A", "boundless"),
            ("volume list -A", "mirrored"),
            ("-n data describe pvc mirrored", "in destination default"),
            ("-n data why mirrored-0", "in destination default"),
            ("-n data backup list -o wide", &self.expendable),
            ("backup list --cluster", &self.saved[0].name),
        ] {
            let output = user.old(line);
            assert!(output.contains(part), "minictl {line}: {output}");
        }
        user.old("delete backupdestination other");
    }

    /// Frees the space of one old backup. Then restic checks the repositories, and restores all other backups.
    pub fn verify_and_prune(&self) {
        let user = self.user;
        user.current("backup verify --cluster --percent 100");
        user.old(&format!("-n data backup delete {}", self.expendable));
        user.current("backup prune --cluster");
        user.current("-n data backup verify --percent 100");

        let cluster_password = user.old("backup password --cluster");
        self.restic("cluster", &cluster_password, &["check", "--read-data"]);
        let password = user.old("-n data backup password");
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
            user.old(&format!("backup fetch {store} --directory {directory} --password-file {password_file}"));
        assert!(fetched.contains(&self.saved.last().expect("a backup").name), "{fetched}");
        user.old(&format!("store verify {store}"));
    }

    fn restic(&self, repository: &str, password: &str, arguments: &[&str]) {
        let mut restic = Command::new("restic");
        restic.args(["--no-cache", "--repo"]).arg(self.directory.path().join(repository)).args(arguments);
        run(restic.env("RESTIC_PASSWORD", password)).unwrap_or_else(|error| panic!("restic {arguments:?}: {error}"));
    }

    /// Restores each backup over the current data. That must not evict any copy that the old release's restores kept.
    pub fn restore_each(&self) {
        let replaced = claims::record(self.user, "plain").spares;
        for Saved { name, contents } in &self.saved {
            self.user.old(&format!("-n data backup restore {name} --overwrite"));
            assert_eq!(claims::contents(self.user), *contents, "{name}");
        }
        for spare in replaced {
            assert!(Path::new(&spare.path).exists(), "{spare:?} is gone");
            assert!(spare.remaining_seconds > Some(3_600), "{spare:?} does not count running time");
        }

        self.user.old("-n data volume discard plain");
    }

    /// The old release's backup brings back all objects and all data of a namespace.
    pub fn restore_deleted_namespace(&self) {
        let (user, Saved { name, contents }) = (self.user, &self.saved[0]);
        user.old("delete namespace data");
        user.await_output("get namespace data --ignore-not-found -o name", str::is_empty);
        user.current(&format!("-n data backup restore {name}"));
        assert_eq!(claims::contents(user), *contents);
        assert_eq!(user.old("-n data get secret login -o jsonpath={.data.password}"), planted::encoded());
        assert_eq!(user.old("-n data get backupplan boundless -o jsonpath={.spec.hooks[0].command[0]}"), "true");
        claims::await_standby_round(user);
    }
}
