//! Tests that an API server refuses a join under another machine's name, without changing the datastore's members or
//! consuming the join token.

use std::path::PathBuf;

use minipod_client::daemon::{self, DaemonLogin, JoinError};
use minipod_identity::join::JoinToken;
use minipod_proto::v1::JoiningMachine;
use minipod_tests::cluster::text;
use minipod_tests::port::free_port;

use crate::support::{Server, temporary, until};

/// `host` is the last byte of the member's loopback address.
fn spawn(server: &mut Server, name: &str, host: u8, token: Option<&JoinToken>) {
    let mut flags = vec![
        "--store=embedded".to_owned(),
        "--secure-listen=127.0.0.1:0".to_owned(),
        format!("--data-dir={}", server.dir.display()),
        format!("--name={name}"),
        format!("--peer-listen=127.0.0.{host}:{}", free_port()),
    ];
    flags.extend(token.map(|token| format!("--join={token}")));

    server.spawn(&flags.iter().map(String::as_str).collect::<Vec<_>>());
}

/// A single-use join token.
fn token(server: &Server, daemon: &str) -> JoinToken {
    until("a token", || {
        let output = server.minictl(&["token", "create", "--for", daemon]);
        text(&output.stdout).trim().parse().map_err(|_| text(&output.stderr))
    })
}

fn member(name: &str, host: u8) -> JoiningMachine {
    let peer_url = format!("https://127.0.0.{host}:1");

    JoiningMachine { member_name: name.to_owned(), peer_url, ..JoiningMachine::default() }
}

async fn reserve(dir: PathBuf, token: &JoinToken, joining: JoiningMachine) -> Result<(), JoinError> {
    daemon::cluster_keys_as(&dir, token, true, joining).await.map(drop)
}

#[track_caller]
fn assert_taken(result: Result<(), JoinError>, holder: &str) {
    let message = result.expect_err(holder).to_string();

    assert!(message.contains(&format!("another machine is {holder} already")), "{message}");
}

#[tokio::test]
async fn a_taken_name_is_refused_before_any_change() {
    let root = temporary();
    let path = |name: &str| root.path().join(name);
    let [mut first, mut second] = ["first", "second"].map(|name| Server::new(&root, name));
    spawn(&mut first, "a", 1, None);
    first.await_health();
    DaemonLogin::join(&path("worker.conf"), &token(&first, "node"), "worker").await.expect("a free name");

    // The token still works for another machine after all these refusals.
    let for_server = token(&first, "machine");
    let mut twin = Server::new(&root, "twin");
    spawn(&mut twin, "a", 3, Some(&for_server));
    until("the refusal", || twin.log().contains("is API server a already").then_some(()).ok_or_else(|| twin.log()));
    assert_taken(reserve(path("x"), &for_server, member("worker", 3)).await, "node worker");

    let with_node = JoiningMachine { node_name: "worker".to_owned(), ..member("free", 3) };
    assert_taken(daemon::check_names(&path("x.conf"), &for_server, with_node.clone()).await, "node worker");
    let node_machine = daemon::saved_machine_id(&path("worker.conf")).expect("an id");
    let worker = JoiningMachine { node_machine, member_name: "worker".to_owned(), ..with_node };
    daemon::check_names(&path("x.conf"), &for_server, worker).await.expect("a node may become an API server");
    assert!(!first.dir.join("member.json").exists(), "the first server has not prepared for a second");

    spawn(&mut second, "b", 2, Some(&for_server));
    until("two voters", || {
        let members = first.stdout_of(&["store", "member", "list"]);
        if members.matches(" yes ").count() == 2 { Ok(()) } else { Err(members + &second.log()) }
    });

    // Only the member's own machine may be the node of that name.
    let mut for_node = token(&first, "node");
    for_node.servers.truncate(1);
    assert_taken(DaemonLogin::join(&path("x.conf"), &for_node, "b").await, "API server b");
    let on_b = JoiningMachine { hosts: vec!["127.0.0.2".to_owned()], ..JoiningMachine::default() };
    DaemonLogin::join_as(&path("b.conf"), &for_node, "b", on_b).await.expect("the same machine");

    // A join reserves its name before its member exists, and may be retried, even from another address.
    let [early, late] = [(); 2].map(|()| token(&first, "apiserver"));
    reserve(path("c"), &early, member("c", 4)).await.expect("a free name");
    assert_taken(reserve(path("x"), &late, member("c", 5)).await, "API server c");
    reserve(path("c"), &early, member("c", 6)).await.expect("the same machine");

    // The name of a removed member is free at once.
    let node_machine = daemon::saved_machine_id(&path("b.conf")).expect("an id");
    let moved = JoiningMachine { node_machine, ..member("b", 7) };
    assert_taken(reserve(path("x"), &late, moved.clone()).await, "API server b");
    first.stdout_of(&["store", "member", "remove", "b"]);
    reserve(path("x"), &late, moved).await.expect("a free name");
}
