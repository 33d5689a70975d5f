//! Tests that the editors of a namespace and pods beyond `baseline` do not meet until an administrator labels it.
//! `tests/tests/closed/editors.rs` has the ways that need a node: Compose files, backups, their hooks and restores.

use minipod_apiserver_storage::level::Levels;
use minipod_client::{Client, ClientError, DeleteOptions, Query};
use minipod_identity::user::MASTERS;
use minipod_proto::{
    Kind,
    v1::{
        AttachStart, CopyStart, ExecStart, Object, RaiseClusterLevelRequest, VolumeTransferStart,
        cluster_levels_client::ClusterLevelsClient,
    },
};

use super::{binding, kubernetes::User, object, refused};
use crate::{
    identity::SecureCluster,
    support::{eventually, node, register},
};

const LABEL: &str = "pod-security.kubernetes.io/enforce";
const PLAIN: &str = "{containers: [{name: c, image: i}]}";
const ROOT: &str = "{containers: [{name: c, image: i}], volumes: [{name: v, hostPath: {path: /}}]}";
const ANN: &str = "{kind: User, name: ann}";
const ROBOT: &str = "{kind: ServiceAccount, name: robot, namespace: default}";
const CREATE_PODS: &str = "{apiGroups: [''], resources: [pods], verbs: [create]}";
const READ_ALL: &str = "{apiGroups: ['*'], resources: ['*'], verbs: [get, list, watch]}";
const EVERYTHING: &str = "{apiGroups: ['*'], resources: ['*'], verbs: ['*']}";

fn pod(namespace: &str, name: &str, spec: &str) -> Object {
    object("Pod", &format!("name: {name}, namespace: {namespace}"), &format!("spec: {spec}"))
}

fn with_field(pod: &str, field: &str) -> String {
    pod.replacen('{', &format!("{{{field}, "), 1)
}

fn deployment_spec(pod: &str) -> String {
    format!("spec: {{selector: {{matchLabels: {{a: b}}}}, template: {{metadata: {{labels: {{a: b}}}}, spec: {pod}}}}}")
}

fn job_spec(pod: &str) -> String {
    format!("spec: {{template: {{spec: {}}}}}", with_field(pod, "restartPolicy: Never"))
}

/// A CronJob that hardly ever runs.
fn cron_spec(pod: &str) -> String {
    format!("spec: {{schedule: '0 0 29 2 *', jobTemplate: {{{}}}}}", job_spec(pod))
}

fn role(namespace: &str, rule: &str) -> Object {
    object("Role", &format!("name: own, namespace: {namespace}"), &format!("rules: [{rule}]"))
}

/// A binding with the name of its role, for all namespaces if `namespace` is empty. Only `own` and `new` are Roles.
fn bind(namespace: &str, role: &str, subject: &str) -> Object {
    let role_kind = if matches!(role, "own" | "new") { "Role" } else { "ClusterRole" };
    let fields = format!("roleRef: {{kind: {role_kind}, name: {role}}}, subjects: [{subject}]");
    match namespace {
        "" => object("ClusterRoleBinding", "name: team", &fields),
        _ => object("RoleBinding", &format!("name: {role}, namespace: {namespace}"), &fields),
    }
}

async fn add_namespace(secure: &SecureCluster, name: &str) {
    secure.add(object("Namespace", &format!("name: {name}"), "")).await;
}

/// Sets or removes a namespace's standard, and waits until the server's cache has the change.
async fn label(client: &Client, namespace: &str, level: Option<&str>) -> Result<(), ClientError> {
    let patch = serde_json::json!({"metadata": {"labels": {LABEL: level}}});
    client.patch_object(Kind::Namespace, "", namespace, &patch.to_string()).await?;
    client.list_objects(Kind::Namespace, &Query::all()).await.map(drop)
}

async fn until_labelled(secure: &SecureCluster, name: &str) {
    eventually("the label baseline", || async {
        let namespace = secure.admin().get_object(Kind::Namespace, "", name).await.expect("the namespace");
        let labels = &namespace.meta().labels;
        if labels.get(LABEL).is_some_and(|level| level == "baseline") { Ok(()) } else { Err(format!("{labels:?}")) }
    })
    .await;
}

