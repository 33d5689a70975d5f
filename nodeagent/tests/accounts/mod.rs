//! Tests service accounts with a real API server: pods get tokens and call the API with them, but get no access at the
//! server's plaintext port.

mod cluster;

use crate::support;
use crate::support::{on_a_node, scripts};
use cluster::{Cluster, PLAINTEXT_URL, Process, identities, manifest, until};
use minipod_proto::Resource as _;
use minipod_proto::accounts::TOKEN_PATH;
use minipod_proto::v1::{CreateTokenRequest, PodTokenRequest, ReviewTokenRequest};
use nix::sys::signal::Signal;
use tonic::Code;

/// A volume with a token for another service.
const VAULT_VOLUME: &str = "volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: token, audience: vault, \
     expirationSeconds: 600}}, {configMap: {name: kube-root-ca.crt}}]}}]";
const VAULT_MOUNT: &str = "volumeMounts: [{name: v, mountPath: /vault}]";

/// Has the API server validate a token. Returns the token's user, or why it is invalid.
async fn review(cluster: &Cluster, token: &str, audiences: &[&str]) -> String {
    let audiences = audiences.iter().map(ToString::to_string).collect();
    let request = ReviewTokenRequest { token: token.to_owned(), audiences };
    let response = identities(&cluster.admin()).review_token(request).await.expect("a review").into_inner();
    if response.authenticated { response.user } else { response.error }
}

fn create_account(cluster: &Cluster, name: &str, fields: &str) {
    let account = format!("{{apiVersion: v1, kind: ServiceAccount, metadata: {{name: {name}}}, {fields}}}");
    cluster.ok(&format!("echo '{account}' | minictl apply -f -"));
}

#[test]
fn a_pod_calls_the_api_with_exactly_the_permissions_of_its_role() {
    on_a_node(|| async {
        let mut cluster = Cluster::new(&["--advertise=192.168.77.2:6443"]).await;
        let _scheduler = Process::start("minipod-scheduler", &["--server", PLAINTEXT_URL]);
        cluster.leave_server();
        cluster.join();
        let commands = include_str!("../../../docs/guides/service-accounts.md").split("```").nth(1).expect("commands");
        assert!(cluster.ok(&commands.replace("/usr/share/minipod", "deploy")).contains("Running"));

        cluster.run_client("on-host", "hostNetwork: true");
        for pod in ["reader", "on-host"] {
            assert_eq!(
                cluster.ok(&format!("minictl exec {pod} -- sh -c 'echo $KUBERNETES_PORT'")),
                "tcp://10.43.0.1:443"
            );
            cluster.ok(&format!("minictl exec {pod} -- minictl get pod reader"));
            for command in ["get secrets", "get pods -n other", "delete pod reader", "exec reader -- true"] {
                let denial = "service account \"default/reader\" cannot";
                cluster.refused(&format!("minictl exec {pod} -- minictl {command}"), denial);
            }
        }

        cluster.ok("minictl delete serviceaccount reader");
        cluster.until("minictl exec reader -- minictl get pods 2>&1 | grep 'ServiceAccount reader was deleted'");
    });
}

