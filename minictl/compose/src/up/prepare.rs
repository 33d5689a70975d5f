//! The steps of `compose up` before it applies an object: it gathers the facts, checks the plan, and then provides the
//! images and the data.

use minictl_core::connection::WITHOUT_WARNINGS;
use minictl_core::console::{print_progress, print_warning};
use minictl_core::error::CliError;
use minipod_compose::migrate::Recreation;
use minipod_compose::{ClusterFacts, ComposePlan, PinnedImages};
use minipod_proto::v1::Object;

use super::super::context::UpContext;
use super::super::daily::UpScaleArgs;
use super::super::data::{self, DataArgs, ProjectData};
use super::super::docker_data::{self, DockerData, DockerDataArgs};
use super::super::follow::ProjectWriter;
use super::super::images::{self, ImageArgs, PreparedImages};
use super::super::networks::{self, NetworkFindings};
use super::super::pins::{PullPolicy, SavedPins};
use super::super::publishing::{self, ClusterAddresses, publishes_ports};
use super::super::{data_warnings, docker_versions, image_facts, pull, renamed_volumes, saved_pins, stages, stored};
use super::planner::{self, Planner};
use super::{checks, redirected_mounts};

/// The flags that the preparation depends on.
#[derive(Clone, Copy)]
pub struct UpSettings<'a> {
    pub images: &'a ImageArgs,
    pub data: &'a DataArgs,
    pub docker_data: &'a DockerDataArgs,
    pub scale: &'a UpScaleArgs,
    pub pull: Option<PullPolicy>,
    /// `--wait`.
    pub awaits_health: bool,
}

/// A project with its plan for this cluster. No service has changed yet.
pub struct PreparedProject<'a> {
    /// It refers to the images that are not loaded yet by [`Self::expected_images`].
    pub plan: ComposePlan,
    pub writer: ProjectWriter<'a>,
    planner: Planner<'a>,
    images: PreparedImages,
    expected_images: PinnedImages,
    /// Describes each version that a new service takes over from Docker.
    adoptions: Vec<String>,
    data: ProjectData,
    docker_data: DockerData,
    networks: NetworkFindings,
    cluster: ClusterAddresses,
    /// False only in a dry run.
    has_namespace: bool,
}

/// A project whose images and data are in the cluster.
pub struct ProvidedProject<'a> {
    pub plan: ComposePlan,
    pub writer: ProjectWriter<'a>,
    pub cluster: ClusterAddresses,
    /// The image versions that `pull` and `down` have saved.
    pub saved_pins: SavedPins,
}

impl<'a> PreparedProject<'a> {
    /// Builds the images and creates the namespace, unless this is a dry run. Everything else only reads.
    pub async fn gather(context: &UpContext<'a>, settings: UpSettings<'a>) -> Result<Self, CliError> {
        let UpContext { connection, namespace, outline, choice, stored, is_dry_run, is_forced, .. } = *context;

        let data = data::gather(context, settings.data).await?;
        let networks = networks::gather(context).await?;
        let has_ports = choice.objects(outline).any(|object| publishes_ports(&object));
        let cluster = if has_ports { ClusterAddresses::read(connection).await? } else { ClusterAddresses::default() };
        let mut facts = ClusterFacts {
            publishing: cluster.for_translation(stored),
            data: data.layout.clone(),
            snapshots: data::snapshots::facts(stored)?,
            workloads_with_unproven_data: stages::workloads_with_unproven_data(stored),
            images: image_facts::remembered(stored)?,
            networks: networks.facts(),
            ..ClusterFacts::default()
        };

        // These errors should not cost the user a build.
        let without_images = planner::translate(context, &mut facts, &PinnedImages::new())?;
        context.scope.check_orphans_unharmed(&without_images, choice)?;
        renamed_volumes::check(&without_images, choice, context.scope)?;
        checks::names(context, &without_images, settings.images.engine()).await?;

        let mut known_pins = saved_pins::read(connection, namespace, stored).await?;
        let adopted =
            Box::pin(docker_versions::adopt(context, settings.images, settings.pull, &mut known_pins)).await?;
        let images = images::prepare(context, settings.images, &adopted, &known_pins).await?;
        let expected_images = images.provisional();
        let mut draft = planner::translate(context, &mut facts, &expected_images)?;

        // What an image declares depends on its version.
        let pins = Box::pin(pull::pin_workloads(connection, &mut draft, choice, &known_pins, settings.pull, is_forced))
            .await?;
        let image_findings = image_facts::gather(context, &images, &pins).await?;
        facts.images = image_findings.facts();
        facts.images.awaits_health = settings.awaits_health;

        if !is_dry_run {
            stored::create_namespace(connection, outline).await?;
        }
        let has_namespace = !is_dry_run || stored::may_have_namespace(connection, namespace).await?;
        if has_namespace {
            let services: Vec<&Object> = choice.objects(&draft).filter(publishes_ports).collect();
            let refusals = publishing::refusals(connection, &services, stored);
            facts.publishing.refusals = Box::pin(WITHOUT_WARNINGS.scope((), refusals)).await;
        }

        let mut planner = Planner { facts, image_findings, known_pins, scale: settings.scale };
        let plan = planner.plan(context, &expected_images, &pins)?;
        let engine = settings.images.engine();
        let docker_data = docker_data::gather(context, settings.docker_data, engine, &data.layout, &plan).await?;
        let writer = ProjectWriter::new(context, pins).await?;

        Ok(PreparedProject {
            plan,
            writer,
            planner,
            images,
            expected_images,
            adoptions: adopted.steps,
            data,
            docker_data,
            networks,
            cluster,
            has_namespace,
        })
    }

