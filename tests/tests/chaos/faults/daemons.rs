//! Chaos faults in which minipod's daemons are killed or suspended, or race with each other.

use std::time::Duration;

use minipod_proto::Resource;
use minipod_proto::v1::{BindBatchRequest, Pod, bind_batch_request::Item, bind_result::Code};
use minipod_tests::{kernel, wait};
use tokio::task::JoinSet;

use crate::disruptions::Disruption;
use crate::journal::lock;
use crate::load::rollouts;
use crate::pods::{ONE_START, Template};
use crate::run::Run;

/// Clients, watchers and agents fail over to the other servers.
pub async fn kill_api_server(run: &mut Run) {
    let server = run.any_server();
    run.inject(&Disruption::Kill(server));
    for node in run.nodes.clone() {
        run.until_served(&node).await;
    }
}

/// A suspended process still accepts connections. Clients and agents fail over anyway, and it does no harm when it
/// resumes.
pub async fn stop_api_server(run: &mut Run) {
    let server = run.any_server();
    run.inject(&Disruption::Stop(server));
    for node in run.nodes.clone() {
        run.until_served(&node).await;
    }
}

/// New pods stay pending, and nothing else happens. Rollouts of injected sidecars need no scheduler, so this fault must
/// not cause a rollback.
pub async fn kill_scheduler(run: &mut Run) {
    run.schedulers.clone().into_iter().for_each(|scheduler| run.inject(&Disruption::Kill(scheduler)));
    run.create(&Template::new("waiting")).await;
    let node = run.any_node();
    run.launch(&Template::new("bound").bound_to(&node)).await;
    wait::stays("the wait of the pod", Duration::from_secs(2), || async {
        run.pod("waiting").await.node_name().map_or(Ok(()), |node| Err(format!("it is bound to {node}")))
    })
    .await;
    wait::until("H: a release with each kind of hand-over to be complete", || async {
        let status = rollouts::read(run.client()).await?.status;
        let released =
            |parity| status.revisions.iter().any(|one| one.released && one.number > 1 && one.number % 2 == parity);
        if released(0) && released(1) { Ok(()) } else { Err(status.message) }
    })
    .await;
    run.heal();
    run.cluster.until_phase("waiting", "Running").await;
}

/// The containers keep running. The next agent adopts them, and terminates those deleted in the meantime.
pub async fn kill_agent(run: &mut Run) {
    let node = run.any_node();
    let mut pods = Vec::new();
    for name in ["deleted", "forced"] {
        pods.push(run.launch(&Template::new(name).on(&node)).await);
    }

    run.inject(&Disruption::Kill(node.clone()));
    run.delete("deleted", None).await;
    run.delete("forced", Some(0)).await;
    assert!(pods.iter().all(|pod| kernel::containers(pod.uid()).contains_key("app")), "A: containers need no agent");

    run.heal();
    run.until_served(&node).await;
}

/// The agent kills itself before or after a step of a pod's creation. The next agent continues, and no container runs
/// twice.
pub async fn kill_agent_between_steps(run: &mut Run) {
    let mut steps = [
        "ensure-pod-dir",
        "spawn-shim",
        "prepare-volumes",
        "create-sandbox",
        "attach-network",
        "write-etc-files",
        "prepare-image",
        "start-container",
    ];
    run.rng.shuffle(&mut steps);

    for step in steps {
        let node = run.any_node();
        let side = if run.rng.bool() { "before" } else { "after" };
        let failpoint = format!("{side}:{step}=return");
        run.journal.note(format_args!("STRIKE the failpoint {failpoint} on {node}"));
        run.daemon(&node).launch().environment = vec![("FAILPOINTS".to_owned(), failpoint)];
        run.restart(&node);
        run.create(&Template::new(step).bound_to(&node)).await;

        let (_, log) = run.until_ended(&node).await;
        assert!(log.contains("the agent kills itself"), "{log}");
        run.daemon(&node).launch().environment.clear();
        run.restart(&node);
        let pod = run.cluster.until_phase(step, "Running").await;
        assert!(run.marks(&pod).starts_with(&ONE_START.map(str::to_owned)), "I: {step}: {:?}", run.marks(&pod));
    }

    assert_eq!(
        *lock(&run.load.unready_nodes),
        [""; 0],
        "C: an agent was away for a moment, and its node was not ready"
    );
}