#[test]
fn a_token_is_for_one_audience_one_pod_and_one_node() {
    on_a_node(|| async {
        let mut cluster = Cluster::new(&[]).await;
        cluster.join();
        let pod = cluster.run("p", VAULT_VOLUME, VAULT_MOUNT);
        let token = cluster.ok("minictl exec p -- cat /vault/token");
        cluster.ok(&format!("minictl exec p -- cmp /vault/ca.crt {TOKEN_PATH}/ca.crt"));
        assert_eq!(review(&cluster, &token, &["vault"]).await, "system:serviceaccount:default:default");
        assert_eq!(review(&cluster, &token, &[]).await, "the token is for vault, not for this service");

        let other = "{apiVersion: v1, kind: Node, metadata: {name: node-b}, status: {allocatable: {pods: 9}}}";
        let far = manifest("far", "", "").replace("node-a", "node-b");
        cluster.ok(&format!("echo '{other}\n---\n{far}' | minictl create -f -"));
        let far = cluster.pod("far");
        let mut as_node = identities(&cluster.node.data_dir().join("node.conf"));
        for (node, pod, audience, code) in [
            ("node-a", &pod, "", Code::Ok),
            ("node-a", &pod, "bank", Code::InvalidArgument),
            ("node-a", &far, "", Code::NotFound),
            ("node-b", &far, "", Code::PermissionDenied),
        ] {
            let [node, namespace, pod, uid, audience] =
                [node, "default", pod.name(), pod.uid(), audience].map(String::from);
            let request = PodTokenRequest { node, namespace, pod, uid, audience, expiration_seconds: 0 };
            let response = as_node.pod_token(request.clone()).await;
            assert_eq!(response.map_or_else(|status| status.code(), |_| Code::Ok), code, "{request:?}");
        }
        let unbound = CreateTokenRequest { namespace: "default".into(), name: "default".into(), ..Default::default() };
        assert_eq!(as_node.create_token(unbound.clone()).await.expect_err("a node").code(), Code::PermissionDenied);
        let unbound = identities(&cluster.admin()).create_token(unbound).await.expect("a token").into_inner().token;

        cluster.ok("minictl delete pod p");
        cluster.run("p", "", "");
        assert_eq!(review(&cluster, &token, &["vault"]).await, "the token has ended, because its Pod p was deleted");
        assert_eq!(review(&cluster, &unbound, &[]).await, "system:serviceaccount:default:default");
    });
}

#[test]
fn tokens_are_renewed_in_memory_and_stay_without_the_api_server() {
    on_a_node(|| async {
        let mut cluster = Cluster::new(&[]).await;
        cluster.node.run = cluster.dir.path().join("run");
        cluster.node.flags.push("--max-token-age-ms=200".to_owned());
        cluster.join();
        let pod = cluster.run(
            "p",
            &format!("hostUsers: false, securityContext: {{runAsUser: 7}}, {VAULT_VOLUME}"),
            VAULT_MOUNT,
        );
        let is_renewed = |cluster: &Cluster| {
            for dir in [TOKEN_PATH, "/vault"] {
                let old = cluster.until(&format!("minictl exec p -- cat {dir}/token"));
                cluster.until(&format!("minictl exec p -- grep -vF {old} {dir}/token"));
                assert_eq!(cluster.ok(&format!("minictl exec p -- stat -f -c %T {dir}/token")), "tmpfs");
            }
        };
        is_renewed(&cluster);

        cluster.server = None;
        cluster.node.end(Signal::SIGKILL);
        let read = |pid: u32| {
            format!("cd /proc/{pid}/root; cat .{TOKEN_PATH}/token vault/token; grep -z ^KUB /proc/{pid}/environ")
        };
        let first = cluster.node.pid(pod.uid(), "app");
        let before = cluster.ok(&read(first));
        cluster.node.start(&[]);
        cluster.ok(&format!("kill -9 {first}"));
        let second = until("the container's restart", || {
            let mut pids = cluster.node.processes(pod.uid()).into_iter().map(|(_, pid, _)| pid);
            pids.find(|pid| *pid != first).ok_or_else(String::new)
        });
        assert_eq!(cluster.until(&read(second)), before);

        cluster.start_server(&[]);
        is_renewed(&cluster);
        let newest = cluster.ok(&format!("minictl exec p -- cat {TOKEN_PATH}/token"));
        assert_eq!(review(&cluster, &newest, &[]).await, "system:serviceaccount:default:default");
    });
}

