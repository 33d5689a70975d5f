//! Finds and annotates the object that holds a silence.

use clap::Args;
use minipod_client::HttpRequest;
use minipod_proto::Kind;
use minipod_proto::silences::{CLUSTER_NAMESPACE, SilenceScope, parse_key};
use minipod_proto::v1::ObjectMeta;
use serde_json::json;

use super::kinds::objects_with;
use crate::connection::Connection;
use crate::error::CliError;
use crate::resources::{self, HttpResource};
use crate::targets;

#[derive(Debug, Args)]
pub struct HolderArgs {
    /// One object, such as deployment/web, node/m2 or namespace/shop.
    #[arg(value_name = "KIND/NAME", required_unless_present = "cluster", conflicts_with = "cluster")]
    targets: Vec<String>,
    /// The whole cluster, instead of one object.
    #[arg(long)]
    cluster: bool,
}

pub(super) struct Holder {
    pub scope: SilenceScope,
    kind: Kind,
    resource: HttpResource,
    meta: ObjectMeta,
}

fn only<T>(items: &[T]) -> Result<&T, CliError> {
    match items {
        [item] => Ok(item),
        _ => Err(CliError::usage("a silence needs exactly one object", "such as deployment/web or namespace/shop")),
    }
}

/// How commands show the holder of a silence.
pub(super) fn display_name(scope: SilenceScope, kind: &str, name: &str) -> String {
    match scope {
        SilenceScope::Cluster => "cluster".to_owned(),
        SilenceScope::Object => format!("{}/{name}", kind.to_lowercase()),
    }
}

impl Holder {
    pub async fn find(connection: &Connection, options: &HolderArgs) -> Result<Holder, CliError> {
        if options.cluster {
            if connection.has_namespace_flag {
                return Err(CliError::usage("--cluster covers all namespaces", "for one, use namespace/NAME instead"));
            }
            return Holder::built_in(connection, SilenceScope::Cluster, Kind::Namespace, CLUSTER_NAMESPACE).await;
        }

        if let Some((resource, names)) = resources::custom(connection, &options.targets).await {
            let found = resource.get(connection, &connection.namespace, only(&names)?.as_str()).await?;
            let meta = resources::object(&found)?.meta().clone();
            return Ok(Holder { scope: SilenceScope::Object, kind: Kind::Custom, resource, meta });
        }

        let parsed = targets::parse(&options.targets)?;
        let target = only(&parsed)?;
        Holder::built_in(connection, SilenceScope::Object, target.kind, only(&target.names)?.as_str()).await
    }

    async fn built_in(
        connection: &Connection,
        scope: SilenceScope,
        kind: Kind,
        name: &str,
    ) -> Result<Holder, CliError> {
        let meta = connection.get(kind, name).await?.meta().clone();
        Ok(Holder { scope, kind, resource: HttpResource::of(kind), meta })
    }

    pub fn name(&self) -> String {
        display_name(self.scope, &self.resource.kind, &self.meta.name)
    }

    pub fn silenced_kinds(&self) -> Vec<&str> {
        let keys = self.meta.annotations.keys().filter_map(|key| parse_key(key));
        keys.filter(|(scope, _)| *scope == self.scope).map(|(_, kind)| kind).collect()
    }

    /// Fails if a silence on this object would have no effect.
    pub fn check_can_have_problems(&self) -> Result<(), CliError> {
        let belongs_to_workload = self.meta.controller().is_some_and(|owner| {
            self.kind == Kind::Pod || (self.kind == Kind::Job && owner.kind == Kind::CronJob.name())
        });
        if belongs_to_workload || !self.scope.is_valid_on(self.kind, &self.meta) {
            let hint = "silence the object that minictl problems names, such as the workload";
            return Err(CliError::usage(format!("{} has no problems of its own", self.name()), hint));
        }

        Ok(())
    }

    /// Fails if neither the object nor anything in it can have a problem of this kind.
    pub fn check_can_have(&self, problem_kind: &str) -> Result<(), CliError> {
        let Some(kinds) = objects_with(problem_kind) else { return Ok(()) };
        let may_contain_one = self.kind == Kind::Namespace && kinds.iter().copied().any(Kind::namespaced);
        if self.scope == SilenceScope::Cluster || may_contain_one || kinds.contains(&self.kind) {
            return Ok(());
        }

        let example = match kinds.first() {
            Some(kind) => display_name(SilenceScope::Object, kind.name(), "NAME"),
            None => "--cluster".to_owned(),
        };
        let message = format!("{} cannot have {problem_kind} problems", self.name());
        Err(CliError::usage(message, format!("try: minictl silence add {example} --kind {problem_kind}")))
    }

    /// Fails if a problem of this kind affects the object but belongs to another, such as the route to a workload.
    pub async fn check_is_not_only_affected(
        &self,
        connection: &Connection,
        problem_kind: &str,
    ) -> Result<(), CliError> {
        let list = connection.client.problems("").await?;
        let is_holder = |kind: &str, namespace: &str, name: &str| {
            kind == self.resource.kind && namespace == self.meta.namespace && name == self.meta.name
        };
        let mut problems = list.problems.iter().chain(&list.pending).filter(|problem| problem.kind == problem_kind);
        if problems.clone().any(|problem| is_holder(&problem.object_kind, &problem.namespace, &problem.name)) {
            return Ok(());
        }

        let affecting = problems
            .find(|problem| problem.related.iter().any(|other| is_holder(&other.kind, &other.namespace, &other.name)));
        let Some(problem) = affecting else { return Ok(()) };
        let owner = display_name(SilenceScope::Object, &problem.object_kind, &problem.name);
        let message = format!("{problem_kind} is a problem of {owner}, not of {}", self.name());
        Err(CliError::usage(message, "silence that object, or use --for without --kind for planned work"))
    }

    /// Sets the annotation for a problem kind. `None` removes it.
    pub async fn annotate(
        &self,
        connection: &Connection,
        problem_kind: &str,
        value: Option<String>,
    ) -> Result<(), CliError> {
        let ObjectMeta { namespace, name, .. } = &self.meta;
        let key = self.scope.key(problem_kind);
        let body = json!({"metadata": {"annotations": {key: value}}}).to_string();
        if self.kind == Kind::Custom {
            let path = self.resource.path(namespace, name, &[]);
            let request = HttpRequest { method: "PATCH", path, media_type: "application/merge-patch+json", body };
            self.resource.send(connection, "patch", name, &request).await?;
        } else {
            connection.client.patch_object(self.kind, namespace, name, &body).await?;
        }

        Ok(())
    }
}
