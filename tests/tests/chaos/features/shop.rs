//! Creates and removes `shop`, the namespace of the all-features chaos test. Checks that its apps serve clients
//! (invariant G of `docs/development/chaos.md`), and that minictl's output agrees with what clients see (invariant T).
//! Idle apps *sleep*: they are paused or scaled to zero.

use std::sync::Arc;

use futures_util::future::{join_all, try_join_all};
use minipod_client::Query;
use minipod_proto::sleep::{Depth, Sleeping};
use minipod_proto::v1::Pod;
use minipod_proto::{Kind, Resource};
use minipod_tests::{cluster, wait, web};

use super::apps::{self, APPS, App, NAMESPACE, WEB, WIKI, WITH_DATA};
use super::user::User;
use super::visitors::{AppResponse, SHORT_TIMEOUT, Visitors};
use crate::pods;
use crate::run::Run;

/// Disk space for the replicated PVC: 320 MiB each for the volume, its standby replica, and three earlier copies.
const STANDBY_FILES_KB: u64 = 5 * (320 << 10);

pub struct Shop {
    pub user: User,
    pub visitors: Arc<Visitors>,
}

impl Shop {
    pub async fn open(run: &mut Run) -> Shop {
        let user = User::of(run);
        let address = web::free_address(&run.cluster, 201);
        let failover = if run.rng.bool() { "Automatic" } else { "Manual" };
        run.reserved_kb = STANDBY_FILES_KB;
        user.run(&format!("image load {}", cluster::image("nginx").display())).await;
        user.run(&format!("address set --pool {address}")).await;
        user.apply(&web::definitions()).await;
        user.apply(&apps::file("shop.yaml").replace("FAILOVER", failover).replace("ADDRESS", &address.to_string()))
            .await;
        user.run("rollout status sidecar/proxy").await;
        user.apply(&APPS.map(|app| app.manifest()).join("---\n")).await;
        run.journal.note(format_args!("the shop is created, with failover: {failover}"));
        let nodes = (0..run.nodes.len()).map(|index| web::node_ip(&run.cluster, index));
        Shop { user, visitors: Visitors::new(nodes.chain([address]).collect()) }
    }

    pub async fn close(self, run: &Run) {
        self.user.run(&format!("delete namespace {NAMESPACE} --ignore-not-found")).await;
        wait::until("the end of the shop", || async {
            let read = run.client().get_object(Kind::Namespace, "", NAMESPACE).await;
            if read.is_err_and(|error| error.is_not_found()) { Ok(()) } else { Err("its namespace exists") }
        })
        .await;
    }

    /// Invariant G: waits until each app responds at every address through this version of the proxy sidecar. Returns
    /// each app's last response.
    pub async fn until_served(&self, run: &Run, version: &str) -> Vec<AppResponse> {
        let at_each_entry_ip = async |app: App| {
            let mut last = None;
            for &entry_ip in &self.visitors.entry_ips {
                let answer = wait::until("G: an answer", || self.visitors.visit(app, entry_ip, SHORT_TIMEOUT)).await;
                assert_eq!(answer.version, version, "H: the proxy of {} after the release", app.name);
                last = Some(answer);
            }
            last.expect("an address")
        };
        let answers = join_all(APPS.map(at_each_entry_ip)).await;
        run.journal.note(format_args!("all apps answer through {version}"));
        answers
    }

