//! `compose down`: removes the objects of a project, each service before those that it depends on. Only `--volumes`
//! deletes data.

mod stop;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use futures_util::future::try_join_all;
use minictl_core::args::{JsonArgs, duration_or_unlimited};
use minictl_core::connection::Connection;
use minictl_core::console::{print_note, print_warning};
use minictl_core::error::CliError;
use minictl_core::objects;
use minipod_client::{ClientError, Query};
use minipod_compose::{PROJECT_LABEL, object_name};
use minipod_compose_file::{ComposeOptions, ComposeProblems, ComposeProject};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, templates};

use self::stop::StopWave;
use super::changes::is_workload;
use super::data::saved_files;
use super::docker_versions::{self, EngineArgs};
use super::preview::Preview;
use super::removal::{self, ServiceRemoval};
use super::scope::{OrphanPolicy, ProjectScope};
use super::{daily, file_errors, project, record, saved_pins, stored, trials};

#[derive(Debug, Args)]
pub struct ComposeDownArgs {
    /// Services to remove [default: all, including those of inactive profiles].
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Also delete the named and anonymous volumes declared in the Compose files, with their data. Bind mounts,
    /// external volumes and backups are kept. The backup schedule is kept as long as any data remains.
    #[arg(short, long, conflicts_with = "services")]
    volumes: bool,
    /// Seconds that a container gets to exit before it is killed [default: its stop_grace_period].
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// Maximum time to wait for a service's pods after their grace period; 0 waits forever.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration_or_unlimited)]
    wait_timeout: Duration,
    /// Also remove the project's services that came from other Compose files [default: COMPOSE_REMOVE_ORPHANS].
    #[arg(long)]
    remove_orphans: bool,
    /// Change nothing, but show what would be deleted, in order.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    engine: EngineArgs,
    #[command(flatten)]
    output: JsonArgs,
}

pub async fn run(connection: &Connection, project: &ComposeOptions, options: &ComposeDownArgs) -> Result<(), CliError> {
    if options.output.is_json() && !options.dry_run {
        return Err(CliError::usage("`down` has JSON output only for a dry run", "add --dry-run, or omit -o"));
    }

    let (project, problems) = project::read_partially(project)?;
    if options.volumes
        && let Some(problems) = &problems
        && !file_errors::are_volumes_certain(&project, problems)
    {
        let hint = "nothing was changed. The files decide which volumes to delete: correct them, or omit --volumes";
        return Err(CliError::failed(problems.to_string(), hint));
    }

    let namespace = object_name(&project.name);
    let found = stored::list(connection, &namespace, |kind| kind != Kind::BackupPlan || options.volumes).await?;
    if !options.volumes {
        trials::check_none(&found)?;
    }

    let policy = OrphanPolicy::new(&project, options.remove_orphans);
    let scope = if options.volumes {
        ProjectScope::new(&project, &found, policy, project::may_exist)?
    } else {
        ProjectScope::for_service_removal(&project, &found, policy, project::may_exist)?
    };

    if let Some(problems) = &problems {
        check_services_are_known(&project, &scope, problems)?;
        for problem in &problems.0 {
            print_warning!("{problem}");
        }
    } else if scope.has_files() {
        check_names(&project, &found, &options.services)?;
    }
    check_no_orphan_is_named(&scope, &options.services)?;
    if let Some(warning) = scope.orphan_warning() {
        print_warning!("{warning}");
    }

    let named = removal::with_pod_mates(&found, &options.services)?;
    for mate in named.iter().filter(|name| !options.services.contains(name)) {
        print_note!("{mate} goes too, because it is in the same pod");
    }

    let removal = ServiceRemoval::decide(&scope, &named);
    if removal.at_once.is_empty() && removal.after_pods.is_empty() {
        report_no_services(connection, &namespace).await?;
    }

    let (workloads, entrances): (Vec<&Object>, Vec<&Object>) =
        removal.at_once.iter().partition(|object| is_workload(object));
    let needs_record = !workloads.iter().all(|workload| scope.declares_service_of(workload));
    let recorded = record::read(connection, &namespace, needs_record).await?;
    let waves = stop::waves(&workloads, &record::stop_order(&project, recorded.as_ref()));
    let teardown = Teardown {
        connection,
        namespace: &namespace,
        scope: &scope,
        options,
        named: &named,
        removal,
        entrances,
        waves,
    };

    if options.dry_run {
        return teardown.preview().await?.print(options.output);
    }

    teardown.remove_services(recorded.is_some()).await?;
    if options.volumes {
        let volumes = teardown.volumes_to_delete().await?;
        stored::remove(connection, &volumes, options.wait_timeout).await?;
        stored::remove(connection, &teardown.needless_schedules(&volumes).await?, options.wait_timeout).await?;

        // Without the Compose files here, the saved ones may be the only copy.
        if options.services.is_empty() && teardown.removal.staying.is_empty() && scope.has_files() {
            saved_files::delete(connection, &namespace).await?;
        }
    } else if options.services.is_empty() && problems.is_none() {
        report_kept_data(&scope);
    }
    Ok(())
}

