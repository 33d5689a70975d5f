//! The table of `minictl backup list`.

use minipod_proto::v1::{BackupSummary, Time};

use super::table::Table;
use super::{age, text};

/// A row for each backup. A backup of the cluster has namespaces, whose own backups have the claims and the objects.
#[must_use]
pub fn table(backups: &[BackupSummary], is_of_cluster: bool, is_wide: bool, now: Time) -> Table {
    let mut titles = vec!["NAME", "AGE"];
    titles.extend(if is_of_cluster { &["NAMESPACES"][..] } else { &["CLAIMS", "SIZE", "OBJECTS"] });
    titles.extend(["COMPLETE", "WARNINGS"]);
    if is_wide {
        titles.extend(["TIME", "PLAN", "AUTHOR", "CONTENT", "LEFT OUT"]);
    }
    let list = |items: Vec<String>| if items.is_empty() { "<none>".to_owned() } else { items.join(", ") };
    let mut table = Table::new(&titles);
    for backup in backups {
        let time = Time::from_unix_ms(backup.time_ms);
        let mut cells = vec![backup.name.clone(), age::since(Some(time), now)];
        if is_of_cluster {
            cells.push(backup.namespaces.len().to_string());
        } else {
            let bytes = backup.claims.iter().fold(0, |sum: u64, claim| sum.saturating_add(claim.bytes));
            cells.extend([backup.claims.len().to_string(), text::size(bytes), backup.objects.to_string()]);
        }
        let partial = if is_of_cluster { "no" } else { "chosen claims" };
        cells.push(if backup.is_partial { partial } else { "yes" }.to_owned());
        cells.push(backup.left_out.len().to_string());
        if is_wide {
            let claims = backup.claims.iter().map(|it| format!("{} (snapshot {:.8})", it.name, it.snapshot));
            let content = list(backup.namespaces.iter().cloned().chain(claims).collect());
            let left_out = list(backup.left_out.clone());
            cells.extend([time.to_string(), backup.plan.clone(), backup.author.clone(), content, left_out]);
        }
        table.row(cells);
    }
    table
}