/// Even without the agent, the pod supervisor (shim) terminates the failover-enabled pod before its replacement exists.
/// All other pods keep running.
pub async fn stop_agent(run: &mut Run) {
    let node = run.any_node();
    super::network::lose_node(run, &node, &Disruption::Stop(node.clone())).await;
}

/// A scheduler resumes with a stale view of the cluster. The API server rejects bindings based on that view.
pub async fn stop_scheduler(run: &mut Run) {
    let stopped = run.schedulers[0].clone();
    let other = run.schedulers[1].clone();
    run.inject(&Disruption::Stop(stopped));
    let large = |name: &str| Template { resources: "requests: {cpu: 2500m}".to_owned(), ..Template::new(name) };
    let seen = run.create(&large("large")).await;
    let node = run.cluster.until_phase("large", "Running").await.spec().node_name.clone();
    let unplaced = run.create(&large("unplaced").with("schedulerName: nobody")).await;

    // Whether the woken scheduler sends a stale binding depends on the order in which it reads its sockets. So the test
    // also sends the two bindings that the old view allows.
    let elsewhere = run.nodes.iter().find(|known| **known != node).expect("another node").clone();
    let item = |pod: &Pod, node: &str| Item {
        namespace: "default".to_owned(),
        pod: pod.name().to_owned(),
        uid: pod.uid().to_owned(),
        revision: pod.revision(),
        node: node.to_owned(),
    };
    let items = vec![item(&seen, &elsewhere), item(&unplaced, &node)];
    let answer = run.client().bind_batch(BindBatchRequest { items, ..BindBatchRequest::default() }).await;
    let codes: Vec<Code> = answer.expect("an answer").results.iter().map(|result| result.code()).collect();
    assert_eq!(codes, [Code::AlreadyBound, Code::NoFit], "R: stale bindings");
    run.delete("unplaced", None).await;

    run.heal();
    run.inject(&Disruption::Kill(other));
    run.until_served(&node).await;
    run.delete("large", None).await;
}

/// All daemons die and start at the same moment, twice. No container notices.
pub async fn restart_everything(run: &mut Run) {
    for _ in 0..2 {
        let mut daemons = [run.nodes.clone(), run.servers.clone(), run.schedulers.clone()].concat();
        run.rng.shuffle(&mut daemons);
        daemons.into_iter().for_each(|name| run.inject(&Disruption::Kill(name)));
        run.settle().await;
    }
}

/// All schedulers compete for too little capacity, and then only two do. Users bind pods directly to nodes at the same
/// time, through all API servers.
pub async fn many_schedulers(run: &mut Run) {
    for wave in 0..2 {
        if wave == 1 {
            run.schedulers.clone().into_iter().skip(2).for_each(|scheduler| run.inject(&Disruption::Kill(scheduler)));
        }

        let mut requests = JoinSet::new();
        for index in 0..24 {
            let large = Template {
                resources: "requests: {cpu: 1}".to_owned(),
                ..Template::new(&format!("wave-{wave}-{index}"))
            };
            let pod = if index % 2 == 0 { large.bound_to(&run.any_node()) } else { large }.pod();
            let server = run.any_server();
            let client = run.client_of(&server);
            // The API server refuses a pod that specifies a full node.
            requests.spawn(async move { client.create(pod).await.is_ok() });
        }

        let created = requests.join_all().await.into_iter().filter(|is_created| *is_created).count();
        run.journal.note(format_args!("{created} pods with one CPU each are created"));

        // Each deletion frees capacity, for which the schedulers compete again.
        let of_wave =
            async || run.pods().await.into_iter().filter(|pod| pod.name().starts_with("wave-")).collect::<Vec<_>>();
        wait::until("all pods to be bound and deleted", || async {
            let left = of_wave().await;
            for pod in left.iter().filter(|pod| pod.node_name().is_some()) {
                run.delete(pod.name(), Some(0)).await;
            }
            if left.is_empty() { Ok(()) } else { Err(format!("{} are left", left.len())) }
        })
        .await;
    }
}