/// What one `down` removes.
struct Teardown<'a> {
    connection: &'a Connection,
    namespace: &'a str,
    scope: &'a ProjectScope<'a>,
    options: &'a ComposeDownArgs,
    /// The services to remove. Empty for all.
    named: &'a [String],
    removal: ServiceRemoval<'a>,
    /// The objects that accept external traffic. They go first.
    entrances: Vec<&'a Object>,
    waves: Vec<StopWave<'a>>,
}

impl<'a> Teardown<'a> {
    fn is_chosen(&self, object: &Object) -> bool {
        removal::is_chosen(self.scope, self.named, object)
    }

    async fn remove_services(&self, has_record: bool) -> Result<(), CliError> {
        let Teardown { connection, namespace, options, .. } = *self;
        let timeout = options.wait_timeout;

        docker_versions::warn_of_other_versions(connection, namespace, &options.engine).await;
        saved_pins::save_for_removal(connection, namespace, self.scope.stored, &self.removal.at_once).await;

        stored::remove(connection, &self.entrances, timeout).await?;
        daily::remove_runs(connection, namespace, self.named, timeout).await?;
        for wave in &self.waves {
            self.stop(wave).await?;
        }
        stored::remove(connection, &self.removal.after_pods, timeout).await?;

        // An interrupted `down` needs the order again, so the record goes last.
        if has_record {
            let staying: BTreeSet<&String> = self.removal.staying.iter().map(|object| &object.meta().name).collect();
            record::update(connection, namespace, |record| record.workloads.retain(|name, _| staying.contains(name)))
                .await;
        }
        Ok(())
    }

    async fn stop(&self, wave: &StopWave<'_>) -> Result<(), CliError> {
        let Teardown { connection, namespace, options, .. } = *self;

        let mut grace_period = wave.grace_period();
        if let Some(seconds) = options.timeout {
            let names: Vec<String> = wave.workloads.iter().map(|workload| workload.meta().name.clone()).collect();
            daily::set_stop_timeout(connection, namespace, &names, seconds).await?;
            grace_period = Duration::from_secs(seconds.into());
        }

        let timeout = options.wait_timeout.saturating_add(grace_period);
        stored::remove(connection, &wave.workloads, timeout).await?;
        stop::until_pods_are_gone(connection, namespace, |pod| wave.awaits(pod) && self.is_chosen(pod), timeout).await
    }

    async fn preview(&self) -> Result<Preview, CliError> {
        let runs = daily::list_runs(self.connection, self.namespace, self.named).await?;

        let mut deleted = self.entrances.clone();
        deleted.extend(&runs);
        deleted.extend(self.waves.iter().flat_map(|wave| &wave.workloads));
        deleted.extend(&self.removal.after_pods);

        if self.options.volumes {
            let volumes = self.volumes_to_delete().await?;
            let schedules = self.needless_schedules(&volumes).await?;
            deleted.extend(volumes);
            deleted.extend(schedules);
        }

        let mut preview = Preview::default();
        for object in deleted {
            preview.add_deletion(object);
        }
        Ok(preview)
    }

    /// The PVCs that `--volumes` deletes. Prints why it keeps the others.
    async fn volumes_to_delete(&self) -> Result<Vec<&'a Object>, CliError> {
        let kinds = templates::KINDS.into_iter().chain([Kind::Pod]);
        let lists = kinds.map(|kind| list_users(self.connection, kind, self.namespace));
        let mut remaining = try_join_all(lists).await?.concat();
        if self.options.dry_run {
            remaining.retain(|user| !(user.meta().labels.contains_key(PROJECT_LABEL) && self.is_chosen(user)));
        }

