//! `minictl why project/NAME`, and the status of a namespace's apps.

use minipod_proto::Kind;

use super::problems;
use super::view::problems::subject;
use super::view::report::{WhyReport, joined};
use crate::apps;
use crate::connection::Connection;
use crate::error::CliError;
use crate::volumes::view::recovery::PROJECT_KIND;
use crate::{projects, resources};

/// The namespace of the project that `project/NAME` means. A custom resource of that name takes precedence.
pub(super) async fn project_in(connection: &Connection, word: &str) -> Option<String> {
    let name = word.strip_prefix("project/").filter(|name| !name.is_empty())?;

    resources::custom(connection, &[word.to_owned()]).await.is_none().then(|| minipod_compose::object_name(name))
}

/// The project's problems, its status and its data.
pub(super) async fn project_report(connection: &Connection, namespace: &str) -> Result<WhyReport, CliError> {
    let namespaces = [namespace];
    let (found, problems, names) = tokio::join!(
        apps::read(connection, namespace),
        problems::of_subjects(connection, vec![subject(Kind::Namespace.name(), "", namespace)]),
        projects::read_names(connection, &namespaces),
    );
    let Some(status) = found?.into_iter().find(|status| status.app.is_project) else {
        return Err(CliError::failed(format!("there is no project {namespace:?}"), "see: minictl compose ls --all"));
    };

    let mut lines = vec![status.to_string()];
    for data in names.all_data().filter(|data| !data.is_plain()) {
        let users = if data.services.is_empty() { String::new() } else { format!(", used by {}", data.users()) };
        lines.push(format!("  {}{users}", data.title()));
    }

    let object = Some(subject(PROJECT_KIND, namespace, namespace));
    Ok(WhyReport { object, problems, details: joined(&lines), ..WhyReport::default() })
}

/// A line for each app of a namespace. Empty if the user may not read its workloads.
pub(super) async fn lines(connection: &Connection, namespace: &str) -> Vec<String> {
    apps::read(connection, namespace).await.unwrap_or_default().iter().map(|status| format!("  {status}")).collect()
}
