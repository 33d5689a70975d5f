//! The tables and messages of `minictl backup`. A *destination* is a node directory or S3 bucket, with one *repository*
//! of backups per namespace and one for the cluster. The API calls its maintenance (verifying and pruning) `care`.

pub mod json;
pub mod status_json;

use minictl_core::view::project_names::ProjectNames;
use minictl_core::view::table::Table;
use minictl_core::view::text::counted;
use minictl_core::view::{age, text};
pub use minipod_proto::data_kinds::scope_option;
use minipod_proto::data_kinds::{BackupDestination, PlanSpec};
use minipod_proto::v1::{BackupSummary, Time, VerifiedBackups, backup_summary, destination_usage};

/// One row per backup. A cluster backup lists namespaces, whose own backups contain the PVCs and objects.
pub fn table(backups: &[BackupSummary], is_of_cluster: bool, is_wide: bool, now: Time) -> Table {
    let mut titles = vec!["NAME", "AGE"];
    titles.extend(if is_of_cluster { ["NAMESPACES", "CLAIMS", "SIZE"] } else { ["CLAIMS", "SIZE", "OBJECTS"] });
    titles.extend(["COMPLETE", "WARNINGS"]);
    if is_wide {
        titles.extend(["TIME", "PLAN", "AUTHOR", "CONTENT", "LEFT OUT"]);
    }

    let mut table = Table::new(&titles);
    for backup in backups {
        let time = Time::from_unix_ms(backup.time_ms);
        let mut cells = vec![backup.name.clone(), age::since((backup.time_ms != 0).then_some(time), now)];
        if is_of_cluster {
            cells.push(backup.namespaces.len().to_string());
            // A manifest may lack the totals.
            let totals = [backup.total_claims.to_string(), text::size(backup.total_bytes)];
            cells.extend(totals.map(|total| if backup.total_claims == 0 { "-".to_owned() } else { total }));
        } else {
            let bytes = backup.claims.iter().fold(0, |sum: u64, claim| sum.saturating_add(claim.bytes));
            cells.extend([backup.claims.len().to_string(), text::size(bytes), backup.objects.to_string()]);
        }

        cells.push(completeness(backup).to_owned());
        cells.push(backup.left_out.len().to_string());
        if is_wide {
            let claims = backup.claims.iter().map(describe_copy);
            let content = list(backup.namespaces.iter().cloned().chain(claims).collect());
            let left_out = list(backup.left_out.clone());
            cells.extend([time.to_string(), backup.plan.clone(), backup.author.clone(), content, left_out]);
        }
        table.row(cells);
    }

    table
}

/// A PVC that stands for host paths appears under those that the backup has.
fn describe_copy(copy: &backup_summary::Claim) -> String {
    let backup_summary::Claim { name, snapshot, host_paths, .. } = copy;
    if host_paths.is_empty() {
        return format!("{name} (snapshot {snapshot:.8})");
    }

    format!("{} (PVC {name}, snapshot {snapshot:.8})", host_paths.join(", "))
}

fn completeness(backup: &BackupSummary) -> &'static str {
    match (backup.is_complete(), backup.is_partial) {
        (true, false) => "yes",
        (true, true) => "chosen PVCs",
        (false, _) if backup.is_damaged() => "damaged",
        (false, _) => "no",
    }
}

fn list(items: Vec<String>) -> String {
    or(&items.join(", "), "<none>")
}

fn or(text: &str, otherwise: &str) -> String {
    if text.is_empty() { otherwise } else { text }.to_owned()
}

/// The commands of a plan's hooks; `None` if it has none.
pub fn hooks(plan: &PlanSpec) -> Option<String> {
    let commands = Vec::from_iter(plan.hooks.iter().chain(&plan.after_hooks).map(|hook| format!("{:?}", hook.command)));
    (!commands.is_empty()).then(|| commands.join(", "))
}

/// Says whether a new backup is complete, and otherwise what it has and lacks.
/// `namespace` is empty for a backup of the cluster.
pub fn outcome(backup: &BackupSummary, location: &str, namespace: &str, names: &ProjectNames) -> String {
    let name = &backup.name;
    if backup.is_complete() {
        return format!("backup {name} complete: {location}");
    }

    let has = counted(backup.total_claims.max(backup.claims.len() as u64), "PVC");
    let lacking = backup.missing.iter().map(|key| match key.strip_suffix('/') {
        Some(namespace) => format!("namespace {namespace}"),
        // The names of claims have no spaces.
        None if key.contains(' ') => key.clone(),
        None => match key.split_once('/') {
            Some((namespace, claim)) => names.data(namespace, claim).subject(),
            None => names.data(namespace, key).title(),
        },
    });
    let lacks = or(&Vec::from_iter(lacking).join(", "), "a part of its data");
    format!("backup {name} is incomplete: {location}. It has {has}, and lacks {lacks}")
}