#[tokio::test]
async fn editors_are_people_who_may_run_code_in_pods() {
    let secure = SecureCluster::start().await;
    let admin = secure.admin();
    secure.add(object("ServiceAccount", "name: robot", "")).await;
    secure.add(object("ServiceAccount", "name: anna, labels: {minipod.dev/user: 'true'}", "")).await;
    secure.add(binding("", "boss", "cluster-admin")).await;
    let anna = "{kind: ServiceAccount, name: anna, namespace: default}";

    // The role, or the rule of a Role; its subject; whether it is bound in all namespaces; whether that is an editor.
    let cases = [
        ("edit", ANN, false, true),
        ("admin", "{kind: Group, name: team}", false, true),
        ("cluster-admin", ANN, false, true),
        ("edit", ANN, true, true),
        (CREATE_PODS, ANN, false, true),
        (CREATE_PODS, "{kind: Group, name: 'system:authenticated'}", false, true),
        ("{apiGroups: [apps], resources: [deployments], resourceNames: [a], verbs: [patch]}", ANN, false, true),
        ("{apiGroups: [''], resources: ['*/exec'], verbs: [create]}", ANN, false, true),
        ("{apiGroups: [''], resources: [pods/ephemeralcontainers], verbs: [patch]}", ANN, false, true),
        ("{apiGroups: [minipod.dev], resources: [sidecars], verbs: ['*']}", ANN, false, true),
        ("view", ANN, false, false),
        (READ_ALL, ANN, false, false),
        ("{apiGroups: [apps], resources: [deployments/scale], verbs: [patch]}", ANN, false, false),
        // Administrators.
        ("cluster-admin", ANN, true, false),
        ("edit", "{kind: User, name: boss}", false, false),
        // The accounts of people.
        ("edit", ROBOT, false, true),
        (CREATE_PODS, anna, false, true),
        ("edit", anna, true, true),
        (CREATE_PODS, "{kind: Group, name: 'system:serviceaccounts:default'}", false, true),
        (CREATE_PODS, "{kind: Group, name: 'system:serviceaccounts'}", false, true),
        // The accounts of operators.
        (EVERYTHING, ROBOT, false, false),
        (EVERYTHING, "{kind: User, name: 'system:serviceaccount:default:robot'}", false, false),
        (EVERYTHING, "{kind: Group, name: 'system:serviceaccounts:kube-system'}", false, false),
        ("cluster-admin", ROBOT, false, false),
        ("edit", ROBOT, true, false),
        ("admin", ROBOT, true, false),
    ];
    for (index, case) in cases.into_iter().enumerate() {
        let (granted, subject, is_everywhere, is_editor) = case;
        let namespace = format!("n{index}");
        add_namespace(&secure, &namespace).await;
        let is_rule = granted.starts_with('{');
        if is_rule {
            secure.add(role(&namespace, granted)).await;
        }
        let scope = if is_everywhere { "" } else { namespace.as_str() };
        let team = bind(scope, if is_rule { "own" } else { granted }, subject);

        // The workload comes first.
        secure.add(object("CronJob", &format!("name: root, namespace: {namespace}"), &cron_spec(ROOT))).await;
        let outcome = admin.create_object(team.clone(), true).await;
        assert_eq!(outcome.is_err(), is_editor, "{case:?}: {outcome:?}");
        if is_editor {
            refused(outcome, &format!("root on a node, through the CronJob {namespace}/root"));
        }
        admin.delete_object(Kind::CronJob, &namespace, "root", &DeleteOptions::default()).await.expect("deleted");

        // The binding comes first.
        secure.add(team).await;
        let outcome = admin.create_object(pod(&namespace, "root", ROOT), true).await;
        assert_eq!(outcome.is_err(), is_editor, "{case:?}: {outcome:?}");
        if is_everywhere {
            admin
                .delete_object(Kind::ClusterRoleBinding, "", "team", &DeleteOptions::default())
                .await
                .expect("deleted");
        } else if is_editor {
            until_labelled(&secure, &namespace).await;
        }
    }
}

