//! Tests a cluster of three real datastore processes: leader failure, and members that join, leave and rejoin.

use crate::common::TEST_TIMEOUT;
use crate::server::{Server, cluster, unstarted_cluster, until};
use etcd_client::{Client, GetOptions};
use minipod_store::admin::remote::MemberClient;
use minipod_store::admin::restore;
use minipod_store::service::Cluster;
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

async fn put(client: &mut Client, key: &str, value: &str) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        match client.put(key, value, None).await {
            Ok(_) => return,
            Err(error) if Instant::now() > deadline => panic!("put {key}: {error}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// The index of the leader in `servers`, once the members agree on one of them.
async fn leader(servers: &[&Server]) -> usize {
    until("the members agree on a leader", async || {
        let mut seen = Vec::new();
        for server in servers {
            let mut client = server.client().await;
            let status = client.status().await.map_err(|error| error.to_string())?;
            let id = status.header().map_or(0, |header| header.member_id());
            seen.push((id, status.leader()));
        }

        let (_, leader) = seen[0];
        let index = seen.iter().position(|(id, _)| *id == leader);
        index.filter(|_| seen.iter().all(|(_, seen)| *seen == leader)).ok_or_else(|| format!("{seen:?}"))
    })
    .await
}

/// Waits until all members have the same revision, and compares their hashes.
async fn wait_for_same_state(servers: &[&Server]) {
    until("the members have the same state", async || {
        let mut seen = Vec::new();
        for server in servers {
            let mut client = server.client().await;
            let status = client.hash_kv(0).await.map_err(|error| error.to_string())?;
            seen.push((status.header().map_or(0, |header| header.revision()), status.hash()));
        }
        if seen.iter().all(|state| *state == seen[0]) { Ok(()) } else { Err(format!("{seen:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_crashes_and_rejoins() {
    let root = tempfile::tempdir().expect("a directory");
    let mut servers = cluster(root.path());
    let first = leader(&servers.iter().collect::<Vec<_>>()).await;
    let mut client = servers[first].client().await;
    for number in 0..200 {
        put(&mut client, &format!("k/{number}"), "before").await;
    }

    servers[first].kill();
    let others: Vec<usize> = (0..3).filter(|index| *index != first).collect();
    let mut client = servers[others[0]].client().await;
    put(&mut client, "k/0", "without the first leader").await;

    // With a snapshot every 100 entries, the others write snapshots while the first leader is down.
    for number in 0..300 {
        put(&mut client, &format!("m/{number}"), "while it was away").await;
    }

    servers[first].start();
    let mut back = servers[first].client().await;
    let found = back.get("k/0", None).await.expect("a linearizable read on the member that was away");
    assert_eq!(found.kvs()[0].value_str().expect("text"), "without the first leader");

    wait_for_same_state(&servers.iter().collect::<Vec<_>>()).await;
    // A leader that shuts down gracefully transfers its leadership, so the others need not wait for an election.
    let second = leader(&servers.iter().collect::<Vec<_>>()).await;
    let took = servers[second].terminate();
    assert!(took < Duration::from_secs(10), "the orderly end took {took:?}");
    assert!(servers[second].log().contains("the replica has ended"));

    let rest: Vec<&Server> = (0..3).filter(|index| *index != second).map(|index| &servers[index]).collect();
    let mut client = rest[0].client().await;
    put(&mut client, "after", "the orderly end").await;
    leader(&rest).await;
    wait_for_same_state(&rest).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_join_and_leave() {
    let root = tempfile::tempdir().expect("a directory");
    let mut only = Server::new(root.path(), "only");
    only.args = ["--snapshot-count", "50"].map(str::to_owned).to_vec();
    only.start();
    let mut client = only.client().await;
    for number in 0..120 {
        put(&mut client, &format!("k/{number}"), "alone").await;
    }
    // A cluster of one grows to three. Each new member joins by itself, first as a learner.
    let mut joined = Vec::new();
    for name in ["second", "third"] {
        let mut server = Server::new(root.path(), name);
        server.args = vec!["--join".to_owned(), format!("http://{}", only.peer)];
        server.start();

        // The test kills the new member as soon as the cluster knows it. After a restart, the member must resume
        // joining.
        until("the cluster knows of the new member", async || {
            let members = client.member_list().await.map_err(|error| error.to_string())?;
            let known = members.members().len();
            if known == joined.len() + 2 { Ok(()) } else { Err(format!("{known} members; {}", server.log())) }
        })
        .await;
        server.kill();
        server.start();
        until("the new member gets its vote", async || {
            let members = client.member_list().await.map_err(|error| error.to_string())?;
            let members: Vec<_> =
                members.members().iter().map(|member| (member.name().to_owned(), member.is_learner())).collect();
            members
                .contains(&(name.to_owned(), false))
                .then_some(())
                .ok_or_else(|| format!("{members:?}; {}", server.log()))
        })
        .await;
        joined.push(server);
    }
    let mut at_second = joined[0].client().await;
    let found = at_second.get("k/", Some(GetOptions::new().with_prefix().with_count_only())).await.expect("read");
    assert_eq!(found.count(), 120);
    put(&mut at_second, "k/through", "a follower").await;
    wait_for_same_state(&[&only, &joined[0], &joined[1]]).await;

    // Removes the first member, which is the leader. It exits, and the others continue.
    let members = client.member_list().await.expect("members");
    let first = members.members().iter().find(|member| member.name() == "only").expect("the first").id();
    at_second.member_remove(first).await.expect("remove");
    until("the removed member ends", async || {
        let log = only.log();
        if log.contains("this member was removed") { Ok(()) } else { Err(log) }
    })
    .await;
    only.kill();
    put(&mut at_second, "k/after", "the removal").await;
    leader(&[&joined[0], &joined[1]]).await;
    wait_for_same_state(&[&joined[0], &joined[1]]).await;

    let found = at_second.member_list().await.expect("members");
    assert_eq!(found.members().len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_its_data_rejoins_under_a_new_id() {
    let root = tempfile::tempdir().expect("a directory");
    let mut servers = cluster(root.path());
    let first = leader(&servers.iter().collect::<Vec<_>>()).await;
    let lost = (first + 1) % 3;
    let other = (first + 2) % 3;
    let mut client = servers[other].client().await;
    put(&mut client, "k", "v").await;
    until_all_are_known(&mut client).await;
    // The first round replaces an original member, and the second round replaces its successor. Each new member is also
    // restarted. Its id is not the one computed from `--initial-cluster`, but it must still accept its directory.
    let mut ids = voters(&mut client).await;
    for _ in 0..2 {
        servers[lost].kill();
        std::fs::remove_dir_all(&servers[lost].dir).expect("lose the data");
        for _ in 0..2 {
            servers[lost].start();
            let mut back = servers[lost].client().await;
            assert_eq!(back.get("k", None).await.expect("get").kvs().len(), 1);
            wait_for_same_state(&servers.iter().collect::<Vec<_>>()).await;
            servers[lost].terminate();
        }

        let now = voters(&mut client).await;
        assert_eq!((now.len(), now.intersection(&ids).count()), (3, 2), "one has another id: {ids:?}, {now:?}");
        ids = now;
        servers[lost].start();
        servers[lost].client().await;
    }

    // A second process of the same member, with an empty directory, must not replace the running one.
    let mut second = Server::new(root.path(), &servers[lost].name);
    second.dir = root.path().join("second");
    second.args.clone_from(&servers[lost].args);
    let stderr = second.start_refused();
    assert!(stderr.contains("runs elsewhere with its data"), "{stderr}");
    assert_eq!(voters(&mut client).await, ids);
}

/// Waits until every member has announced its addresses. After that, only clients write.
async fn until_all_are_known(client: &mut Client) {
    until("all members are known", async || {
        let members = client.member_list().await.map_err(|error| error.to_string())?;
        let started = members.members().iter().filter(|member| !member.client_urls().is_empty()).count();
        if started == 3 { Ok(()) } else { Err(format!("{started} of 3 have started")) }
    })
    .await;
}

/// The ids of all voters.
async fn voters(client: &mut Client) -> BTreeSet<u64> {
    let members = client.member_list().await.expect("members");
    members.members().iter().filter(|member| !member.is_learner()).map(|member| member.id()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledged_write_survives_disk_loss_on_the_member_that_restarts_first() {
    let root = tempfile::tempdir().expect("a directory");
    let mut servers = cluster(root.path());
    let mut client = servers[0].client().await;
    put(&mut client, "k", "old").await;
    wait_for_same_state(&servers.iter().collect::<Vec<_>>()).await;

    // The third member lags and the second loses its disk, so only the first one has the write.
    servers[2].kill();
    put(&mut client, "k", "acknowledged").await;
    servers[0].kill();
    servers[1].kill();
    std::fs::remove_dir_all(&servers[1].dir).expect("lose the data");

    let wait_for_log = async |server: &Server, words: &str| {
        until(words, async || if server.log().contains(words) { Ok(()) } else { Err(server.log()) }).await;
    };
    servers[1].start();
    wait_for_log(&servers[1], "waits until all others of the list answer").await;
    servers[2].start();
    wait_for_log(&servers[1], "joins under a new id").await;

    // Long enough for an election, if the two members held one.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let mut third = Client::connect([format!("http://{}", servers[2].client)], None).await.expect("a client");
    assert_eq!(third.status().await.expect("status").leader(), 0, "two of three have no majority with their data");

    servers[0].start();
    for server in &servers {
        let found = server.client().await.get("k", None).await.expect("get");
        assert_eq!(found.kvs()[0].value_str().expect("text"), "acknowledged");
    }
    wait_for_same_state(&servers.iter().collect::<Vec<_>>()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_member_with_its_data_has_the_last_write() {
    let root = tempfile::tempdir().expect("a directory");
    let mut servers = cluster(root.path());

    // The test needs a follower. If a leader shut down gracefully, its successor's first entry would tell it the commit
    // index.
    let last = (leader(&servers.iter().collect::<Vec<_>>()).await + 1) % 3;
    let mut client = servers[last].client().await;
    until_all_are_known(&mut client).await;
    put(&mut client, "k", "last").await;
    wait_for_same_state(&servers.iter().collect::<Vec<_>>()).await;

    // This member shuts down gracefully and is the only survivor. The other two are lost.
    servers[last].terminate();
    servers.iter_mut().for_each(Server::kill);
    servers[last].start();
    until("the last member has the write", async || {
        let client = Client::connect([format!("http://{}", servers[last].client)], None).await;
        let own_state = Some(GetOptions::new().with_serializable());
        let found = client.map_err(|error| error.to_string())?.get("k", own_state).await;
        let found = found.map_err(|error| error.to_string())?;
        if found.kvs().len() == 1 { Ok(()) } else { Err("it is missing".to_owned()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_bootstraps_once_all_members_are_up() {
    let root = tempfile::tempdir().expect("a directory");
    let mut servers = unstarted_cluster(root.path());

    // The third member may have data that these two have lost. So they wait, log the reason, and can still be shut
    // down.
    servers[..2].iter_mut().for_each(Server::start);
    until("the first one says who is missing", async || {
        let log = servers[0].log();
        if log.contains("waits until all others") && log.contains("c: ") { Ok(()) } else { Err(log) }
    })
    .await;
    servers[1].terminate();
    servers[1].start();
    servers[2].start();
    put(&mut servers[1].client().await, "k", "v").await;
    wait_for_same_state(&servers.iter().collect::<Vec<_>>()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_has_a_new_id_and_accepts_empty_members() {
    let root = tempfile::tempdir().expect("a directory");
    let mut servers = cluster(root.path());
    let mut client = servers[0].client().await;
    put(&mut client, "k", "saved").await;
    let saved = root.path().join("saved.db");
    let remote = MemberClient::new(&servers[0].client.to_string(), None).await.expect("a member to save");
    remote.save(&saved).await.expect("save");
    put(&mut client, "k", "lost").await;
    servers.iter_mut().for_each(Server::kill);

    let members = servers.iter().map(|server| (server.name.clone(), vec![format!("http://{}", server.peer)])).collect();
    let list = Cluster::New { members, token: "minipod-store".to_owned() };
    for server in &servers[..2] {
        std::fs::remove_dir_all(&server.dir).expect("make room");
        restore(&saved, &server.dir, &server.name, &list, 0).expect("restore");
    }

    // The third member was not restored, and its log has more entries than those of the others.
    servers.iter_mut().for_each(Server::start);
    let mut client = servers[0].client().await;
    let value = async |client: &mut Client| {
        let found = client.get("k", None).await.expect("get");
        found.kvs()[0].value_str().expect("text").to_owned()
    };
    assert_eq!(value(&mut client).await, "saved");

    until("the forgotten one is told", async || {
        let log = servers[2].log();
        if log.contains("belongs to cluster") { Ok(()) } else { Err(log) }
    })
    .await;
    servers[2].kill();
    std::fs::remove_dir_all(&servers[2].dir).expect("empty its directory");
    servers[2].start();

    let mut client = servers[2].client().await;
    assert_eq!(value(&mut client).await, "saved");
    wait_for_same_state(&servers.iter().collect::<Vec<_>>()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_removed_while_offline_is_notified() {
    let root = tempfile::tempdir().expect("a directory");
    let mut servers = cluster(root.path());
    let first = leader(&servers.iter().collect::<Vec<_>>()).await;
    let offline = (first + 1) % 3;
    let mut client = servers[first].client().await;
    servers[offline].kill();

    let members = client.member_list().await.expect("members");
    let id = members.members().iter().find(|member| member.name() == servers[offline].name).expect("the one away").id();
    client.member_remove(id).await.expect("remove");
    servers[offline].start();
    until("it is told", async || {
        let log = servers[offline].log();
        let is_warning = |line: &str| line.contains("WARN") && line.contains("was removed from this cluster");
        if log.lines().any(is_warning) { Ok(()) } else { Err(log) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_member_with_open_connections_is_notified() {
    let root = tempfile::tempdir().expect("a directory");
    let servers = cluster(root.path());
    let first = leader(&servers.iter().collect::<Vec<_>>()).await;
    let late = &servers[(first + 1) % 3];
    let mut client = servers[first].client().await;
    let members = client.member_list().await.expect("members");
    let id = members.members().iter().find(|member| member.name() == late.name).expect("the late one").id();
    late.signal(Signal::SIGSTOP);

    let removed = client.member_remove(id).await;
    late.signal(Signal::SIGCONT);
    removed.expect("remove");
    until("it is told", async || {
        let log = late.log();
        if log.contains("was removed from") { Ok(()) } else { Err(log) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_cluster_is_refused_by_its_peers() {
    let root = tempfile::tempdir().expect("a directory");
    let servers = cluster(root.path());
    leader(&servers.iter().collect::<Vec<_>>()).await;

    // A different member list yields a different cluster id.
    let mut outsider = Server::new(root.path(), "a");
    outsider.dir = root.path().join("stranger");
    let members = format!("a=http://{},b=http://{}", outsider.peer, servers[1].peer);
    outsider.args = vec!["--initial-cluster".to_owned(), members];
    outsider.start();
    until("the stranger is told", async || {
        let log = outsider.log();
        if log.contains("belongs to cluster") { Ok(()) } else { Err(log) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_embedded_store_keeps_its_state() {
    let root = tempfile::tempdir().expect("a directory");
    for round in 0..3 {
        let config = minipod_store::service::Config::single_member(root.path().join("data"));
        let store = minipod_store::service::Store::open(config).await.expect("open");
        let mut client = store.client(None).await.expect("a client");
        let found = client.get("round", None).await.expect("get");
        let before = found.kvs().first().map(|kv| kv.value_str().expect("text").to_owned());
        assert_eq!(before, (round > 0).then(|| (round - 1).to_string()));

        client.put("round", round.to_string(), None).await.expect("put");
        for inner in ["wal", "snap"] {
            let mode = root.path().join("data").join(inner).metadata().expect("it is there").permissions().mode();
            assert_eq!(mode & 0o777, 0o700, "others could read the Secrets in {inner}");
        }

        let ended = store.shutdown().await;
        assert!(matches!(ended, minipod_store::replica::run::ReplicaExit::Stopped), "{ended:?}");
    }
}
