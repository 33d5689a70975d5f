//! The rules that one Deployment must obey. The oracle knows what the user has asked for, what the processes have run,
//! and which result was reported. It reads no ReplicaSet, copy or pin.

use std::fmt;

use minipod_proto::guarded_rollouts::{DEFAULT_WATCH_S, RolloutPhase};

use super::{
    content::{Content, Sources, Template, Value},
    requests::{Manifests, Published, Request},
    scenario::Setup,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    SuccessRunsTheNewestRequest,
    SuccessNeedsHealthyPods,
    RollbackRunsWhatHasServed,
    NoUnaskedRollbackOverChangedData,
    UndoChoosesThePreviousGoodRevision,
    UndoIsRefusedOnlyWithoutATarget,
    RestoreChoosesWhatHasServed,
    PruneKeepsNeededImages,
    AWorkingRequestSucceeds,
    AFailureLeavesTheAppServing,
    ALostWayBackIsReported,
    EveryRolloutEnds,
    /// This keeps the nodes' ledgers as they are, and gives the volume of one replica one writer.
    AnUpdateInPlaceAddsNoPod,
    NothingPanics,
}

impl Rule {
    pub fn broken(self, details: String) -> Result<(), Violation> {
        Err(Violation { rule: self, details })
    }
}

pub struct Violation {
    pub rule: Rule,
    pub details: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "breaks {:?}: {}", self.rule, self.details)
    }
}

/// The latest process of a pod.
#[derive(Debug, Clone, Copy)]
pub struct Process {
    pub content: Content,
    /// For how long it has been ready, if it is.
    pub ready_s: Option<i64>,
}

/// What `rollout status` tells the user. The phase is `Watching` until the controller has seen the latest edit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    pub phase: RolloutPhase,
    pub cause: String,
    pub will_retry: bool,
    pub warns_of_no_way_back: bool,
}

#[derive(Debug, Clone, Copy)]
struct Served {
    content: Content,
    /// Whether it may have failed in a later rollout, so that an undo may pass it over.
    is_discredited: bool,
}

#[derive(Clone)]
pub struct Oracle {
    pub setup: Setup,
    pub manifests: Manifests,
    pub replicas: usize,
    pub is_paused: bool,
    /// The readings of the newest request.
    wanted: Vec<Request>,
    /// The requests that were replaced moments ago. Edits in quick succession may count as one.
    just_replaced: Vec<Request>,
    /// The sources that the user has asked for since the last success.
    later_sources: Vec<Sources>,
    /// The most recent is last.
    served: Vec<Served>,
    /// What has started since the last success, other than the last good content.
    unproved: Vec<Content>,
    /// What an undo since the last success may have asked for. It has served, and needs no observation period.
    undo_targets: Vec<Content>,
    report: Report,
    processes: Vec<Process>,
}

/// What the user does.
impl Oracle {
    pub fn new(setup: Setup, manifests: Manifests, published: &Published) -> Oracle {
        Oracle {
            setup,
            manifests,
            replicas: setup.first_replicas(),
            is_paused: false,
            wanted: vec![Request::new(manifests, setup.origin, published)],
            just_replaced: Vec::new(),
            later_sources: Vec::new(),
            served: Vec::new(),
            unproved: Vec::new(),
            undo_targets: Vec::new(),
            report: Report::default(),
            processes: Vec::new(),
        }
    }

    pub fn edit(&mut self, manifests: Manifests, published: &Published) {
        let earlier = self.just_replaced.iter().chain(&self.wanted);
        let readings = earlier.map(|request| request.edited(manifests, self.last_good(), self.setup.origin, published));
        self.request(manifests, readings.collect());
    }

    /// Writing a source again with the content that an undo or a restore has set aside may count as asking for it.
    pub fn rewrite_source(&mut self) {
        let sources = self.manifests.sources;
        let renewed = self.wanted.iter().map(|request| Request { sources, ..request.clone() });
        self.request(self.manifests, renewed.chain(self.wanted.clone()).collect());
    }

    fn request(&mut self, manifests: Manifests, readings: Vec<Request>) {
        self.manifests = manifests;
        self.just_replaced.append(&mut self.wanted);
        for reading in readings {
            if reading.manifests == manifests && !self.wanted.contains(&reading) {
                self.later_sources.push(reading.sources);
                self.wanted.push(reading);
            }
        }
    }

    /// The user has made no edit for longer than the controller waits for further ones.
    pub fn finish_edits(&mut self) {
        if !self.is_paused {
            self.just_replaced.clear();
        }
    }

    pub fn publish(&mut self, tag: &str, build: Value) {
        for request in self.wanted.iter_mut().chain(&mut self.just_replaced) {
            if request.is_unresolved && request.manifests.template.tag == tag {
                request.builds.insert(build);
            }
        }
    }