#[tokio::test]
async fn no_change_of_a_role_or_binding_adds_an_editor_beside_a_privileged_pod() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    add_namespace(&secure, "tools").await;
    for stored in [
        pod("tools", "root", ROOT),
        bind("tools", "edit", ""),
        bind("tools", "view", ANN),
        bind("tools", "new", ANN),
        bind("tools", "own", ANN),
        role("tools", READ_ALL),
        bind("tools", "shared", ANN),
        object("ClusterRole", "name: shared", &format!("rules: [{READ_ALL}]")),
        object("ClusterRole", "name: more", &format!("rules: [{CREATE_PODS}]")),
        bind("tools", "more", ROBOT),
        object("ServiceAccount", "name: robot", ""),
    ] {
        secure.add(stored).await;
    }

    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let rules = format!("rules: [{CREATE_PODS}]");
    let labels = |label: &str| format!("{{metadata: {{labels: {{{label}: 'true'}}}}}}");
    let changes = [
        (format!("PATCH {rbac}/namespaces/tools/rolebindings/edit"), format!("{{subjects: [{ANN}]}}"), 200),
        (format!("PATCH {rbac}/namespaces/tools/roles/own"), format!("{{{rules}}}"), 200),
        (format!("POST {rbac}/namespaces/tools/roles"), format!("{{metadata: {{name: new}}, {rules}}}"), 201),
        (format!("PATCH {rbac}/clusterroles/shared"), format!("{{{rules}}}"), 200),
        (format!("PATCH {rbac}/clusterroles/more"), labels("rbac.authorization.k8s.io/aggregate-to-view"), 200),
        ("PATCH /api/v1/namespaces/default/serviceaccounts/robot".to_owned(), labels("minipod.dev/user"), 200),
    ];

    // A stricter label does not stop the pod.
    for level in [None, Some("baseline")] {
        label(&secure.admin(), "tools", level).await.expect("labelled");
        for (request, body, _) in &changes {
            let refusal = admin.expect(request, body, 403).await.to_string();
            assert!(refusal.contains("root on a node, through the Pod tools/root"), "{request}: {refusal}");
        }
    }

    label(&secure.admin(), "tools", Some("privileged")).await.expect("labelled");
    for (request, body, code) in &changes {
        admin.expect(request, body, *code).await;
    }
}

#[tokio::test]
async fn no_editor_joins_an_operator_with_permissions_elsewhere() {
    let secure = SecureCluster::start().await;
    let read_secrets = "{apiGroups: [''], resources: [secrets], verbs: [list]}";
    let leases = "{apiGroups: [coordination.k8s.io], resources: [leases], verbs: ['*']}";

    // The operator's namespace, its rule, where it has that rule, and whether an editor is refused.
    for (namespace, rule, scope, is_refused) in [
        ("everywhere", EVERYTHING, "", true),
        ("secrets", read_secrets, "default", true),
        ("leases", leases, "default", false),
        ("home", EVERYTHING, "home", false),
    ] {
        add_namespace(&secure, namespace).await;
        secure.add(object("ClusterRole", &format!("name: {namespace}"), &format!("rules: [{rule}]"))).await;
        secure
            .add(bind(scope, namespace, &format!("{{kind: ServiceAccount, name: robot, namespace: {namespace}}}")))
            .await;
        let spec = cron_spec(&with_field(PLAIN, "serviceAccountName: robot"));
        secure.add(object("CronJob", &format!("name: operator, namespace: {namespace}"), &spec)).await;

        let outcome = secure.admin().create_object(bind(namespace, "edit", ANN), false).await;
        assert_eq!(outcome.is_err(), is_refused, "{namespace}: {outcome:?}");
        if is_refused {
            refused(outcome, &format!("other namespaces, through the CronJob {namespace}/operator"));
        }
    }
}

