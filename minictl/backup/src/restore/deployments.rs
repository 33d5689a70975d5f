//! Restores each Deployment with guarded rollouts as the revision that it was serving: its template, the contents of
//! its ConfigMaps and Secrets, and its image versions. [`plan_restore`] chooses the revision.

use std::collections::BTreeMap;

use minictl_core::connection::Connection;
use minictl_core::console::{print_note, print_warning};
use minictl_core::error::CliError;
use minictl_core::images::loaded;
use minictl_core::objects;
use minictl_core::rollouts::view::guarded_rollout;
use minictl_core::volumes::operations;
use minipod_api_types::image_pins::ImagePin;
use minipod_api_types::revision_choice::{RestorePlan, has_claims, plan_restore, restored_copy};
use minipod_api_types::rollout_sources::SourceName;
use minipod_api_types::{Deployment, KindContent};
use minipod_cluster_images::ClusterImage;
use minipod_proto::Kind;
use minipod_proto::annotation_record::AnnotationRecord;
use minipod_proto::guarded_rollouts::is_guarded;
use minipod_proto::v1::Object;
use serde_json::Value as Json;

use super::objects::FailureCounter;
use super::sanitize;

/// The saved copies of ConfigMaps and Secrets that each Deployment needs, by its name.
#[derive(Default)]
pub struct RevisionCopies(BTreeMap<String, Vec<Object>>);

/// Gives the guarded Deployments among `created` their revisions. `saved` has all objects of the backup. A
/// Deployment whose revisions are unreadable is left out, because another version must not start on its data.
pub async fn choose_revisions(
    connection: &Connection,
    created: &mut Vec<Object>,
    saved: &[Object],
    failures: &mut FailureCounter,
) -> RevisionCopies {
    let mut copies = RevisionCopies::default();
    if !created.iter().any(is_guarded_deployment) {
        return copies;
    }

    let loaded = loaded::visible(&connection.client).await;
    for object in std::mem::take(created) {
        if !is_guarded_deployment(&object) {
            created.push(object);
            continue;
        }

        let name = objects::name(&object);
        match plan_restore(&object, saved) {
            Ok(Some(mut plan)) => {
                report(&plan);
                handle_missing_loads(&mut plan, &loaded);

                let request = plan.request();
                if let Some(meta) = plan.deployment.meta_mut() {
                    request.write(meta);
                }
                copies.0.insert(object.meta().name.clone(), plan.copies);
                created.push(plan.deployment);
            }
            Ok(None) => {
                print_warning!("the backup has no revision of {name}, so its images are not pinned");
                created.push(object);
            }
            Err(error) => failures.fail(
                format!("{name} is not restored: in the backup, {error}"),
                "restore another backup, or apply its manifest with the image versions that fit its data",
            ),
        }
    }

    copies
}

impl RevisionCopies {
    /// Creates the copies for an object that is about to be restored. An existing Deployment is kept and gets none,
    /// because nothing would ever delete them.
    pub async fn create_for(&self, connection: &Connection, object: &Object) -> Result<(), CliError> {
        let meta = object.meta();
        let Some(copies) = self.0.get(&meta.name).filter(|copies| !copies.is_empty()) else { return Ok(()) };
        if !is_guarded_deployment(object) || operations::find(connection, Kind::Deployment, meta).await?.is_some() {
            return Ok(());
        }

        for saved in copies {
            let Some(source) = SourceName::of_copy(saved) else { continue };
            let original = operations::named(&meta.namespace, &source.name);
            let original = operations::find(connection, source.kind, &original).await?;

            let mut copy = sanitize::object(&restored_copy(saved, original.as_ref()))?;
            if let Some(copy) = copy.meta_mut() {
                copy.namespace.clone_from(&meta.namespace);
            }
            match connection.client.create_object(copy, false).await {
                Err(error) if !error.is_already_exists() => return Err(error.into()),
                _ => {
                    print_note!("{} keeps an earlier content of {source} until its next change", objects::name(object))
                }
            }
        }

        Ok(())
    }
}

fn is_guarded_deployment(object: &Object) -> bool {
    object.kind_of() == Some(Kind::Deployment) && is_guarded(object.meta())
}

fn report(plan: &RestorePlan) {
    let name = objects::name(&plan.deployment);
    if plan.drops_later_change {
        print_note!("the last change of {name} had not rolled out; a restore takes revision {}", plan.number);
    }
    for source in &plan.lost {
        print_warning!("the backup lacks the content of {source} that {name} ran with; it gets the newest one");
    }
}

/// Handles the pinned loads that the cluster may lack. The controller would take the tag's last load instead, and that
/// must not start on restored data. `loaded` is also empty for a user who may not list images.
fn handle_missing_loads(plan: &mut RestorePlan, loaded: &[ClusterImage]) {
    let name = objects::name(&plan.deployment);
    for (image, pin) in plan.pins.0.clone() {
        let stored = loaded.iter().find(|stored| stored.pin_of(&image).is_some());
        if !pin.digest.is_empty() || stored.is_some_and(|stored| stored.has_pinned(&pin)) {
            continue;
        }

        let version = format!("version {} of {image}", guarded_rollout::version(&pin));
        if has_claims(&plan.deployment) {
            plan.pins.0.remove(&image);
            pin_in_template(&mut plan.deployment, &image, &pin);
            print_warning!("{name} starts only if {version} is loaded: its template names it until the next apply");
        } else if !loaded.is_empty() {
            plan.pins.0.remove(&image);
            print_warning!("{name} had {version}, which is not found; it gets the last load");
        }
    }
}

fn pin_in_template(deployment: &mut Object, image: &str, pin: &ImagePin) {
    let Some(digest) = pin.keys().next() else { return };

    let mut content = Deployment::of(deployment);
    for (list, field) in
        [("/spec/initContainers", "/image"), ("/spec/containers", "/image"), ("/spec/volumes", "/image/reference")]
    {
        for user in content.spec.template.pointer_mut(list).and_then(Json::as_array_mut).into_iter().flatten() {
            if let Some(named) = user.pointer_mut(field).filter(|named| named.as_str() == Some(image)) {
                *named = format!("{image}@{digest}").into();
            }
        }
    }

    *deployment = content.to_document(deployment.meta().clone()).into();
}