#[test]
fn the_account_and_the_mounts_decide_whether_a_container_gets_a_token() {
    on_a_node(|| async {
        let mut cluster = Cluster::new(&[]).await;
        cluster.join();
        create_account(&cluster, "quiet", "automountServiceAccountToken: false, imagePullSecrets: [{name: key}]");
        let volume = "volumes: [{name: v, emptyDir: {}}]";
        let on = |path: &str| format!("volumeMounts: [{{name: v, mountPath: {path}}}]");
        let confined = "securityContext: {runAsUser: 7, readOnlyRootFilesystem: true}";

        for (name, spec, container, has_token) in [
            ("off", "automountServiceAccountToken: false", "", false),
            ("quiet", "serviceAccount: quiet", "", false),
            ("loud", "serviceAccountName: quiet, automountServiceAccountToken: true", "", true),
            ("confined", "hostUsers: false", confined, true),
            ("run", volume, &on("/run"), true),
            ("above", volume, &on("/var/run/secrets"), true),
            ("closed", volume, &on("/var/run/secrets, readOnly: true"), false),
            ("file", VAULT_VOLUME, &on("/run/secrets, subPath: ca.crt"), false),
            ("instead", volume, &on(TOKEN_PATH), false),
            ("own", VAULT_VOLUME, &on(TOKEN_PATH), true),
        ] {
            let name = &format!("pod-{name}");
            let created = cluster.run(name, spec, container);
            let look = format!("grep -qs . {TOKEN_PATH}/token && stat -f -c %T {TOKEN_PATH}/token || echo none");
            let found = cluster.ok(&format!("minictl exec {name} -- sh -c '{look}'"));
            assert_eq!(found, if has_token { "tmpfs" } else { "none" }, "{name}");
            assert_eq!(created.spec().image_pull_secrets.len(), usize::from(spec.contains("quiet")), "{name}");

            let original = format!("echo '{}'", manifest(name, spec, container));
            cluster.ok(&format!("{original} | minictl apply -f -; {original} | minictl replace -f -"));
            cluster.until(&format!("minictl get pod {name} -o yaml | minictl replace -f -"));
            assert_eq!(cluster.pod(name).spec, created.spec, "{name}");
        }

        let create = |spec: &str| format!("echo '{}' | minictl create -f -", manifest("p", spec, ""));
        cluster.refused(&create("serviceAccountName: nope"), "serviceaccount \"nope\" not found");
        cluster.refused(&create(&VAULT_VOLUME.replace("600", "599")), "want 600 to");
        cluster.ok(&format!("minictl create namespace new; minictl delete sa --all -n new; {} -n new", create("")));
        assert_eq!(cluster.until(&format!("minictl exec -n new p -- cat {TOKEN_PATH}/namespace")), "new");
        cluster.ok(&format!("minictl exec -n new p -- test -s {TOKEN_PATH}/token"));
    });
}

#[test]
fn the_plaintext_port_rejects_pods_port_forwards_probes_and_unprivileged_users() {
    on_a_node(|| async {
        let mut cluster = Cluster::new(&["--secure-listen=127.0.0.1:6443", "--service-cidr=10.96.0.0/12"]).await;
        cluster.join();
        let list = |server: &str| format!("env -u MINIPOD_KUBECONFIG -u HOME minictl --server={server} get pods");
        cluster.ok(&list(PLAINTEXT_URL));
        for (pod, spec) in [("on-host", "hostNetwork: true"), ("on-bridge", "")] {
            cluster.run_client(pod, spec);
            cluster.ok(&format!("minictl exec {pod} -- sh -c 'grep 10.96.0.1 /tmp/kubeconfig && minictl get pods'"));
        }
        cluster.refused(&format!("minictl exec on-host -- {}", list(PLAINTEXT_URL)), "process is in a pod");
        // User 1234 may not be allowed to enter the directories above `minictl`, so the script changes into its
        // directory first.
        let as_user = "cd $(dirname $(which minictl)); setpriv --reuid=1234 env PATH=.:/usr/bin";
        cluster.refused(&format!("{as_user} {}", list(PLAINTEXT_URL)), "runs as user 1234");

        let kubeconfig_flag = format!("--kubeconfig={}", cluster.admin().display());
        let _forward = Process::start("minictl", &[&kubeconfig_flag, "port-forward", "on-host", "7000:7650"]);
        cluster.until(&format!("{} 2>&1 | grep 'runs as user 65534'", list("http://127.0.0.1:7000")));
        for (name, probe, refusal) in [
            ("http", "httpGet: {port: 7650, path: /api}", "statuscode: 401"),
            ("grpc", "grpc: {port: 7650}", "runs as user 65534"),
        ] {
            cluster.run(name, "hostNetwork: true", &format!("readinessProbe: {{periodSeconds: 1, {probe}}}"));
            cluster.until(&format!("minictl describe pod {name} | grep '{refusal}'"));
        }
    });
}

