//! A team with a role in one namespace gets nothing through backups that its role does not give.

use std::fs;

use minipod_tests::cluster::Cluster;

use super::claims::{Keeper, options};
use super::repository::Destination;
use super::user::{User, assert_has, both};

/// Objects that the role `edit` may not create. It may read the quota, but not the role.
const GUARDED: &str = "apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: guarded-role}
rules: [{apiGroups: [''], resources: [pods], verbs: [get]}]
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: guarded-quota}
spec: {hard: {pods: '50'}}";

/// A role that may make backups, but may not run programs in pods.
const PLANNER: &str = "apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: planner}
rules:
- {apiGroups: [minipod.dev], resources: [backupplans], verbs: ['*']}
- {apiGroups: [''], resources: [pods, persistentvolumeclaims], verbs: [get, list]}";

const HOOKED: &str = "apiVersion: minipod.dev/v1
kind: BackupPlan
metadata: {name: hooked}
spec:
  destination: default
  hooks: [{selector: {matchLabels: {app: web}}, command: [touch, /data/hooked]}]";

const DENIED: &str = "cannot";

/// Makes an account with a role in the namespace `shop`, as docs/access.md does.
fn member(cluster: &Cluster, destination: &Destination, role: &str) -> User {
    let login = cluster.local.admin_kubeconfig().expect("the cluster is up");
    let admin = User::admin(cluster).in_namespace("shop").with_login(&login);
    admin.ok(&format!("create serviceaccount {role}"));
    admin.ok(&format!("create rolebinding {role} --clusterrole={role} --serviceaccount=shop:{role}"));
    let file = destination.beside(&format!("{role}.conf"));
    fs::write(&file, admin.ok(&format!("create kubeconfig {role}"))).expect("written");
    admin.with_login(&file)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_reaches_only_its_own_backups() {
    let cluster = Cluster::start_with(options(&["node-a"])).await;
    let root = User::admin(&cluster).in_namespace("shop");
    let destination = Destination::create(&root, "node-a");
    root.ok("create namespace shop");
    root.ok("create namespace bank");
    root.apply(&format!("{GUARDED}\n---\n{PLANNER}"));
    let [editor, admin, planner] = ["edit", "admin", "planner"].map(|role| member(&cluster, &destination, role));
    let web = Keeper::deployment(&cluster, &editor, "web").await;
    web.write(&cluster, "first").await;
    editor.ok("create configmap settings --from-literal=color=red");
    let of_bank = root.in_namespace("bank").ok("backup create -o name").trim().to_owned();
    let of_editor = editor.ok("backup create by-editor -o name").trim().to_owned();
    let of_root = root.ok("backup create by-root -o name").trim().to_owned();

    for line in ["list", "create", "password", &format!("restore {of_bank}"), &format!("delete {of_bank}")] {
        admin.in_namespace("bank").refused(&format!("backup {line}"), DENIED);
    }
    for line in ["list", "create", "password", "restore latest"] {
        admin.refused(&format!("backup {line} --cluster"), DENIED);
    }
    admin.refused(&format!("backup destination own --directory node-a:{}", destination.path().display()), DENIED);
    admin.in_namespace("kube-system").refused("get secret backup-password-default", DENIED);
    editor.refused("backup password", DENIED);

    let password = admin.ok("backup password");
    assert_ne!(password, root.ok("backup password --cluster"));
    let foreign = destination.repository("namespaces/bank", &password).restic(&["snapshots"]);
    assert_has(&both(&foreign), &["wrong password"]);
    let own = destination.repository("namespaces/shop", &password);
    assert_has(&own.objects(&of_root), &["guarded-role"]);
    let objects = own.objects(&of_editor);
    assert!(objects.contains("guarded-quota") && !objects.contains("guarded-role"), "{objects}");

    planner.apply(HOOKED);
    planner.until_says("get backupplan hooked -o yaml", &["Failed", "pods/exec"]).await;
    assert_eq!(web.shell(&cluster, "ls /data").await, "note");

    web.write(&cluster, "second").await;
    root.ok("delete role/guarded-role resourcequota/guarded-quota configmap/settings");
    let said = both(&editor.run(&format!("backup restore {of_root} --overwrite")));
    assert_eq!(web.read(&cluster).await, "first", "{said}");
    root.ok("get configmap settings");
    root.refused("get role guarded-role", "does not exist");
    root.refused("get resourcequota guarded-quota", "does not exist");
    assert_has(&said, &["cannot create resourcequotas", "may not list them: rolebindings, roles"]);
    cluster.local.stop().expect("taken down");
}
