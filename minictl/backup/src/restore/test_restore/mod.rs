//! A test restore (`rehearsal` in messages and annotations) restores into another namespace while the original keeps
//! running. This file prepares that namespace, and `changes.rs` rewrites each object for it.

mod changes;
mod host_paths;

use minictl_core::connection::Connection;
use minictl_core::console::print_stderr;
use minictl_core::error::CliError;
use minictl_core::view::text;
use minipod_client::Query;
use minipod_proto::Kind;
use minipod_proto::v1::Object;

use super::{objects, workloads};
pub use changes::use_directory;

/// The name of the NetworkPolicy that confines the pods to their namespace.
const POLICY: &str = "minipod-rehearsal";
/// The annotation on that policy that records the original namespace.
const ORIGINAL: &str = "minipod.dev/rehearsal-of";

/// The source and target namespaces of a test restore.
#[derive(Clone, Copy)]
pub struct TestRestore<'a> {
    pub from: &'a str,
    pub to: &'a str,
}

impl TestRestore<'_> {
    /// Creates the namespace and isolates it. Returns the copies of `wanted`, which are some of the `saved` objects.
    pub async fn begin(
        self,
        connection: &Connection,
        saved: &[Object],
        wanted: Vec<Object>,
    ) -> Result<Vec<Object>, CliError> {
        let to = self.to;
        let original = objects::namespace_of(saved, self.from);
        let namespace = self.namespace(original.clone());
        if let Ok(existing) = connection.client.get_object(Kind::Namespace, "", to).await
            && let Some(level) = changes::weakened_pod_security_level(&namespace, existing.meta())
        {
            let message = format!("--into-namespace {to}: it lacks the original's level of pod security, {level}");
            let hint = format!("minictl label --overwrite namespace {to} {}={level}", changes::ENFORCE_LABEL);
            return Err(CliError::failed(message, hint));
        }

        // Pods must get copies of the host paths that these PVCs stand for, and never the originals.
        let claims = Vec::from_iter(saved.iter().filter_map(Object::as_claim));
        claims.iter().copied().try_for_each(super::claims::check_host_paths)?;

        objects::ensure_namespace(connection, namespace).await?;
        self.isolate(connection).await?;
        print_stderr!("test restore: namespace/{to} lacks the original's labels, apart from its pod security");
        print_stderr!("test restore: networkpolicy/{POLICY} lets pods reach only namespace {to} and their own node");
        let mut copies = Vec::new();

        for object in wanted {
            let name = minictl_core::objects::name(&object);
            match self.copy(object, &original, &claims) {
                Ok((copy, changes)) => {
                    if !changes.is_empty() {
                        print_stderr!("test restore: {name} {}", text::line(&changes.join(", ")));
                    }
                    copies.push(copy);
                }
                Err(why) => print_stderr!("test restore: {name} is left out, because {}", text::line(&why.to_string())),
            }
        }

        Ok(copies)
    }

    /// Creates the isolating NetworkPolicy. Fails if it would cut off a namespace that is in use, or if another policy
    /// would undermine it.
    async fn isolate(self, connection: &Connection) -> Result<(), CliError> {
        let client = &connection.client;
        let policies = client.list_objects(Kind::NetworkPolicy, &Query::namespace(self.to)).await?.items;
        if let Some(open) = policies.iter().find(|policy| changes::opens_egress(policy)) {
            return Err(self.isolation_error(open, "lets pods out"));
        }

        match policies.iter().find(|policy| policy.meta().name == POLICY) {
            Some(policy) if policy.meta().annotations.get(ORIGINAL).is_some_and(|from| from == self.from) => {
                return Ok(());
            }
            Some(policy) => {
                return Err(self.isolation_error(policy, "belongs to the test restore of another namespace"));
            }
            None => {}
        }

        for kind in workloads::POD_SPECS.map(|(kind, _)| kind).into_iter().chain([Kind::PersistentVolumeClaim]) {
            if let Some(object) = workloads::visible(connection, kind, self.to).await?.first() {
                return Err(self.isolation_error(object, "shows that the namespace is in use"));
            }
        }

        client.create_object(self.policy(), false).await?;
        Ok(())
    }

    fn isolation_error(self, object: &Object, why: &str) -> CliError {
        let message = format!("--into-namespace {}: its {} {why}", self.to, minictl_core::objects::name(object));
        CliError::failed(message, "nothing was restored; name a new or empty namespace")
    }
}