/// What a backup of a namespace has of a Compose project's data, such as `./photos of service web; volume db`.
pub fn project_data(backup: &BackupSummary, namespace: &str, names: &ProjectNames) -> String {
    let mut parts = Vec::new();
    for copy in &backup.claims {
        let data = names.data(namespace, &copy.name);
        if data.holds_data() || !copy.host_paths.is_empty() {
            parts.push(data.label_with_users());
        }
    }

    or(&parts.join("; "), "no data")
}

/// A sentence for each part of a backup that cannot be restored.
pub fn damage(backup: &BackupSummary) -> Vec<String> {
    let own = Some(backup.damage.clone()).filter(|why| !why.is_empty());
    let claims = backup.claims.iter().filter(|claim| !claim.damage.is_empty());
    let claims = claims.map(|claim| format!("PVC {}: {}", claim.name, claim.damage));
    let parts = backup.damaged_namespaces.iter().map(|namespace| format!("its part in namespace {namespace}"));
    own.into_iter()
        .chain(claims)
        .chain(parts)
        .map(|part| format!("backup {} is damaged: {part}", backup.name))
        .collect()
}

/// The verification result for one repository.
pub fn verified(found: &VerifiedBackups) -> String {
    let [read, stored] = [found.read_bytes, found.stored_bytes].map(text::size);
    let result = match (found.backups.iter().filter(|backup| backup.is_damaged()).count(), found.damaged_files) {
        (0, 0) => "no damage found".to_owned(),
        (0, files) => format!("{} that no backup needs: check the disk", counted(files, "damaged file")),
        (backups, _) => counted(backups as u64, "damaged backup"),
    };
    format!("{}, {read} of {stored} read, {result}", counted(found.backups.len() as u64, "backup"))
}

/// A destination with the sizes of the repositories that the user may see.
pub struct DestinationRow<'a> {
    /// Only the name is set for users with namespace-level access.
    pub destination: &'a BackupDestination,
    /// `None` if the destination cannot be read.
    pub usage: Option<Vec<destination_usage::Repository>>,
}

impl DestinationRow<'_> {
    /// The directory or the bucket.
    pub fn location(&self) -> Option<String> {
        let spec = &self.destination.spec;
        let directory = spec.directory.as_ref().map(|directory| format!("{}:{}", directory.node, directory.path));
        let bucket = spec.s3.as_ref().map(|s3| format!("{}/{}/{}", s3.endpoint, s3.bucket, s3.prefix));
        Some(directory.or(bucket)?.trim_end_matches('/').to_owned())
    }

    pub fn used_bytes(&self) -> Option<u64> {
        Some(self.usage.as_ref()?.iter().map(|repository| repository.used_bytes).fold(0, u64::saturating_add))
    }

    fn used(&self) -> String {
        self.used_bytes().map_or_else(|| "<unknown>".to_owned(), text::size)
    }
}

/// The destinations as an administrator sees them.
pub fn destinations(rows: &[DestinationRow<'_>], is_wide: bool, now: Time) -> Table {
    let mut titles = vec!["NAME", "PLACE", "USED", "NAMESPACE LIMIT", "LAST CHECK"];
    if is_wide {
        titles.extend(["NAMESPACES", "BANDWIDTH", "USED BY"]);
    }

    let mut table = Table::new(&titles);
    for row in rows {
        let BackupDestination { metadata, spec, .. } = row.destination;
        let location = row.location().unwrap_or_default();
        let check = match row.destination.care() {
            Ok(maintenance) => minipod_columns::last_check(&maintenance, now).unwrap_or_default(),
            Err(_) => "<unreadable>".to_owned(),
        };
        let check = or(&check, if spec.verify == Some(true) { "<none>" } else { "<off>" });
        let mut cells = vec![metadata.name.clone(), location, row.used(), or(&spec.namespace_limit, "<none>"), check];

        if is_wide {
            let parts = row.usage.iter().flatten();
            let parts =
                parts.map(|part| format!("{} {}", or(&part.namespace, "<cluster>"), text::size(part.used_bytes)));
            cells.extend([or(&spec.namespaces.join(","), "<all>"), or(&spec.bytes_per_second, "<none>")]);
            cells.push(list(parts.collect()));
        }
        table.row(cells);
    }

    table
}

/// The destinations as a user with namespace-level access sees them.
pub fn shares(rows: &[DestinationRow<'_>], namespace: &str) -> Table {
    let mut table = Table::new(&["NAME", "NAMESPACE", "USED", "LIMIT"]);
    for row in rows {
        let limit = match row.usage.iter().flatten().next().map(|own| own.limit_bytes) {
            None => "<unknown>".to_owned(),
            Some(0) => "<none>".to_owned(),
            Some(bytes) => text::size(bytes),
        };
        table.row([row.destination.metadata.name.clone(), namespace.to_owned(), row.used(), limit]);
    }

    table
}
