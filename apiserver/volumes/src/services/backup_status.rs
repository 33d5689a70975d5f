//! The report behind `minictl backup status`. It gathers the facts, and
//! `minipod_apiserver_recovery` decides.

use std::{fs, sync::Arc};

use minipod_apiserver_auth::{Caller, permissions::Permission};
use minipod_apiserver_cache::Cache;
use minipod_apiserver_recovery::{Audience, Datastore, RecoveryFacts, assess, node_of_machine};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_component_base::ip;
use minipod_identity::User;
use minipod_proto::{
    Kind,
    v1::{AppRecovery, RecoveryReport, RecoveryRequest},
};
use tonic::{Request, Response, Status};

use super::BackupsApi;
use crate::backup::destination::survey::{Extent, survey};

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// A datastore whose only member is on this server's machine.
pub fn local_datastore(cache: &Cache) -> Datastore {
    let boot_id = fs::read_to_string(BOOT_ID).unwrap_or_default();
    let candidates = cache.nodes_with_boot_id(boot_id.trim());

    Datastore::Single { node: node_of_machine(&candidates, boot_id.trim(), &ip::interface_addresses()) }
}

impl BackupsApi {
    pub(super) async fn report_recovery(
        &self,
        request: Request<RecoveryRequest>,
    ) -> Result<Response<RecoveryReport>, Status> {
        let user = Caller::of(&request).user;
        let RecoveryRequest { namespace, reads_destinations } = request.into_inner();
        self.0.registry().catch_up().await?;
        let (visible, is_partial) = self.visible_namespaces(&user, &namespace)?;

        let extent = if reads_destinations { Extent::All } else { Extent::Unrecorded };
        let (unreadable, datastore) = tokio::join!(survey(&self.0, &visible, extent), self.datastore());
        let facts = RecoveryFacts { datastore: datastore?, unreadable, audience: self.audience(&user) };

        let cluster = Arc::clone(&self.0);
        let apps = tokio::task::spawn_blocking(move || {
            let mut apps = assess(cluster.cache(), &facts, &namespace);
            apps.retain(|assessed| visible.contains(&assessed.app.namespace));
            apps.into_iter().map(AppRecovery::from).collect()
        });

        let apps = apps.await.map_err(|error| Status::internal(format!("assess the apps: {error}")))?;
        Ok(Response::new(RecoveryReport { apps, now: Some(self.0.registry().now()), is_partial }))
    }

    /// The requested namespaces that the user may see, and whether there are others. An empty `namespace` requests all.
    fn visible_namespaces(&self, user: &User, namespace: &str) -> Result<(Vec<String>, bool), Status> {
        if !namespace.is_empty() {
            let key = keys::object_key(Kind::Namespace, "", namespace)?;
            self.check_visible(user, namespace)?;
            if !self.0.cache().has(Kind::Namespace, &key) {
                return Err(ApiError::NotFound { kind: Kind::Namespace, key }.into());
            }
            return Ok((vec![key], false));
        }

        let all = self.0.cache().all(Kind::Namespace);
        let mut visible: Vec<String> = all.iter().map(|entry| entry.key.clone()).collect();
        let Err(denial) = self.check_visible(user, "") else { return Ok((visible, false)) };

        visible.retain(|name| self.check_visible(user, name).is_ok());
        if visible.is_empty() { Err(denial) } else { Ok((visible, true)) }
    }

    fn check_visible(&self, user: &User, namespace: &str) -> Result<(), Status> {
        let resources = [
            ("", Kind::Pod.plural()),
            ("", Kind::PersistentVolumeClaim.plural()),
            (Kind::BackupPlan.group(), "backups"),
        ];
        let permissions = resources.map(|(group, resource)| Permission {
            namespace: namespace.to_owned(),
            ..Permission::new("list", group, resource)
        });

        self.0.chain.access.check(user, &permissions)
    }

    fn audience(&self, user: &User) -> Audience {
        let kind = Kind::ClusterBackupPlan;
        match self.0.chain.access.check(user, &[Permission::new("create", kind.group(), kind.plural())]) {
            Ok(()) => Audience::Administrator,
            Err(_) => Audience::Team,
        }
    }

    /// Only a member that responds counts. An external etcd with one member is assumed to be on this machine.
    async fn datastore(&self) -> Result<Datastore, Status> {
        let mut members = self.0.key_manager.members.report().await?;
        members.retain(|member| !member.is_learner && member.status.is_some());

        Ok(match members.len() {
            0 | 1 => local_datastore(self.0.cache()),
            _ => Datastore::Replicated(members.into_iter().map(|member| member.name).collect()),
        })
    }
}
