//! Tests that backups do not let a tenant with a role in one namespace exceed that role's permissions.

use std::fs;

use minipod_proto::v1::PersistentVolumeClaim;
use minipod_tests::cluster::Cluster;
use minipod_tests::wait;

use super::claims::{VolumePod, claim_manifest, options};
use super::moves::requests;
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

/// A role that may create backups but not exec into pods.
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

/// Creates an account with a role in the namespace `shop`, as docs/guides/access.md does.
fn member(cluster: &Cluster, destination: &Destination, role: &str) -> User {
    let kubeconfig = cluster.local.admin_kubeconfig();
    let admin = User::admin(cluster).in_namespace("shop").with_kubeconfig(&kubeconfig);
    admin.ok(&format!("create serviceaccount {role}"));
    admin.ok(&format!("create rolebinding {role} --clusterrole={role} --serviceaccount=shop:{role}"));
    let file = destination.beside(&format!("{role}.conf"));
    fs::write(&file, admin.ok(&format!("create kubeconfig {role}"))).expect("written");
    admin.with_kubeconfig(&file)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_can_access_only_its_own_backups() {
    let cluster = Cluster::start_with(options(&["node-a"])).await;
    let root = User::admin(&cluster).in_namespace("shop");
    let destination = Destination::create(&root, "node-a");
    root.ok("create namespace shop");
    root.ok("create namespace bank");
    root.apply(&format!("{GUARDED}\n---\n{PLANNER}"));
    let [editor, admin, planner] = ["edit", "admin", "planner"].map(|role| member(&cluster, &destination, role));
    let web = VolumePod::deployment(&cluster, &editor, "web").await;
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
    admin.in_namespace("bank").refused("backup status", DENIED);
    let status = both(&editor.run("backup status -A"));
    assert_has(&status, &["deployment/web", "you may not see the apps of some namespaces"]);
    assert!(!status.contains("bank") && !status.contains(password.trim()), "{status}");
    let foreign = destination.repository("namespaces/bank", &password).restic(&["snapshots"]);
    assert_has(&both(&foreign), &["wrong password"]);
    let own = destination.repository("namespaces/shop", &password);
    assert_has(&own.objects(&of_root), &["guarded-role"]);
    let objects = own.objects(&of_editor);
    assert!(objects.contains("guarded-quota") && !objects.contains("guarded-role"), "{objects}");

    planner.apply(HOOKED);
    planner.until_says("get backupplan hooked -o yaml", &["Failed", "pods/exec"]).await;
    assert_eq!(web.shell(&cluster, "ls /data").await, "note");
    a_test_restore_omits_the_quota(&root, &editor, &of_editor, &of_root);

    editor.refused("volume undo web", "nothing to undo");
    web.write(&cluster, "second").await;
    root.ok("delete role/guarded-role resourcequota/guarded-quota configmap/settings");
    let output = both(&editor.run(&format!("backup restore {of_root} --overwrite")));
    assert_eq!(web.read(&cluster).await, "first", "{output}");
    root.ok("get configmap settings");
    root.refused("get role guarded-role", "does not exist");
    root.refused("get resourcequota guarded-quota", "does not exist");
    assert_has(&output, &["cannot create resourcequotas", "may not list them: rolebindings, roles"]);

    for note in ["second", "first"] {
        editor.ok("volume undo web");
        assert_eq!(web.read(&cluster).await, note);
    }
    a_restore_needs_rights_in_the_namespace_of_its_backup(&editor, &of_bank).await;
    restores_leave_two_copies_and_name_a_missing_image(&cluster, &root, &of_root).await;
    a_pod_that_does_not_end_stops_no_backup(&cluster, &editor, &of_root).await;
    cluster.local.stop().expect("taken down");
}

fn a_test_restore_omits_the_quota(root: &User, editor: &User, backup: &str, fuller: &str) {
    root.ok("create namespace trial");
    root.in_namespace("trial").ok("create rolebinding edit --clusterrole=edit --serviceaccount=shop:edit");
    let output = editor.run(&format!("backup restore {backup} --into-namespace trial"));
    let said = both(&output);
    assert!(output.status.success(), "{said}");
    assert_has(&said, &["guarded-quota is left out", &format!("backup {fuller} has these kinds")]);
}

async fn a_restore_needs_rights_in_the_namespace_of_its_backup(editor: &User, of_bank: &str) {
    editor.apply(&restores(1, of_bank, "fromNamespace: bank, claims: [{name: web}]"));
    editor.until_says("get volumerestore r0 -o jsonpath={.status}", &["Failed", "cannot get backups"]).await;
    editor.ok("delete volumerestore r0");
}

async fn restores_leave_two_copies_and_name_a_missing_image(cluster: &Cluster, root: &User, of_shop: &str) {
    let bank = root.in_namespace("bank");
    bank.apply(&format!("{}\n---\n{}", claim_manifest("copy", "local-path"), slow_pod("copy", "absent")));
    wait::until("the claim's node", || async {
        let claim: PersistentVolumeClaim = cluster.client().get("bank", "copy").await.expect("the claim");
        claim.node().map(drop).ok_or_else(|| format!("{claim:?}"))
    })
    .await;
    bank.apply(&restores(4, of_shop, "fromNamespace: shop, claims: [{name: copy, from: web}]"));

    let all_done = ["Succeeded"; 4].join(" ");
    bank.until_says("get volumerestores -o 'jsonpath={.items[*].status.phase}'", &[&all_done]).await;
    assert_has(&bank.ok("get volumerestores -o jsonpath={.items}"), &["lacks image minipod.local/absent"]);

    let claims = cluster.local.names().node_data_dir(0).join("claims");
    let names = fs::read_dir(claims).expect("listed").flatten().map(|entry| entry.file_name());
    let copies = names.map(|name| name.to_string_lossy().into_owned()).filter(|name| name.contains("bank_copy_"));
    assert_eq!(copies.filter(|name| !name.starts_with(".deleted-")).count(), 3);
    assert_has(&bank.ok("volume orphans"), &["overwritten, "]);
}

async fn a_pod_that_does_not_end_stops_no_backup(cluster: &Cluster, editor: &User, backup: &str) {
    editor.apply(&slow_pod("web", "busybox"));
    VolumePod::of(cluster, editor, "slow").await;
    editor.apply(&restores(1, backup, "claims: [{name: web}]"));
    editor.until_says("why pvc/web", &["volumerestore/r0: Switching: it waits for the end of pod slow"]).await;
    editor.ok("backup create");
    editor.ok("delete pod slow --grace-period 1");
}

fn restores(count: usize, backup: &str, fields: &str) -> String {
    requests("VolumeRestore", count, &format!("destination: default, backup: {backup}, overwrite: true, {fields}"))
}

/// A pod that ignores SIGTERM for a day.
fn slow_pod(claim: &str, image: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: slow, labels: {{app: slow}}}}, \
         spec: {{terminationGracePeriodSeconds: 86400, \
         containers: [{{name: app, image: minipod.local/{image}, imagePullPolicy: Never, \
         command: [sh, -c, 'trap : TERM; while :; do sleep 99; done'], volumeMounts: [{{name: d, mountPath: /d}}]}}], \
         volumes: [{{name: d, persistentVolumeClaim: {{claimName: {claim}}}}}]}}}}"
    )
}
