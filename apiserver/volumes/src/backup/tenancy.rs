//! Keeps a namespace's users from the backups of an earlier namespace with the same name, which share its repository.

use minipod_apiserver_auth::permissions::Permission;
use minipod_backup::Manifest;
use minipod_identity::User;
use minipod_proto::Kind;

use crate::{Cluster, backup::destination::DestinationClient, job_error::JobResult};

impl Cluster {
    /// The backups of a namespace that this user may use, the oldest first.
    pub(crate) async fn visible_backups(
        &self,
        destination: &DestinationClient,
        user: &User,
        namespace: &str,
    ) -> JobResult<Vec<Manifest>> {
        let since_ms = self.visible_since_ms(user, namespace);
        let mut backups = destination.backups(namespace).await?;
        backups.retain(|backup| backup.time_ms >= since_ms);
        Ok(backups)
    }

    /// The time of the oldest backup of a namespace that this user may use, in Unix milliseconds. That is the creation
    /// of the namespace, unless the user may read the backups of all namespaces.
    pub(crate) fn visible_since_ms(&self, user: &User, namespace: &str) -> i64 {
        let in_all_namespaces = Permission::new("get", Kind::VolumeRestore.group(), "backups");
        if self.chain.access.check(user, &[in_all_namespaces]).is_ok() {
            return i64::MIN;
        }

        let stored = self.cache().get(Kind::Namespace, namespace);
        let created = stored.and_then(|entry| entry.object.meta().creation_timestamp);
        created.map_or(i64::MIN, |time| time.unix_ms())
    }
}
