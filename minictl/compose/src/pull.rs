//! `compose pull` and `up --pull`: finds the digests that the project's tags have now. Nodes download the images during
//! the rollout, before they stop an old pod.

use std::collections::BTreeMap;

use clap::Args;
use minictl_core::connection::Connection;
use minictl_core::console::{print_note, print_progress, print_warning};
use minictl_core::error::CliError;
use minictl_core::images::view::short_digest;
use minictl_core::view::text;
use minipod_api_types::image_pins::{ImagePin, ImagePins};
use minipod_api_types::image_updates::SCHEDULE;
use minipod_client::ClientError;
use minipod_compose::ComposePlan;
use minipod_compose_file::ComposeOptions;
use minipod_proto::v1::Object;

use super::changes::{ServiceSelection, is_workload};
use super::pins::{ProjectPins, PullPolicy, SavedPins, WorkloadPins, differs};
use super::{images, project, saved_pins, stored};

#[derive(Debug, Args)]
pub struct ComposePullArgs {
    /// Limit to these services.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Also pull the services' dependencies.
    #[arg(long)]
    include_deps: bool,
    /// Warn about images that cannot be looked up, and continue with the others.
    #[arg(long)]
    ignore_pull_failures: bool,
    /// With missing, look up only the images that have no version yet.
    #[arg(long, value_name = "POLICY", default_value = "always", value_parser = ["always", "missing"])]
    policy: String,
    /// Print only warnings and errors.
    #[arg(short, long)]
    quiet: bool,
    /// Accepted for compatibility: images that are built are always skipped.
    #[arg(long, hide = true)]
    pub ignore_buildable: bool,
}

impl ComposePullArgs {
    fn report(&self, line: std::fmt::Arguments<'_>) {
        if !self.quiet {
            print_progress!("{line}");
        }
    }
}

pub async fn run(connection: &Connection, project: ComposeOptions, options: &ComposePullArgs) -> Result<(), CliError> {
    let (project, plan) = project::read(&ComposeOptions { services: options.services.clone(), ..project })?;
    let namespace = plan.namespace.as_str();
    let choice = ServiceSelection::new(&plan, &options.services, options.include_deps);
    let stored = stored::list(connection, namespace, |_| false).await?;
    let known = saved_pins::read(connection, namespace, &stored).await?;

    let mut resolver = TagResolver { connection, resolved: BTreeMap::new() };
    let mut changes = SavedPins::new();
    for workload in choice.objects(&plan).filter(|object| is_workload(object)) {
        let name = &workload.meta().name;
        let moved = changes.entry(name.clone()).or_default();

        for (image, policy) in allowed_lookups(&known, workload, Some(PullPolicy::Always)) {
            let present = known.present(workload, &image);
            if present.is_some() && options.policy == "missing" {
                continue;
            }
            if present.is_none() && images::is_built_or_loaded(connection, &project, &plan, &image, &stored).await? {
                options
                    .report(format_args!("{name}: {} is skipped, because it is built or loaded", text::line(&image)));
                continue;
            }

            let pin = match resolver.resolve(workload, &image, policy).await {
                Err(error @ ClientError::Refused { .. }) if options.ignore_pull_failures => {
                    print_warning!("{name}: {error}");
                    continue;
                }
                resolved => resolved?,
            };
            if differs(&pin, present) {
                options.report(format_args!("{name}: the next `up` runs {}", versioned(&image, &pin)));
                let entry = known.saved_entry(workload, &image, pin);
                moved.insert(image, entry);
            } else {
                options.report(format_args!("{name}: {} is up to date", versioned(&image, &pin)));
            }
        }
    }

    if changes.values().any(|pins| !pins.is_empty()) {
        stored::create_namespace(connection, &plan).await?;
    }
    saved_pins::update(connection, namespace, &changes).await
}

/// Gives the chosen workloads of a plan their image versions, and returns these by workload name.
pub async fn pin_workloads(
    connection: &Connection,
    plan: &mut ComposePlan,
    choice: &ServiceSelection,
    known: &ProjectPins<'_>,
    flag: Option<PullPolicy>,
    is_forced: bool,
) -> Result<BTreeMap<String, WorkloadPins>, CliError> {
    let mut resolver = TagResolver { connection, resolved: BTreeMap::new() };
    let mut all = BTreeMap::new();
    let needed = plan.objects.iter_mut().filter(|planned| choice.needs(&planned.services));

    for workload in needed.map(|planned| &mut planned.object).filter(|object| is_workload(object)) {
        let name = workload.meta().name.clone();
        let resolved = resolver.resolve_for_up(workload, known, flag).await?;
        let chosen = known.choose(workload, &resolved);

        for (image, pin) in known.outdated(workload).filter(|(image, _)| resolved.get(image).is_none()) {
            print_note!("{name}: ignores {}, which an earlier `pull` or `down` saved", versioned(image, pin));
        }
        for (image, pin) in &chosen.pins.0 {
            if chosen.are_new && known.running(workload, image).is_some_and(|old| !old.is_same_content(pin)) {
                print_progress!("{name}: updates to {}", versioned(image, pin));
            }
        }

        known.write(workload, &chosen, is_forced);
        all.insert(name, chosen);
    }

    Ok(all)
}

/// Leaves out the tags that only automatic updates may move, and says so.
fn allowed_lookups(
    known: &ProjectPins<'_>,
    workload: &Object,
    flag: Option<PullPolicy>,
) -> BTreeMap<String, PullPolicy> {
    let name = &workload.meta().name;
    let mut allowed = BTreeMap::new();
    for (image, policy) in known.lookups(workload, flag) {
        if known.has_automatic_updates(workload, &image) {
            print_note!(
                "{name}: {} keeps its version, because automatic updates are on. To update sooner, change {SCHEDULE}",
                text::line(&image)
            );
        } else {
            allowed.insert(image, policy);
        }
    }

    allowed
}

fn versioned(image: &str, pin: &ImagePin) -> String {
    text::line(&format!("{image}@{}", short_digest(&pin.digest))).into_owned()
}

/// Resolves each tag only once, so that services that share it get the same version.
struct TagResolver<'a> {
    connection: &'a Connection,
    resolved: BTreeMap<String, ImagePin>,
}

impl TagResolver<'_> {
    async fn resolve(&mut self, workload: &Object, image: &str, policy: PullPolicy) -> Result<ImagePin, ClientError> {
        if let Some(pin) = self.resolved.get(image) {
            return Ok(pin.clone());
        }

        let pin = images::resolve_tag(self.connection, workload, image, policy).await?;

        self.resolved.insert(image.to_owned(), pin.clone());
        Ok(pin)
    }

    /// Without the flag, `pull_policy: always` still works for a restricted role.
    async fn resolve_for_up(
        &mut self,
        workload: &Object,
        known: &ProjectPins<'_>,
        flag: Option<PullPolicy>,
    ) -> Result<ImagePins, CliError> {
        let mut resolved = ImagePins::default();
        for (image, policy) in allowed_lookups(known, workload, flag) {
            match self.resolve(workload, &image, policy).await {
                Ok(pin) => {
                    resolved.0.insert(image, pin);
                }
                Err(error @ ClientError::Denied { .. }) if flag.is_none() => {
                    print_warning!("{error}");
                }
                Err(error @ ClientError::Refused { .. }) => {
                    let message = format!("service {}: {error}", workload.meta().name);
                    let hint = "no service was restarted. Check the image's name, or run `up --pull missing`";
                    return Err(CliError::failed(message, hint));
                }
                Err(error) => return Err(error.into()),
            }
        }

        Ok(resolved)
    }
}
