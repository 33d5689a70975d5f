//! Plays a scenario on the in-memory cluster, and tells the oracles of each edit and of each second's outcome.

use std::collections::BTreeMap;

use minipod_decisions::node_queries::NodeQueryErrorKind;
use minipod_proto::{Resource, guarded_rollouts::RolloutPhase, templates, v1::Object};
use serde_json::{Value as Json, json};

use super::{
    client,
    content::{self, CONFIG_MAP, DATABASE, DATABASE_TAG, KEY, SECRET, Sources, TAGS, Template, Value, WEB},
    oracle::{Oracle, Report, Rule, Violation},
    pods::{Pods, architecture_of},
    requests::{Manifests, Published},
    scenario::{NODES, Origin, Outage, Scenario, Setup, Step},
};
use crate::fake::{ARCHITECTURES, Cluster, node};

/// Longer than the controller waits for further edits.
const DEBOUNCE_S: i64 = 3;
/// Longer than a crash back-off and the observation of a recovered pod, and than the progress deadline.
const LONGEST_SILENCE_S: i64 = 130;
const AGENT_RESTART_S: i64 = 2;
/// Longer than a rollout with all its retries.
const LONGEST_ROLLOUT_S: i64 = 2_000;

struct Backup {
    objects: Vec<Object>,
    oracles: BTreeMap<&'static str, Oracle>,
}

/// The last report of a Deployment, which is read again only after a write.
#[derive(Default)]
struct SeenReport {
    resource_version: String,
    report: Report,
}

#[derive(Default)]
pub struct Simulation {
    cluster: Cluster,
    pods: Pods,
    oracles: BTreeMap<&'static str, Oracle>,
    reports: BTreeMap<&'static str, SeenReport>,
    published: Published,
    backup: Option<Backup>,
    /// The second at which each outage ends.
    outages: BTreeMap<Outage, i64>,
    restarts: u32,
    previous_template: Option<Template>,
    now_s: i64,
    last_edit_s: i64,
    /// The time of the last entry in `log`.
    last_event_s: i64,
    log: String,
}

impl Simulation {
    pub fn play(scenario: &Scenario) -> Result<(), Violation> {
        let mut simulation = Simulation::new(scenario.setup);
        for step in [&[Step::Settle], &scenario.steps[..], &[Step::Resume, Step::Settle]].concat() {
            if let Err(violation) = simulation.take(step) {
                return violation.rule.broken(violation.details + &simulation.log);
            }
        }

        Ok(())
    }

    fn new(setup: Setup) -> Simulation {
        let mut cluster = Cluster::with(&Sources::default().to_config_map());
        cluster.defers_trigger_check = true;
        cluster.create(Sources::default().to_secret());
        for name in NODES {
            cluster.add(&node(name, architecture_of(name, setup)));
        }

        let mut simulation = Simulation { cluster, pods: Pods::new(setup), ..Simulation::default() };
        for (tag, build) in TAGS.into_iter().zip(Value::GOOD) {
            simulation.cluster.nodes.registry.remove(tag);
            simulation.publish(tag, build, setup.origin);
        }

        let mut apps = vec![(WEB, setup)];
        if setup.database {
            simulation.publish(DATABASE_TAG, Value::V1, setup.origin);
            apps.push((DATABASE, Setup { recreate: true, volume: true, unguarded: false, ..setup }));
        }
        for (app, setup) in apps {
            simulation.cluster.add(&content::claim(app));
            simulation.deploy(app, setup, Manifests { template: Template::first(app), sources: Sources::default() });
        }

        simulation
    }

    fn take(&mut self, step: Step) -> Result<(), Violation> {
        match step {
            Step::Wait(seconds) => (0..seconds).try_for_each(|_| self.tick()),
            Step::Settle => self.settle(),
            _ if self.applies(step) => {
                self.note(&format!("{step:?}"));
                self.last_edit_s = self.now_s;
                self.edit(step)?;
                self.observe()
            }
            _ => Ok(()),
        }
    }