    /// Invariant T: `get`, `why` and `check` show the apps as asleep and available. Invariant G: the NetworkPolicies
    /// apply to sleeping apps.
    pub async fn assert_shown_asleep(&self, run: &mut Run) {
        let pinned_pod = pods::pinned_pod_of(&run.any_node());
        let call = |app: App| format!("timeout 1 wget -qO- http://{}.{NAMESPACE}/ & ", app.name);
        let fetch = async |calls: String| run.cluster.exec(&pinned_pod, "app", &["sh", "-c", &(calls + "wait")]).await;

        // A late packet from the time of the faults may wake an app, so the check may have to be repeated.
        wait::until("T: sleeping apps that are shown so", || async {
            let before = asleep(run).await?;
            assert_eq!(fetch(WITH_DATA.map(call).concat()).await?, "", "G: {pinned_pod} has passed the policy");
            for app in APPS {
                let argument = app.argument();
                let ready = format!("{0}/{0}", app.replicas);
                self.user.reads(&format!("get {argument}"), &[&ready, "sleeping since"]).await?;
                self.user.reads(&format!("why {argument}"), &["sleeping since", "wakes it"]).await?;
                self.user.reads(&format!("why ingress/{}", app.name), &["No step is wrong"]).await?;
            }

            let checked = self.user.once("check").await?;
            if checked.contains("cannot wake") {
                return Err(checked);
            }

            let now = asleep(run).await?;
            if now == before { Ok(()) } else { Err(format!("{before:?} became {now:?} without a visit")) }
        })
        .await;
        wait::until("G: a call that the policy allows", || async {
            fetch(call(WEB)).await.and_then(|said| if said.trim() == WEB.name { Ok(()) } else { Err(said) })
        })
        .await;
        run.journal.note("all apps have slept, and were shown so");
    }

    /// Invariant T: the apps are shown as available, so one request to each must be enough.
    pub async fn visit_once(&self, run: &mut Run) -> Vec<AppResponse> {
        let visits =
            APPS.map(|app| self.visitors.visit(app, self.visitors.any_entry_ip(&mut run.rng), wait::WAIT_TIMEOUT));
        try_join_all(visits).await.unwrap_or_else(|error| panic!("T: an app is shown as available, but {error}"))
    }

    /// Deletes a ConfigMap without which the stopped wiki cannot wake.
    pub async fn break_wiki(&self, run: &Run) {
        until_asleep(run).await;
        self.user.run("delete configmap wiki --ignore-not-found").await;
        run.journal.note("the wiki has lost its ConfigMap");
    }

    /// Invariant T: the wiki is unavailable, and `get`, `why` and `check` say so. Then restores its ConfigMap.
    pub async fn repair_wiki(&self, run: &mut Run) {
        wait::until("T: the wiki to be shown as down", || async {
            self.user.reads("get deployment/wiki", &["0/1"]).await?;
            self.user.reads("why deployment/wiki", &["cannot wake", "ConfigMap"]).await?;
            self.user.reads("check", &["cannot wake", "wiki"]).await
        })
        .await;

        let answer = self.visitors.visit(WIKI, self.visitors.any_entry_ip(&mut run.rng), SHORT_TIMEOUT).await;
        assert!(answer.is_err(), "T: the wiki is shown as down, and answers {answer:?}");
        self.user.apply(&WIKI.manifest()).await;
        run.journal.note("the wiki was shown as down, and has its ConfigMap again");
    }
}

pub async fn until_asleep(run: &Run) {
    wait::until("C: all apps to sleep", || asleep(run)).await;
}

/// Returns the apps' conditions if all are asleep and their pods match their sleep mode.
async fn asleep(run: &Run) -> Result<Vec<Sleeping>, String> {
    let mut conditions = Vec::new();
    for App { name, kind, depth, replicas, .. } in APPS {
        let workload = run.client().get_object(kind, NAMESPACE, name).await.map_err(|error| error.to_string())?;
        match Sleeping::of(&workload.to_json()["status"]) {
            Some(sleeping) if sleeping.state.is_asleep() => conditions.push(sleeping),
            other => return Err(format!("{name} is {other:?}")),
        }

        let query = Query::namespace(NAMESPACE).with_labels(format!("app={name}"));
        let mut pods = run.client().list::<Pod>(&query).await.map_err(|error| error.to_string())?.items;
        pods.retain(|pod| !pod.is_terminal());
        let wanted = if depth == Depth::Stop { 0 } else { replicas };
        if pods.len() != wanted {
            return Err(format!("{name} sleeps with the pods {:?}", Vec::from_iter(pods.iter().map(|pod| pod.name()))));
        }
    }

    Ok(conditions)
}