#[test]
fn an_agent_follows_a_new_api_server_until_its_node_is_deleted() {
    on_a_node(|| async {
        let flags = ["--store-listen=127.0.0.1:2379", "--node-grace=4s"];
        let mut cluster = Cluster::new(&flags).await;
        cluster.join();
        cluster.run_client("p", "");
        let pod = cluster.pod("p");
        cluster.ok("mkdir ~/second; cp -a ~/first/pki ~/second");
        let data = format!("--data-dir={}/second", cluster.dir.path().display());
        let second = ["--store=etcd://127.0.0.1:2379", "--listen=off", "--secure-listen=192.168.77.1:6444", &data];
        let _second = Process::start("minipod-apiserver", &second);
        cluster.until(&format!("grep :6444 {}/api-servers", cluster.node.data_dir().display()));

        // The first server restarts without its TLS port, and still hosts the datastore. The agent's command line
        // specifies only that port, so the restarted agent must use the saved address of the second server.
        cluster.node.end(Signal::SIGKILL);
        cluster.start_server(&[flags[0], "--secure-listen=off"]);
        cluster.node.start(&[]);
        let minictl = "minictl --kubeconfig ~/second/pki/admin.conf";
        cluster.until(&format!("{minictl} exec p -- minictl get pod p"));

        cluster.ok(&format!("{minictl} delete node node-a"));
        until("the refusal of the node's certificate", || {
            let log = cluster.node.agent_log();
            if log.contains("the agent ends its pods") { Ok(()) } else { Err(log) }
        });
        cluster.node.wait_gone(pod.uid()).await;
    });
}

#[test]
fn pods_run_without_a_secure_port() {
    on_a_node(|| async {
        let mut cluster = Cluster::new(&["--secure-listen=off"]).await;
        cluster.node.server = Some(PLAINTEXT_URL.to_owned());
        cluster.node.start(&[]);
        let minictl = format!("env -u MINIPOD_KUBECONFIG minictl --server={PLAINTEXT_URL}");
        cluster.until(&format!("echo '{}' | {minictl} create -f -", manifest("p", "", "")));
        assert!(!cluster.until(&format!("{minictl} exec p -- env")).contains("KUBERNETES"));
    });
}

/// The fake API server issues no tokens.
#[test]
fn only_pods_with_a_custom_service_account_wait_on_an_api_server_without_keys() {
    on_a_node(|| async {
        let node = support::Node::with_agent().await;
        for (uid, account) in [("old", ""), ("new", "default"), ("named", "reader")] {
            let mut pod = scripts(uid, "Always", 0, &[("a:app", &format!("echo [$(ls {TOKEN_PATH})]; sleep 600"))]);
            pod.spec_mut().service_account_name = account.to_owned();
            node.api.put(pod).await;
        }

        node.wait_log("old", "app", "[]").await;
        node.wait_log("new", "app", "[namespace]").await;
        node.wait_event("new", "TokenDelayed").await;
        node.wait_event("named", "FailedMount").await;
    });
}