    fn applies(&self, step: Step) -> bool {
        let web = &self.oracles[WEB];
        match step {
            Step::Publish(..) | Step::Prune | Step::RestartServer | Step::CrashAgent(_) | Step::Begin(..) => true,
            Step::AddGuard => web.setup.unguarded,
            // Without the guard, nothing is promised about these edits.
            _ if web.setup.unguarded => false,
            // The API server drops a write that changes nothing.
            Step::SetConfig(config) => config != web.manifests.sources.config,
            Step::SetPassword(password) => password != web.manifests.sources.password,
            Step::Resume => web.is_paused,
            Step::Pause | Step::Undo | Step::RolloutRestart => !web.is_paused,
            _ => true,
        }
    }

    fn note(&mut self, event: &str) {
        self.last_event_s = self.now_s;
        self.log += &format!("\n{:>6} s  {event}", self.now_s);
    }
}

/// The user's edits.
impl Simulation {
    fn edit(&mut self, step: Step) -> Result<(), Violation> {
        let setup = self.web().setup;
        let Manifests { template, sources } = self.web().manifests;

        match step {
            Step::SetTag(tag) => self.set_template(Template { tag, ..template }),
            Step::SetSetting(setting) => self.set_template(Template { setting, ..template }),
            Step::Revert => self.set_template(self.previous_template.unwrap_or(template)),
            Step::RolloutRestart => {
                self.restarts += 1;
                self.set_template(Template { restart: self.restarts, ..template });
            }
            Step::SetConfig(config) => {
                self.cluster.patch(&format!("ConfigMap {CONFIG_MAP}"), &format!("data: {{{KEY}: {}}}", config.name()));
                self.note_sources(Sources { config, ..sources });
            }
            Step::SetPassword(password) => {
                let sources = Sources { password, ..sources };
                let patch = json!({"data": sources.to_secret().to_json()["data"]});
                self.cluster.patch(&format!("Secret {SECRET}"), &patch.to_string());
                self.note_sources(sources);
            }
            Step::RecreateConfigMap(config) => {
                let sources = Sources { config, ..sources };
                self.cluster.delete(&format!("ConfigMap {CONFIG_MAP}")).add(&sources.to_config_map());
                self.note_sources(sources);
                self.oracles.values_mut().for_each(Oracle::rewrite_source);
            }
            Step::RecreateSecret(password) => {
                let sources = Sources { password, deletions: sources.deletions + 1, ..sources };
                self.cluster.delete(&format!("Secret {SECRET}")).create(sources.to_secret());
                self.note_sources(sources);
            }
            Step::RecreateDeployment => {
                self.cluster.delete(&format!("Deployment {WEB}"));
                self.deploy(WEB, setup, Manifests { template, sources });
            }
            Step::AddGuard => {
                self.patch(&json!({"metadata": {"annotations": content::guard(setup)}}));
                self.web().add_guard();
            }
            Step::Pause | Step::Resume => {
                self.patch(&json!({"spec": {"paused": step == Step::Pause}}));
                self.web().is_paused = step == Step::Pause;
            }
            Step::Scale(replicas) => {
                self.patch(&json!({"spec": {"replicas": replicas}}));
                self.web().replicas = replicas;
            }
            Step::Backup => {
                self.backup = Some(Backup { objects: client::back_up(&self.cluster), oracles: self.oracles.clone() });
            }
            Step::Begin(outage, seconds) => {
                self.outages.insert(outage, self.now_s + seconds);
                self.set_outage(outage, true);
            }
            Step::CrashAgent(node) => {
                self.pods.forget_agent_state(node);
                self.outages.entry(Outage::Stalled(node)).or_insert(self.now_s + AGENT_RESTART_S);
                self.set_outage(Outage::Stalled(node), true);
            }
            Step::Publish(tag, build) => self.publish(tag, build, setup.origin),
            Step::DeletePod => self.delete_pod(),
            Step::RestartServer => self.cluster.restart(),
            Step::Undo => self.undo()?,
            Step::Prune => self.prune()?,
            Step::Restore => self.restore()?,
            Step::Wait(_) | Step::Settle => {}
        }

        self.cluster.pass(0);
        Ok(())
    }