#[tokio::test]
async fn an_editor_gets_no_path_of_a_node() {
    let secure = SecureCluster::start().await;
    register(&secure.cluster.server, node("a", "4", "8Gi", "10")).await;
    secure.add(pod("default", "plain", PLAIN)).await;
    secure.add(object("Deployment", "name: plain", &deployment_spec(PLAIN))).await;

    // In a RoleBinding, even this role ends at the namespace.
    secure.add(binding("default", "ann", "cluster-admin")).await;
    let ann = secure.client("ann", "");
    let advice = format!("minictl label namespace default --overwrite {LABEL}=privileged");
    let privileged = "{name: x, image: i, securityContext: {privileged: true}}";
    let paths = r#"minipod.dev/initial-node: a, minipod.dev/host-paths: '{"root":"/srv","entries":["bank"]}'"#;
    let claim = "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";
    let volume = "spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /srv}}";

    let template = deployment_spec(ROOT);
    for (kind, metadata, fields, why) in [
        ("Pod", "", format!("spec: {ROOT}"), advice.as_str()),
        ("Pod", "", format!("spec: {{containers: [{privileged}]}}"), &advice),
        ("Pod", "", format!("spec: {}", with_field(PLAIN, "hostPID: true")), &advice),
        ("Deployment", "", template.clone(), &advice),
        ("ReplicaSet", "", template.clone(), &advice),
        ("DaemonSet", "", template.clone(), &advice),
        ("StatefulSet", "", template.clone(), &advice),
        ("ReplicationController", "", template.replace("{matchLabels: {a: b}}", "{a: b}"), &advice),
        ("CronJob", "", cron_spec(ROOT), &advice),
        ("Job", "", job_spec(ROOT), &advice),
        ("Sidecar", "", format!("spec: {{selector: {{}}, container: {privileged}}}"), &advice),
        ("PersistentVolumeClaim", &format!("annotations: {{{paths}}}"), claim.to_owned(), "may not mount /srv/bank"),
        ("PersistentVolume", "", volume.to_owned(), "cannot create persistentvolumes"),
    ] {
        refused(ann.create_object(object(kind, &format!("name: root, {metadata}"), &fields), false).await, why);
    }

    let host_pid = r#"{"spec": {"template": {"spec": {"hostPID": true}}}}"#;
    refused(ann.patch_object(Kind::Deployment, "default", "plain", host_pid).await, &advice);
    for level in [None, Some("privileged")] {
        refused(label(&ann, "default", level).await, "cannot patch namespaces");
    }

    for is_export in [false, true] {
        let start = VolumeTransferStart {
            namespace: "default".into(),
            claim: "data".into(),
            host_node: "a".into(),
            host_path: "/srv/bank".into(),
            is_export,
            ..VolumeTransferStart::default()
        };
        let first_frame = async { ann.transfer_volume(start).await?.next().await };
        refused(first_frame.await, "ann may not mount /srv/bank");
    }

    let debugger = User::with_role(&secure, "cluster-admin", "default").await;
    let request = "PATCH /api/v1/namespaces/default/pods/plain/ephemeralcontainers";
    let refusal = debugger.expect(request, &format!("{{spec: {{ephemeralContainers: [{privileged}]}}}}"), 403).await;
    assert!(refusal.to_string().contains(&advice), "{refusal}");

    // The label is restored, so that it outlasts the binding.
    until_labelled(&secure, "default").await;
    label(&secure.admin(), "default", None).await.expect("removed");
    until_labelled(&secure, "default").await;
}

/// The errors of `exec`, `attach` and `cp` for the pod `default/root`. Its node has no agent, so each fails.
async fn enter(client: &Client) -> [String; 3] {
    let namespace = || "default".to_owned();
    let pod = || "root".to_owned();
    let exec = ExecStart { namespace: namespace(), pod: pod(), command: vec!["id".into()], ..Default::default() };
    let attach = AttachStart { namespace: namespace(), pod: pod(), ..Default::default() };
    let copy = CopyStart { namespace: namespace(), pod: pod(), path: "/v".into(), ..Default::default() };

    let (exec, attach, copy) = tokio::join!(
        async { client.exec(exec).await?.next().await.map(drop) },
        async { client.attach(attach, false).await?.next().await.map(drop) },
        async { client.copy(copy).await?.next().await.map(drop) },
    );
    [exec, attach, copy].map(|outcome| outcome.expect_err("no agent").to_string())
}

