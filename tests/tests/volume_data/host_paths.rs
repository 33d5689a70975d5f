//! Tests backups and restores of a PVC that stands for host paths. All nodes of a test cluster see the same files.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::{Path, PathBuf};

use minipod_proto::v1::LocateHostPathRequest;
use minipod_tests::cluster::Cluster;

use super::claims::{VolumePod, claim_manifest, two_nodes};
use super::repository::Destination;
use super::user::{User, assert_has, both};

const NO_SECRETS: &str = "apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: no-secrets}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods]}]}
  validations:
  - expression: \"object.spec.volumes.all(v, !has(v.hostPath) || !v.hostPath.path.endsWith('/secret'))\"
    message: that path is off limits
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: no-secrets}
spec: {policyName: no-secrets, validationActions: [Deny]}";

fn paths_claim(root: &Path, entries: &str) -> String {
    let paths = format!(r#"{{"root":"{}","entries":[{entries}]}}"#, root.display());
    let annotations = format!("annotations: {{minipod.dev/initial-node: node-a, minipod.dev/host-paths: '{paths}'}}");
    claim_manifest("paths", "local-path").replace("name: paths", &format!("name: paths, {annotations}"))
}

/// A pod with a covered directory, a covered file, a directory that gets a host claim, and an ordinary PVC.
fn app(root: &Path) -> String {
    let root = root.display();
    format!(
        "{}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: app}}
spec:
  selector: {{matchLabels: {{app: app}}}}
  template:
    metadata: {{labels: {{app: app}}}}
    spec:
      containers:
      - name: app
        image: minipod.local/busybox
        imagePullPolicy: Never
        command: [sh, -c, 'trap exit TERM; sleep infinity & wait']
        volumeMounts:
        - {{name: data, mountPath: /data}}
        - {{name: conf, mountPath: /conf}}
        - {{name: media, mountPath: /media}}
        - {{name: db, mountPath: /db}}
      volumes:
      - {{name: data, hostPath: {{path: {root}/var/data, type: Directory}}}}
      - {{name: conf, hostPath: {{path: {root}/app.conf, type: File}}}}
      - {{name: media, hostPath: {{path: {root}/media, type: DirectoryOrCreate}}}}
      - {{name: db, persistentVolumeClaim: {{claimName: db}}}}
      - {{name: paths, persistentVolumeClaim: {{claimName: paths}}}}",
        claim_manifest("db", "local-path")
    )
}

struct Project<'a> {
    cluster: &'a Cluster,
    user: User,
    root: PathBuf,
    app: VolumePod,
}

