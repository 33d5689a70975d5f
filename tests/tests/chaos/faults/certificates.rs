//! The chaos fault in which a node's client certificate expires.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use minipod_identity::authority::{CertificateAuthority, Subject};
use minipod_identity::kubeconfig::Kubeconfig;
use minipod_identity::user::{NODES, User};
use minipod_tests::wait;

use crate::run::Run;

const LIFETIME: Duration = Duration::from_secs(15);

fn file_of_flag(run: &mut Run, daemon: &str, flag: &str) -> PathBuf {
    let mut arguments = run.daemon(daemon).launch().arguments.iter();
    arguments
        .find_map(|argument| argument.strip_prefix(flag))
        .unwrap_or_else(|| panic!("{daemon} has no {flag}"))
        .into()
}

/// Restarts an agent with a certificate that was issued at the given time. Returns the path and contents of its
/// kubeconfig.
fn restart_with_certificate(run: &mut Run, node: &str, issued: SystemTime) -> (PathBuf, String) {
    let server = run.servers[0].clone();
    let [certificate, key] = ["--ca-cert=", "--ca-key="]
        .map(|flag| std::fs::read_to_string(file_of_flag(run, &server, flag)).expect("readable"));
    let subject =
        Subject { name: User::node(node).name, group: NODES.to_owned(), hosts: Vec::new(), lifetime: LIFETIME };
    let own = CertificateAuthority::from_pem(&certificate, &key).and_then(|ca| ca.issue(&subject, issued));
    let servers: Vec<String> = run.cluster.local.server().split(',').map(str::to_owned).collect();
    let kubeconfig = Kubeconfig::new(&servers, &certificate, "node", &own.expect("a certificate")).to_yaml();
    let path = file_of_flag(run, node, "--kubeconfig=");
    std::fs::write(&path, &kubeconfig).expect("written");
    run.restart(node);
    (path, kubeconfig)
}

/// Restarts an agent with an expired certificate, whose key the cluster does not know.
pub fn expire_certificate(run: &mut Run, node: &str) {
    run.journal.note(format_args!("STRIKE the certificate of {node} has expired"));
    restart_with_certificate(run, node, SystemTime::now() - LIFETIME * 10);
}

/// Restarts an agent with a new join token.
pub async fn join_again(run: &mut Run, node: &str) {
    let token = run.minictl(&["token", "create"]).await;
    run.daemon(node).launch().set_flag("join", Some(token.trim()));
    run.restart(node);
}

/// A running agent renews its certificate in time. An agent with an expired certificate and an unknown key says what to
/// do, and a join token brings it back with its pods.
pub async fn expired_certificate(run: &mut Run) {
    let node = run.any_node();
    run.journal.note(format_args!("STRIKE the certificate of {node} expires soon"));
    let expired = tokio::time::sleep(LIFETIME + Duration::from_secs(1));
    let (path, kubeconfig) = restart_with_certificate(run, &node, SystemTime::now());
    wait::until_true("a renewed certificate", || std::fs::read_to_string(&path).is_ok_and(|now| now != kubeconfig))
        .await;
    expired.await;
    run.until_served(&node).await;
    run.settle().await;

    expire_certificate(run, &node);
    let words = ["has expired", "no record of its key", "minictl join TOKEN"];
    let says_why = |log: String| words.iter().all(|words| log.contains(words));
    wait::until_true("the agent to say why it has no session", || says_why(run.daemon(&node).tail())).await;
    join_again(run, &node).await;
    run.until_served(&node).await;
}
