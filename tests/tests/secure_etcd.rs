//! Tests API servers on an etcd that requires TLS and authentication, with the real binaries and the commands of
//! docs/guides/api-servers.md.

use std::fs::{self, File};
use std::process::{Child, Command};

use minipod_tests::cluster::{bin_dir, text};
use minipod_tests::port::free_port;
use minipod_tests::wait::until;
use tempfile::TempDir;

/// A child process that is killed on drop.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The test fixture: a directory with certificates, in which all of a test's processes run.
struct Site {
    dir: TempDir,
    etcd: String,
    etcd_peer: String,
}

impl Site {
    fn new() -> Site {
        let address = || format!("127.0.0.1:{}", free_port());
        let site = Site { dir: tempfile::tempdir().expect("a directory"), etcd: address(), etcd_peer: address() };
        site.make_certificates();
        site
    }

    fn make_certificates(&self) {
        let _ = fs::remove_dir_all(self.dir.path().join("certs"));
        self.run("minipod-store certs certs --members etcd=https://127.0.0.1:1,api=https://api:1")
            .expect("certificates");
    }

    fn command(&self, line: &str) -> Command {
        let mut words = line.split_whitespace();
        let program = words.next().expect("a program");
        let mut command =
            Command::new(if program.starts_with("mini") { bin_dir().join(program) } else { program.into() });
        command.args(words).current_dir(&self.dir).env("HOME", self.dir.path());
        command
    }

    fn run(&self, line: &str) -> Result<String, String> {
        let output =
            self.command(line).output().unwrap_or_else(|error| panic!("{line}: {error}; run cargo xtask setup"));
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    async fn until_works(&self, line: &str) -> String {
        until(line, || async { self.run(line) }).await
    }

    fn start(&self, name: &str, line: &str) -> Process {
        let log = File::create(self.dir.path().join(format!("{name}.log"))).expect("a log");
        let started = self.command(line).stdout(log.try_clone().expect("a log")).stderr(log).spawn();
        Process(started.unwrap_or_else(|error| panic!("{line}: {error}; run cargo xtask setup")))
    }

    async fn until_logged(&self, name: &str, words: &str) {
        until(&format!("{name} to log {words:?}"), || async {
            let log = fs::read_to_string(self.dir.path().join(format!("{name}.log"))).unwrap_or_default();
            if log.contains(words) { Ok(()) } else { Err(log) }
        })
        .await;
    }

    fn start_etcd(&self) -> Process {
        let Site { etcd, etcd_peer: peer, .. } = self;
        let line = format!(
            "etcd --listen-client-urls=https://{etcd} --advertise-client-urls=https://{etcd} --bcrypt-cost=4 \
             --listen-peer-urls=http://{peer} --initial-advertise-peer-urls=http://{peer} \
             --initial-cluster=default=http://{peer} --quota-backend-bytes=104857600 --client-cert-auth \
             --cert-file=certs/etcd.pem --key-file=certs/etcd-key.pem --trusted-ca-file=certs/ca.pem"
        );
        self.start("etcd", &line)
    }

    async fn etcdctl(&self, line: &str) {
        let credentials = "--cacert=certs/ca.pem --cert=certs/api.pem --key=certs/api-key.pem";
        self.until_works(&format!("etcdctl --endpoints=https://{} {credentials} {line}", self.etcd)).await;
    }

    /// Starts an API server that accepts only TLS. `name` is the name of its log and of its data directory.
    fn start_apiserver(&self, name: &str, flags: &str) -> Process {
        let line = format!(
            "minipod-apiserver --store=etcd://{} --data-dir={name} --listen=off --secure-listen=127.0.0.1:0 {flags} \
             --etcd-cafile=certs/ca.pem --etcd-certfile=certs/api.pem --etcd-keyfile=certs/api-key.pem",
            self.etcd
        );
        self.start(name, &line)
    }

    /// Retries a minictl command against an API server until it succeeds.
    async fn minictl(&self, server: &str, line: &str) -> String {
        self.until_works(&format!("minictl --kubeconfig={server}/pki/admin.conf {line}")).await
    }
}

#[tokio::test]
async fn a_server_reauthenticates_and_reloads_certificates() {
    let site = Site::new();
    let etcd = site.start_etcd();
    for line in ["user add root:sesame", "user grant-role root root", "auth enable"] {
        site.etcdctl(line).await;
    }
    let wrong = site.start_apiserver("wrong", "--etcd-user=root --etcd-password=barley");
    site.until_logged("wrong", "invalid user ID or password").await;
    drop(wrong);

    fs::write(site.dir.path().join("password"), "sesame\r\n").expect("written");
    let _server = site.start_apiserver("a", "--etcd-user=root --etcd-password-file=password");
    site.minictl("a", "create configmap before").await;
    let status = site.minictl("a", "store status").await;
    assert!(status.contains(" 100"), "the quota comes from etcd's metrics: {status}");

    // Setting the password makes etcd revoke the user's tokens, so the API server must reauthenticate. Then etcd
    // restarts with certificates of another CA, so the API server must reload its certificate files.
    let change = format!(
        "echo sesame | etcdctl --endpoints=https://{} --cacert=certs/ca.pem --cert=certs/api.pem \
         --key=certs/api-key.pem --user=root:sesame user passwd root --interactive=false",
        site.etcd
    );
    assert!(site.command("sh -c").arg(change).output().expect("a shell").status.success());
    site.minictl("a", "create configmap between").await;
    drop(etcd);
    site.make_certificates();
    let _etcd = site.start_etcd();
    site.minictl("a", "create configmap after").await;
    let listed = site.minictl("a", "get configmaps").await;
    assert!(["before", "between", "after"].iter().all(|name| listed.contains(name)), "{listed}");
}

#[tokio::test]
async fn an_additional_server_gets_the_keys_with_a_token() {
    let site = Site::new();
    let _etcd = site.start_etcd();
    let _first = site.start_apiserver("a", "");
    site.minictl("a", "create secret generic key --from-literal=word=abc").await;
    let join = format!("--join={}", site.minictl("a", "token create --for=apiserver").await);

    let joined = site.start_apiserver("b", &join);
    assert_eq!(site.minictl("b", "get secret key -o jsonpath={.data.word}").await.trim(), "YWJj");
    let _late = site.start_apiserver("late", &join);
    site.until_logged("late", "the join token was used already").await;

    // A server that has joined must be able to restart with the same flags, although its join token is used up.
    drop(joined);
    let _again = site.start_apiserver("b", &join);
    site.minictl("b", "get secret key").await;
}

#[tokio::test]
async fn a_machine_joins_again_with_a_new_token_and_a_local_scheduler_needs_none() {
    let site = Site::new();
    let _etcd = site.start_etcd();
    let _server = site.start_apiserver("a", "");
    let scheduler = site.until_works("minictl --kubeconfig=a/pki/scheduler.conf auth whoami").await;
    assert!(scheduler.contains("system:kube-scheduler"), "{scheduler}");

    let join = async |dir: &str| {
        let token = site.minictl("a", "token create").await;
        site.run(&format!("minictl join --name=n --data-dir={dir} {token}"))
    };
    let credentials = || fs::read(site.dir.path().join("machine/node.conf")).expect("a login");
    join("machine").await.expect("the first time");
    let first = credentials();
    join("machine").await.expect("the second time");
    assert_ne!(credentials(), first);
    let refusal = join("other").await.expect_err("the name is taken");
    assert!(refusal.contains("another machine is node n"), "{refusal}");
}