impl Project<'_> {
    async fn write(&self, note: &str) {
        self.app.shell(self.cluster, &format!("echo {note} | tee /data/note /conf /db/note /media/note")).await;
    }

    /// The notes in the covered directory, the covered file and the ordinary PVC.
    async fn notes(&self) -> String {
        self.app.shell(self.cluster, "echo $(cat /data/note /conf /db/note)").await
    }

    fn read(&self, path: impl AsRef<Path>) -> String {
        fs::read_to_string(self.root.join(path)).expect("a file").trim().to_owned()
    }

    #[track_caller]
    fn says(&self, line: &str) -> String {
        let output = self.user.run(line);
        assert!(output.status.success(), "minictl {line}: {}\n{}", both(&output), self.user.logs());
        both(&output)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn host_paths_are_saved_and_restored_and_their_former_content_is_kept() {
    let mut cluster = two_nodes(&[]).await;
    let user = User::admin(&cluster).in_namespace("shop");
    let destination = Destination::create(&user, "node-b");
    let root = destination.beside("project");
    fs::create_dir_all(root.join("var/data")).expect("made");
    fs::write(root.join("app.conf"), "").expect("written");
    chown(root.join("var"), Some(70), Some(71)).expect("given away");
    assert_eq!(locate(&cluster, &root, 0).await, ["node-a", "node-b"], "the namespace need not exist");
    assert_eq!(locate(&cluster, &root, 1).await, [""; 0]);

    user.ok("create namespace shop");
    user.apply(&format!("{}\n---\n{}", paths_claim(&root, r#""var/data","app.conf","absent""#), app(&root)));
    let app = VolumePod::of(&cluster, &user, "app").await;
    let project = Project { cluster: &cluster, user, root, app };
    project.write("first").await;
    assert_has(&project.says("backup create"), &["complete"]);
    project.user.refused("volume move db --to node-b", "stands for host paths of node node-a");

    project.write("second").await;
    a_test_restore_uses_a_copy(&project).await;
    a_restore_keeps_the_former_content(&project).await;
    one_path_is_restored_alone(&project).await;
    the_permission_is_checked_each_time(&project);
    a_link_costs_only_the_host_paths(&project);
    the_paths_outlive_their_claim_and_come_back_with_it(&project).await;

    let Project { user, root, app, .. } = project;
    cluster.local.power_off("node-a").expect("switched off");
    fs::remove_dir_all(root).expect("lost with the machine");
    user.ok("delete node node-a");
    user.ok("backup restore latest --cluster");
    assert_eq!(app.shell(&cluster, "echo $(cat /data/note /conf /db/note)").await, "second second second");
    cluster.local.stop().expect("taken down");
}

async fn locate(cluster: &Cluster, path: &Path, inode_offset: u64) -> Vec<String> {
    let file = path.metadata().expect("there");
    let request = LocateHostPathRequest {
        namespace: "shop".to_owned(),
        boot_id: fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("read").trim().to_owned(),
        path: path.display().to_string(),
        device: file.dev(),
        inode: file.ino() + inode_offset,
    };

    let location = cluster.client().locate_host_path(request).await.expect("an answer");
    assert!(location.may_mount && location.unchecked_nodes.is_empty(), "{location:?}");
    location.nodes
}

async fn a_test_restore_uses_a_copy(project: &Project<'_>) {
    project.says("backup restore latest --into-namespace trial");

    let copy = VolumePod::of(project.cluster, &project.user.in_namespace("trial"), "app").await;
    let notes = copy.shell(project.cluster, "echo $(cat /data/note /conf); echo trial | tee /data/note >/conf").await;
    assert_eq!(notes, "first first");
    assert_eq!([project.read("var/data/note"), project.read("app.conf")], ["second", "second"]);
    project.says("delete namespace trial");
}

async fn a_restore_keeps_the_former_content(project: &Project<'_>) {
    let said = project.says("backup restore latest --claim paths --overwrite");
    assert_eq!(project.notes().await, "first first first");
    assert_eq!(project.read("media/note"), "first", "the pod's other claims belong to this restore");

    let kept = said.split_whitespace().find(|word| word.contains("/.minipod-restore/")).expect(&said);
    assert_eq!(project.read(Path::new(kept).join("var/data/note")), "second");

    project.says("volume undo paths");
    assert_eq!(project.notes().await, "second second second");
}

/// The backup has the note `first`, and the app has `second`.
async fn one_path_is_restored_alone(project: &Project<'_>) {
    let user = &project.user;
    let data = project.root.join("var/data");
    user.refused("backup restore latest --claim db --path absent --overwrite", "the backup has no absent");
    user.refused("backup restore latest --claim db --path . --overwrite", "for the whole PVC, omit --path");
    user.refused("backup restore latest --claim paths --path media", "want one of these");

    let said = project.says(&format!("backup restore latest --path {}", data.display()));
    let beside = said.split_whitespace().find(|word| word.contains("/var/data.")).expect(&said);
    assert_eq!(project.read(Path::new(beside).join("note")), "first");
    assert_eq!(project.notes().await, "second second second");

    project.app.shell(project.cluster, "mv /db/note /db/other").await;
    project.says("backup restore latest --claim db --path note");
    assert_eq!(
        project.app.shell(project.cluster, "echo $(cat /db/note /db/other; ls -A /db)").await,
        "first second note other"
    );

    project.write("second").await;
    project.says("backup restore latest --claim db --path note --overwrite");
    assert_eq!(
        project.app.shell(project.cluster, "echo $(cat /data/note /db/note /db/other)").await,
        "second first second"
    );

    project.says("volume undo db");
    assert_eq!(project.notes().await, "second second second");
}

fn the_permission_is_checked_each_time(project: &Project<'_>) {
    let user = &project.user;
    let with_secret = format!("apply -f - <<'END'\n{}\nEND", paths_claim(&project.root, r#""var/data","secret""#));
    user.apply(NO_SECRETS);
    user.refused(&with_secret, "that path is off limits");

    user.ok("label namespace shop pod-security.kubernetes.io/enforce=baseline");
    for line in [
        "backup create",
        "backup restore latest --claim paths --overwrite",
        "backup restore latest --claim paths --path app.conf",
        "volume undo paths",
    ] {
        user.refused(line, "forbids hostPath volumes");
    }
    user.ok("label namespace shop pod-security.kubernetes.io/enforce-");
}

fn a_link_costs_only_the_host_paths(project: &Project<'_>) {
    let link = project.root.join("absent");
    symlink(project.root.join("media"), &link).expect("linked");

    let said = both(&project.user.run("backup create"));
    assert_has(&said, &["symbolic link", "It has 2 PVCs, and lacks PVC paths"]);
    fs::remove_file(link).expect("removed");
}

async fn the_paths_outlive_their_claim_and_come_back_with_it(project: &Project<'_>) {
    // Backups leave out what the restore of one path has replaced.
    assert_has(&project.app.shell(project.cluster, "ls -A /db").await, &[".minipod-restore"]);
    project.says("backup create");
    project.says("delete deployment/app pvc/paths pvc/db");
    assert_eq!(project.read("var/data/note"), "second");

    fs::remove_dir_all(&project.root).expect("removed");
    project.says("backup restore latest");
    assert!(!project.app.shell(project.cluster, "ls -A /db").await.contains(".minipod-restore"));
    assert_eq!(project.notes().await, "second second second");

    let parent = project.root.join("var").metadata().expect("restored");
    assert_eq!((parent.uid(), parent.gid()), (70, 71));
    assert!(!project.root.join(".minipod-restore").exists(), "nothing was replaced");
}
