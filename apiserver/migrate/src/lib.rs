//! Brings a datastore, or the objects of a backup, from any earlier format to the current one. No other code of the API
//! server knows earlier formats. See docs/design/migrations.md.
//!
//! | module | purpose |
//! |---|---|
//! | `steps` | what becomes of each object; no I/O |
//! | `migration` | applies the steps to a datastore, and records its format |
//! | [`set_aside`] | keeps what the steps have removed, until it is applied again |
//! | `datastore` | the few operations that these need |
#![forbid(unsafe_code)]

mod datastore;
mod migration;
pub mod set_aside;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::HashMap;

use minipod_apiserver_storage::{Storage, StoreError};
use minipod_proto::{Kind, v1::Object};

use crate::steps::{Change, Facts};

/// The format of the objects that this release stores. Formats 1 to 5 were not recorded.
pub const FORMAT: u32 = 6;

/// Migrates the datastore unless it has the current format, and raises the level of a stopped cluster to the lowest one
/// that this server supports. At any other unsupported level it writes nothing, and [`Storage::level`] tells why.
///
/// Cancel safe. Several servers may call it at once.
///
/// # Errors
/// When the datastore cannot be read or written. The next call continues the work.
pub async fn run(storage: &Storage) -> Result<(), StoreError> {
    // An empty datastore gets its level here, and one of another cluster must stay untouched.
    match storage.cluster().await {
        Ok(_) | Err(StoreError::Level(_)) => {}
        Err(error) => return Err(error),
    }

    migration::migrate(&storage.at_any_level(), storage.supported_levels()).await
}

/// Migrates objects that were saved in this format, as in a backup. Returns a warning for everything that it leaves
/// out.
pub fn migrate_objects(format: u32, objects: &mut Vec<Object>) -> Vec<String> {
    if format >= FORMAT {
        return Vec::new();
    }

    // A backup has no IngressClasses, and the gateway usually serves the Ingresses that name none.
    objects.push(steps::default_ingress_class());
    let mut ingresses: HashMap<String, Change> = steps::migrate_ingresses(objects).into_iter().collect();
    objects.pop();

    let mut warnings = Vec::new();
    objects.retain_mut(|object| {
        let Some(kind) = object.kind_of() else { return true };
        let of_ingress = if kind == Kind::Ingress { ingresses.remove(&object.key()) } else { None };
        let Some(change) = of_ingress.or_else(|| steps::migrate(object, &Facts::default())) else { return true };

        warnings.extend(change.reasons.iter().map(|reason| format!("{kind} {}: {reason}", object.key())));
        change.object.map(|migrated| *object = migrated).is_some()
    });

    warnings
}
