//! Answers "could I recover?" for each app: if the machine that holds a part of it died now, would another machine
//! still have that part? `minictl backup status`, the dashboard, `minictl check`, the problem `AppNotRecoverable` and
//! the placement of volumes all use this crate. It does no I/O. See docs/design/recovery.md.
//!
//! A *part* is a PVC, a host path, an image, or the app's API objects. A *copy* counts only if
//! something has observed it, and a *gap* says why a part has none, with the commands that fix that.
//!
//! | file | purpose |
//! |---|---|
//! | `report.rs`, `facts.rs` | the result, and the inputs that no API object has |
//! | `apps.rs` | groups workloads, pods and PVCs into apps |
//! | `destinations.rs` | what each backup destination could restore, and on which machine it is |
//! | `need.rs`, `context.rs` | find the backups of a part |
//! | `missing.rs`, `commands.rs` | say why none counts, and which commands close that gap |
//! | `claims.rs`, [`host_paths`], `images.rs`, `objects.rs` | the rules for each kind of part |
//! | [`placement`] | the nodes that a PVC should avoid |
#![forbid(unsafe_code)]

mod apps;
mod claims;
mod commands;
mod context;
mod destinations;
mod facts;
pub mod host_paths;
mod images;
mod missing;
mod need;
mod objects;
pub mod placement;
mod report;
#[cfg(test)]
mod tests;

use minipod_api_types::ClusterView;
use minipod_proto::{Kind, annotation_record::RecordType};

use self::{apps::App, context::Context, images::ImageSources};
pub use self::{
    apps::PROJECT_KIND,
    destinations::{PasswordExports, contents_of, record_password_export},
    facts::{Audience, Datastore, RecoveryFacts, node_of_machine},
    report::{AppAssessment, Gap, GapReason, Part},
};

/// The records that this crate stores in annotations.
pub const RECORDS: &[RecordType] = &[RecordType::on::<PasswordExports>(Kind::Secret)];

/// Assesses the apps of a namespace, or of all if it is empty. They are sorted by namespace and name.
#[must_use]
pub fn assess(view: &dyn ClusterView, facts: &RecoveryFacts, namespace: &str) -> Vec<AppAssessment> {
    let context = Context::new(view, facts);
    let images = ImageSources::new(view);

    apps::list(view, namespace).into_iter().map(|app| assess_app(&context, &images, app)).collect()
}

fn assess_app(context: &Context<'_>, images: &ImageSources, app: App) -> AppAssessment {
    let mut parts: Vec<Part> = app.claims.iter().map(|claim| claims::assess(context, &app, claim)).collect();
    parts.extend(host_paths::assess(context, &app));
    parts.extend(images.assess(context, &app));

    let objects = objects::assess(context, &app, &parts);
    parts.push(objects);

    AppAssessment { app: app.subject, members: app.members, parts }
}