    /// Prints where the data is, and the warnings that the translation cannot know of.
    pub fn report(&self, context: &UpContext<'_>) {
        self.data.report();

        let mut warnings = data_warnings::of_claims(&self.plan, context.choice, context.scope);
        warnings.extend(self.planner.image_findings.warnings.iter().cloned());
        warnings.extend(networks::address_warnings(context.choice.objects(&self.plan), context.stored));
        warnings.extend(context.scope.orphan_warning());
        for warning in warnings {
            print_warning!("{warning}");
        }
    }

    /// Warns about each [`Recreation`] that the user has not asked for, and fails if one could cost data.
    pub fn check_recreations(&self, context: &UpContext<'_>) -> Result<(), CliError> {
        if context.is_forced {
            return Ok(());
        }

        for service in context.choice.services(&self.plan) {
            let name = &service.name;
            match Recreation::of(service, &self.plan, context.stored, &self.planner.facts) {
                None => {}
                Some(harmless @ Recreation::Harmless) => print_warning!("{}", harmless.describe(name)),
                Some(harmful) => {
                    let hint = format!(
                        "no service was changed. Copy that data out with `minictl cp`, and then run: minictl compose \
                         up --force-recreate --no-deps {name}"
                    );
                    return Err(CliError::failed(harmful.describe(name), hint));
                }
            }
        }

        Ok(())
    }

    pub fn warn_about_data(&self) {
        self.data.warn();
    }

    /// Fails if the cluster would reject the plan. Returns the objects as the API server would store them, as far as it
    /// can tell.
    pub async fn check(&self, context: &UpContext<'_>) -> Result<Vec<Object>, CliError> {
        image_facts::check(context, &self.plan).await?;

        if !self.has_namespace {
            return Ok(Vec::new());
        }

        let accepted = checks::writes(&self.writer, context.choice.objects(&self.plan)).await?;
        redirected_mounts::check(context.choice.objects(&self.plan), &accepted)?;
        Ok(accepted)
    }

    pub fn warn_about_new_ports(&self, context: &UpContext<'_>) {
        let services: Vec<&Object> = context.choice.objects(&self.plan).filter(publishes_ports).collect();
        self.cluster.warn_about_new_ports(&services, context.stored);
    }

    /// What [`Self::provide`] would do, and the builds that a dry run has left out.
    pub fn describe(&self, context: &UpContext<'_>) -> Vec<String> {
        let mut steps = self.adoptions.clone();
        steps.extend(self.images.describe());
        if !self.has_namespace {
            steps.push(format!("create the namespace {}", context.namespace));
        }

        steps.extend(self.networks.describe());
        steps.extend(self.data.describe());
        steps.extend(self.docker_data.describe());
        steps
    }

    /// Loads the images, joins the shared networks, and stores the data.
    pub async fn provide(mut self, context: &UpContext<'_>) -> Result<ProvidedProject<'a>, CliError> {
        for adoption in &self.adoptions {
            print_progress!("{adoption}");
        }

        let loaded = self.images.load(context.connection).await?;
        if loaded != self.expected_images {
            self.plan = self.planner.plan(context, &loaded, &self.writer.pins)?;
        }

        self.networks.join(context).await?;
        self.data.store(context, &self.plan).await?;
        Box::pin(self.docker_data.import(context)).await?;

        let saved_pins = self.planner.known_pins.saved;
        Ok(ProvidedProject { plan: self.plan, writer: self.writer, cluster: self.cluster, saved_pins })
    }
}