    fn web(&mut self) -> &mut Oracle {
        self.oracles.get_mut(WEB).expect("the app")
    }

    fn deploy(&mut self, app: &'static str, setup: Setup, manifests: Manifests) {
        self.cluster.add(&content::deployment(app, manifests.template, setup));
        self.oracles.insert(app, Oracle::new(setup, manifests, &self.published));
    }

    fn patch(&mut self, patch: &Json) {
        self.cluster.patch(&format!("Deployment {WEB}"), &patch.to_string());
    }

    fn set_template(&mut self, template: Template) {
        let web = self.oracles.get_mut(WEB).expect("the app");
        if template == web.manifests.template {
            return;
        }

        self.previous_template = Some(web.manifests.template);
        web.edit(Manifests { template, ..web.manifests }, &self.published);

        let container = template.to_container(web.setup);
        self.patch(&json!({"spec": {"template": {"spec": {"containers": [container]}}}}));
    }

    fn note_sources(&mut self, sources: Sources) {
        for oracle in self.oracles.values_mut() {
            oracle.edit(Manifests { sources, ..oracle.manifests }, &self.published);
        }
    }

    fn publish(&mut self, tag: &'static str, build: Value, origin: Origin) {
        if origin.is_loaded() {
            let per_archive = if origin == Origin::Loaded { ARCHITECTURES.len() } else { 1 };
            for architectures in ARCHITECTURES.chunks(per_archive) {
                self.cluster.load_image(tag, &build.name(), architectures);
            }
        } else {
            self.cluster.nodes.registry.push(tag, &build.name());
        }

        self.published.entry(tag).or_default().push(build);
        for oracle in self.oracles.values_mut() {
            oracle.publish(tag, build);
        }
    }

    fn delete_pod(&mut self) {
        if let Some(pod) = self.cluster.pods().iter().find(|pod| pod.name().starts_with(WEB)) {
            self.cluster.delete(&format!("Pod {}", pod.name()));
        }
    }

    fn undo(&mut self) -> Result<(), Violation> {
        let Some(mut undone) = client::undo(&self.cluster, WEB) else { return self.web().undo(None) };
        self.web().undo(Some(template_of(&undone)))?;

        // The API server counts a change of a Deployment's annotations too.
        undone.meta_mut().expect("metadata").generation += 1;
        self.cluster.change(&format!("Deployment {WEB}"), |deployment| *deployment = undone);
        Ok(())
    }

    fn prune(&mut self) -> Result<(), Violation> {
        client::prune(&mut self.cluster);

        let web = &self.oracles[WEB];
        if !web.setup.origin.is_loaded() {
            let Some(good) = web.last_good() else { return Ok(()) };
            let is_kept = NODES.iter().any(|node| self.cluster.nodes.agent(node).has(&good.build.name()));
            return web.require(is_kept, Rule::PruneKeepsNeededImages);
        }

        // A namespace's backup does not protect loaded images.
        self.backup = None;

        let left = client::cluster_images(&self.cluster);
        let mut removed = self.published.extract_if(.., |tag, _| left.iter().all(|image| image.spec.image != *tag));
        web.require(removed.all(|(tag, _)| tag != web.manifests.template.tag), Rule::PruneKeepsNeededImages)
    }