        let mut deleted = Vec::new();
        for claim in self.scope.stored_claims() {
            match removal::reason_to_keep(self.scope, claim, &remaining) {
                Some(reason) => stored::report_kept(claim, reason),
                None => deleted.push(claim),
            }
        }
        Ok(deleted)
    }

    /// The backup schedules that have nothing to back up without these volumes. A schedule covers its whole namespace,
    /// so PVCs without the project's label count too.
    async fn needless_schedules(&self, volumes: &[&Object]) -> Result<Vec<&'a Object>, CliError> {
        let mut needless = Vec::new();
        for schedule in self.scope.stored.iter().filter(|object| object.kind_of() == Some(Kind::BackupPlan)) {
            let query = Query::namespace(self.namespace);
            let mut claims = self.connection.client.list_objects(Kind::PersistentVolumeClaim, &query).await?.items;
            claims.retain(|claim| !volumes.iter().any(|deleted| deleted.meta().uid == claim.meta().uid));

            if claims.is_empty() && self.removal.staying.is_empty() {
                needless.push(schedule);
            } else {
                stored::report_kept(schedule, "it backs up what remains in the namespace");
            }
        }

        Ok(needless)
    }
}

/// Fails if the Compose files are unreadable and no deployed service is known to come from them, because nothing would
/// be removed.
fn check_services_are_known(
    project: &ComposeProject,
    scope: &ProjectScope,
    problems: &ComposeProblems,
) -> Result<(), CliError> {
    let has_own = scope.stored.iter().any(|object| is_workload(object) && scope.is_source_of(object));
    let has_orphan = scope.stored.iter().any(|object| scope.is_kept_orphan(object));
    if !project.services.is_empty() || has_own || !has_orphan {
        return Ok(());
    }

    let hint = "nothing was changed. Correct the files, or add --remove-orphans to remove the services of all files";
    Err(CliError::failed(problems.to_string(), hint))
}

/// A mistyped name must not look like success.
fn check_names(project: &ComposeProject, stored: &[Object], named: &[String]) -> Result<(), CliError> {
    let declared = project.services.keys().chain(&project.inactive_services).map(String::as_str);
    let deployed = stored.iter().filter_map(|object| stored::service_of(object.meta()));
    let known = Vec::from_iter(declared.chain(deployed).collect::<BTreeSet<&str>>());

    match named.iter().find(|name| known.iter().all(|other| object_name(other) != object_name(name))) {
        Some(unknown) => Err(CliError::unknown("service", unknown, &known, "add it to the Compose file")),
        None => Ok(()),
    }
}

/// Fails if a service on the command line would keep running.
fn check_no_orphan_is_named(scope: &ProjectScope, named: &[String]) -> Result<(), CliError> {
    let orphans = scope.stored.iter().filter(|object| scope.is_kept_orphan(object));

    for service in orphans.filter_map(|object| stored::service_of(object.meta())) {
        if named.iter().any(|name| object_name(name) == service) {
            return Err(CliError::failed(
                format!("the given files do not declare the service {service}"),
                "nothing was changed. Name its files with -f, or add --remove-orphans: only the named services go",
            ));
        }
    }
    Ok(())
}

async fn report_no_services(connection: &Connection, namespace: &str) -> Result<(), CliError> {
    print_note!("the project {namespace} has no service to remove");

    let others = stored::of_other_projects(connection, namespace).await?;
    if !others.is_empty() {
        let command = stored::hand_over_command(&others, namespace);
        print_note!("its namespace has objects of another project, as after a restore. Hand them over: {command}");
    }
    Ok(())
}

fn report_kept_data(scope: &ProjectScope) {
    let mut volumes = Vec::new();
    for claim in scope.stored_claims() {
        match removal::reason_to_keep(scope, claim, &[]) {
            Some(reason) => stored::report_kept(claim, reason),
            None => volumes.push(objects::name(claim)),
        }
    }

    if !volumes.is_empty() {
        // Without files, only the services that have just been removed said which volumes are the project's.
        let condition = if scope.has_files() { "" } else { " with the project's Compose files" };
        print_note!("these stay until `minictl compose down --volumes`{condition}: {}", volumes.join(", "));
    }
}

/// Lists objects that may use PVCs. A restricted role need not cover workload kinds that Compose never creates.
async fn list_users(connection: &Connection, kind: Kind, namespace: &str) -> Result<Vec<Object>, ClientError> {
    match connection.client.list_objects(kind, &Query::namespace(namespace)).await {
        Err(ClientError::Denied { .. }) if kind != Kind::Pod => Ok(Vec::new()),
        listed => Ok(listed?.items),
    }
}