    /// What runs when the guard is added counts as having served.
    pub fn add_guard(&mut self) {
        self.setup.unguarded = false;
        self.record_success(self.processes[0].content);
    }

    /// `template` is the one that the undo has written; `None` if it was refused.
    pub fn undo(&mut self, template: Option<Template>) -> Result<(), Violation> {
        let mut targets = Vec::new();
        let mut may_refuse = self.served.is_empty();

        if let Some((last, earlier)) = self.served.split_last() {
            if self.report.phase != RolloutPhase::Released || self.replicas == 0 {
                targets.push(last.content);
            }
            if self.is_wanted(last.content) {
                let certain = earlier.iter().rposition(|served| !served.is_discredited);
                targets.extend(earlier[certain.unwrap_or(0)..].iter().map(|served| served.content));
                may_refuse = certain.is_none();
            }
        }

        let Some(template) = template else {
            return self.require(may_refuse, Rule::UndoIsRefusedOnlyWithoutATarget);
        };
        self.require(
            targets.iter().any(|target| target.template == template),
            Rule::UndoChoosesThePreviousGoodRevision,
        )?;

        self.undo_targets.clone_from(&targets);
        let sources = self.manifests.sources;
        let readings = targets.into_iter().map(|target| Request::exactly(target, sources));
        self.request(Manifests { template, sources }, readings.collect());
        Ok(())
    }

    /// Turns the oracle of a backup's moment into that of the restored Deployment, which has `template`.
    pub fn restore(&mut self, template: Template, published: &Published) -> Result<(), Violation> {
        let sources = self.manifests.sources;
        let manifests = Manifests { template, sources };
        let mut readings = Vec::new();

        let has_changed_data = self.setup.volume && !self.unproved.is_empty();
        if let Some(good) = self.last_good()
            && !has_changed_data
        {
            readings.push(Request::exactly(good, sources));
        }

        let is_decided = matches!(self.report.phase, RolloutPhase::Released | RolloutPhase::RolledBack);
        let has_way_back = self.last_good().is_some_and(|good| !self.has_lost_secret(good));
        if !has_way_back || has_changed_data || (self.setup.volume && !is_decided) {
            readings.extend(self.unproved.iter().map(|content| Request::exactly(*content, sources)));
            for mut request in self.wanted.iter().chain(&self.just_replaced).cloned() {
                request.manifests.sources = sources;
                request.sources = request.sources.surviving(sources);
                if request.is_unresolved {
                    request.builds.extend(Request::new(request.manifests, self.setup.origin, published).builds);
                }
                readings.push(request);
            }
        }

        readings.retain(|reading| reading.manifests == manifests);
        self.require(!readings.is_empty(), Rule::RestoreChoosesWhatHasServed)?;

        let new = Oracle::new(self.setup, manifests, published);
        *self = Oracle { replicas: self.replicas, is_paused: self.is_paused, wanted: readings, ..new };
        Ok(())
    }
}

/// What the cluster does.
impl Oracle {
    /// Checks the rules that hold at every moment.
    pub fn observe(&mut self, report: Report, processes: Vec<Process>) -> Result<(), Violation> {
        let has_added_pod = processes.len() > self.processes.len().max(self.replicas);
        self.report = report;
        self.processes = processes;
        if self.setup.unguarded {
            return Ok(());
        }

        self.require(!(self.setup.in_place && has_added_pod), Rule::AnUpdateInPlaceAddsNoPod)?;

        if self.report.phase.has_failed() {
            for served in &mut self.served {
                served.is_discredited |= self.wanted.iter().any(|request| request.admits(served.content));
            }
        }

        match self.report.phase {
            RolloutPhase::Released => self.check_success(),
            RolloutPhase::RolledBack => self.check_data().and_then(|()| self.check_rollback()),
            RolloutPhase::GoingBack | RolloutPhase::Waiting => self.check_data(),
            RolloutPhase::Watching | RolloutPhase::Held | RolloutPhase::Failed => Ok(()),
        }
    }

    pub fn note_start(&mut self, content: Content) {
        if !self.is_last_good(content) && !self.unproved.contains(&content) {
            self.unproved.push(content);
        }
    }

    fn check_success(&mut self) -> Result<(), Violation> {
        let Some(content) = self.processes.first().map(|process| process.content) else { return Ok(()) };
        self.require(self.all_run(content) && self.is_wanted(content), Rule::SuccessRunsTheNewestRequest)?;
        let is_known = self.last_good() == Some(content) || self.undo_targets.contains(&content);
        self.require(is_known || self.has_proved(content), Rule::SuccessNeedsHealthyPods)?;

        self.record_success(content);
        Ok(())
    }

    fn check_data(&self) -> Result<(), Violation> {
        // Sources that have been proved with the last good template are a step forward.
        let is_safe = self.unproved.iter().all(|content| self.has_proved(*content));
        self.require(!self.setup.volume || is_safe, Rule::NoUnaskedRollbackOverChangedData)
    }