    fn restore(&mut self) -> Result<(), Violation> {
        let Some(backup) = self.backup.take() else { return Ok(()) };
        client::empty_namespace(&mut self.cluster);
        client::restore(&mut self.cluster, &backup.objects);

        self.oracles = backup.oracles;
        for (app, oracle) in &mut self.oracles {
            oracle.restore(template_of(&client::get_deployment(&self.cluster, app)), &self.published)?;
        }
        Ok(())
    }
}

/// The passing of time.
impl Simulation {
    fn set_outage(&mut self, outage: Outage, is_active: bool) {
        match outage {
            Outage::Stalled(node) if is_active => {
                self.cluster.stall(node);
            }
            Outage::Stalled(node) => {
                self.cluster.resume(node);
            }
            Outage::Unreachable(node) => {
                self.cluster.set_reachable(node, !is_active);
            }
            Outage::Images => {
                self.cluster.nodes.registry.failure = is_active.then_some(NodeQueryErrorKind::Unavailable);
                self.cluster.nodes.are_holders_down = is_active;
            }
        }
    }

    fn tick(&mut self) -> Result<(), Violation> {
        let ended: Vec<_> = self.outages.extract_if(.., |_, end_s| *end_s <= self.now_s).collect();
        for (outage, _) in ended {
            self.note(&format!("end of {outage:?}"));
            self.set_outage(outage, false);
        }

        let deletions = self.web().manifests.sources.deletions;
        for content in self.pods.run(&mut self.cluster, deletions) {
            let app = if content.is_database() { DATABASE } else { WEB };
            self.oracles.get_mut(app).expect("an app").note_start(content);
        }
        self.observe()?;

        self.cluster.pass(1);
        self.now_s += 1;
        if self.now_s >= self.last_edit_s + DEBOUNCE_S {
            self.oracles.values_mut().for_each(Oracle::finish_edits);
        }
        self.observe()
    }

    fn observe(&mut self) -> Result<(), Violation> {
        let apps: Vec<&'static str> = self.oracles.keys().copied().collect();
        for app in apps {
            let report = self.report_of(app);
            let processes = self.pods.processes(app, &self.cluster);
            self.oracles.get_mut(app).expect("an app").observe(report, processes)?;
        }
        Ok(())
    }

    fn report_of(&mut self, app: &'static str) -> Report {
        let deployment = client::get_deployment(&self.cluster, app);
        let resource_version = deployment.meta().resource_version.clone();
        let seen = self.reports.entry(app).or_default();
        if seen.resource_version == resource_version {
            return seen.report.clone();
        }

        let report = client::rollout_status(&deployment);
        if report != seen.report {
            self.note(&format!("  {app}: {report:?}"));
        }
        self.reports.insert(app, SeenReport { resource_version, report: report.clone() });
        report
    }

    fn settle(&mut self) -> Result<(), Violation> {
        let deadline_s = self.now_s + LONGEST_ROLLOUT_S;
        while !self.is_at_rest() {
            self.oracles[WEB].require(self.now_s < deadline_s, Rule::EveryRolloutEnds)?;
            self.tick()?;
        }

        self.cluster.assert_no_trigger_is_missed();
        self.oracles.values().try_for_each(|oracle| oracle.check_at_rest(self.pods.accepted_password))
    }

    fn is_at_rest(&self) -> bool {
        let mut silence_s = DEBOUNCE_S;
        for (app, oracle) in &self.oracles {
            let Some(SeenReport { report, .. }) = self.reports.get(app) else { return false };
            if report.will_retry && !oracle.is_paused && oracle.replicas > 0 {
                return false;
            }

            let is_decided = matches!(report.phase, RolloutPhase::Released | RolloutPhase::RolledBack);
            if !oracle.is_serving() || !(is_decided || oracle.setup.unguarded) {
                silence_s = LONGEST_SILENCE_S;
            }
        }

        self.outages.is_empty() && self.now_s >= self.last_event_s + silence_s
    }
}

fn template_of(deployment: &Object) -> Template {
    Template::of(&templates::pod_of(deployment).expect("a template").spec().containers[0])
}