#[tokio::test]
async fn only_an_administrator_enters_a_privileged_pod_beside_editors() {
    let secure = SecureCluster::start().await;
    let admin = secure.admin();
    let ann = secure.client("ann", "");
    register(&secure.cluster.server, node("a", "4", "8Gi", "10")).await;
    secure.add(pod("default", "root", &with_field(ROOT, "nodeName: a"))).await;
    secure.add(object("Deployment", "name: root", &deployment_spec(ROOT))).await;
    label(&admin, "default", Some("privileged")).await.expect("labelled");
    secure.add(binding("default", "ann", "edit")).await;

    for (level, client, is_refused) in
        [("privileged", &ann, false), ("baseline", &ann, true), ("baseline", &admin, false)]
    {
        label(&admin, "default", Some(level)).await.expect("labelled");
        for error in enter(client).await {
            assert_eq!(error.contains("only an administrator may enter pod default/root"), is_refused, "{error}");
        }
    }

    let mut changed = admin.get_object(Kind::Pod, "default", "root").await.expect("the pod").to_json();
    changed["spec"]["containers"][0]["image"] = "other".into();
    let patch = serde_json::json!({"spec": changed["spec"]}).to_string();
    refused(ann.patch_object(Kind::Pod, "default", "root", &patch).await, "violates PodSecurity");

    let stop = r#"{"spec": {"replicas": 0}}"#;
    ann.patch_object(Kind::Deployment, "default", "root", stop).await.expect("the template is unchanged");
}

#[tokio::test]
async fn an_upgrade_lists_the_namespaces_that_editors_will_restrict() {
    let secure = SecureCluster::with_config(|config| config.levels = Levels { lowest: 1, highest: 1 }).await;

    // The namespace, its subject and label, whether it has a privileged pod, and its entry in the list.
    let cases = [
        ("open", ANN, None, true, Some("will refuse new pods")),
        ("late", ANN, Some("baseline"), true, Some("will let only administrators")),
        ("strict", ANN, Some("baseline"), false, None),
        ("trusted", ANN, Some("privileged"), true, None),
        ("operator", ROBOT, None, true, None),
    ];
    for (namespace, subject, level, has_pod, _) in cases {
        add_namespace(&secure, namespace).await;
        secure.add(role(namespace, CREATE_PODS)).await;
        secure.add(bind(namespace, "own", subject)).await;
        if has_pod {
            secure.add(pod(namespace, "root", ROOT)).await;
        }
        label(&secure.admin(), namespace, level).await.expect("labelled");
    }

    let request = RaiseClusterLevelRequest { level: 2, ..RaiseClusterLevelRequest::default() };
    let refusal = ClusterLevelsClient::new(secure.user("admin", MASTERS)).raise(request).await.expect_err("a list");
    for (namespace, .., entry) in cases {
        let text = format!("namespace {namespace} {}", entry.unwrap_or_default());
        assert_eq!(refusal.message().contains(&text), entry.is_some(), "{text}: {refusal}");
    }
}

#[tokio::test]
async fn an_editor_and_an_operator_without_pods_meet_in_neither_order() {
    let secure = SecureCluster::start().await;
    let admin = secure.admin();

    for (namespace, subject, name) in [
        ("one", "{kind: ServiceAccount, name: flux, namespace: one}", "system:serviceaccount:one:flux"),
        ("all", "{kind: Group, name: 'system:serviceaccounts:all'}", "system:serviceaccounts:all"),
    ] {
        let operator = || bind("", "cluster-admin", subject);
        let editor = || bind(namespace, "edit", ANN);
        add_namespace(&secure, namespace).await;

        secure.add(editor()).await;
        refused(admin.create_object(operator(), false).await, &format!("may act as {name}"));
        admin.delete_object(Kind::RoleBinding, namespace, "edit", &DeleteOptions::default()).await.expect("deleted");

        secure.add(operator()).await;
        refused(admin.create_object(editor(), false).await, &format!("through {name}"));

        label(&admin, namespace, Some("privileged")).await.expect("labelled");
        secure.add(editor()).await;
        admin.delete_object(Kind::ClusterRoleBinding, "", "team", &DeleteOptions::default()).await.expect("deleted");
    }
}