    fn check_rollback(&mut self) -> Result<(), Violation> {
        let rule = Rule::RollbackRunsWhatHasServed;
        let Some(good) = self.last_good() else { return self.require(false, rule) };
        let Some(other) = self.processes.iter().find(|process| !self.is_last_good(process.content)) else {
            return Ok(());
        };

        // The last good template may move on to later sources, but only through an observation period.
        let content = other.content;
        let known = [&self.later_sources[..], &[good.sources]].concat();
        let is_requested = known.iter().any(|sources| sources.config == content.sources.config)
            && known.iter().any(|sources| sources.password == content.sources.password);
        let has_good_program = content.template == good.template && content.build == good.build;
        self.require(has_good_program && is_requested && self.has_proved(content), rule)?;

        self.record_served(content);
        Ok(())
    }

    /// Checks the rules that hold when all outages are over and nothing changes anymore. `accepted` is the database's
    /// password.
    pub fn check_at_rest(&self, accepted: Option<Value>) -> Result<(), Violation> {
        if self.setup.unguarded || self.is_paused || self.replicas == 0 {
            return Ok(());
        }

        let phase = self.report.phase;
        let can_work = self.wanted.iter().all(|request| !request.builds.is_empty())
            && self.wanted.iter().flat_map(Request::contents).all(|content| content.works(accepted));
        if can_work {
            return self.require(phase == RolloutPhase::Released && self.is_serving(), Rule::AWorkingRequestSucceeds);
        }

        // Asking for the last good revision again is no new rollout, even if the database now refuses it.
        let good = self.last_good();
        if good.is_some_and(|good| self.is_wanted(good) && good.is_locked_out(accepted)) {
            return Ok(());
        }

        let is_open = matches!(phase, RolloutPhase::Watching | RolloutPhase::GoingBack) || self.report.will_retry;
        self.require(!is_open, Rule::EveryRolloutEnds)?;

        match good {
            Some(good) if !self.is_serving() => self.check_downtime(good, accepted),
            _ => Ok(()),
        }
    }

    /// An app that has served may stay down only if no safe step would bring it back.
    fn check_downtime(&self, good: Content, accepted: Option<Value>) -> Result<(), Violation> {
        if self.has_lost_secret(good) {
            let is_honest = self.report.warns_of_no_way_back && self.report.phase != RolloutPhase::Waiting;
            return self.require(is_honest, Rule::ALostWayBackIsReported);
        }

        let with_password = |password| Content { sources: Sources { password, ..good.sources }, ..good };
        let could_serve = good.works(accepted)
            || self.wanted.iter().all(|request| with_password(request.sources.password).works(accepted));
        let has_changed_data = self.setup.volume && !self.unproved.is_empty();
        self.require(!could_serve || has_changed_data, Rule::AFailureLeavesTheAppServing)
    }

    fn record_success(&mut self, content: Content) {
        self.record_served(content);
        self.wanted = vec![Request::exactly(content, self.manifests.sources)];
        self.just_replaced.clear();
        self.later_sources.clear();
        self.undo_targets.clear();
    }

    fn record_served(&mut self, content: Content) {
        self.served.retain(|served| served.content != content);
        self.served.push(Served { content, is_discredited: false });
        self.unproved.clear();
    }

    pub fn last_good(&self) -> Option<Content> {
        self.served.last().map(|served| served.content)
    }

    /// After the deletion of its Secret, a new pod of the last good revision gets a later password.
    fn is_last_good(&self, content: Content) -> bool {
        self.last_good()
            .is_some_and(|good| content == Content { sources: good.sources.surviving(content.sources), ..good })
    }

    fn has_lost_secret(&self, content: Content) -> bool {
        content.sources.deletions != self.manifests.sources.deletions
    }

    fn is_wanted(&self, content: Content) -> bool {
        self.wanted.iter().any(|request| request.admits(content))
    }

    fn all_run(&self, content: Content) -> bool {
        self.processes.iter().all(|process| process.content == content)
    }

    /// Whether all replicas have run this content for the observation period.
    fn has_proved(&self, content: Content) -> bool {
        let is_observed = self.processes.iter().all(|process| process.ready_s >= Some(DEFAULT_WATCH_S.into()));
        self.is_serving() && self.all_run(content) && is_observed
    }

    pub fn is_serving(&self) -> bool {
        let ready = self.processes.iter().filter(|process| process.ready_s.is_some());
        ready.filter(|process| process.content.defect().is_none()).count() >= self.replicas
    }

    pub fn require(&self, holds: bool, rule: Rule) -> Result<(), Violation> {
        if holds {
            return Ok(());
        }

        let Oracle { wanted, served, processes, .. } = self;
        rule.broken(format!("\n  wanted: {wanted:?}\n  served: {served:?}\n  running: {processes:?}"))
    }
}
