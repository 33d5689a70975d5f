//! The `Problems` gRPC service, which lists the cluster's problems and tests alert targets. A list reads only the cache,
//! so it works even without a datastore quorum.

use std::sync::Arc;

use minipod_apiserver_auth::{AccessControl, Caller};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::{
    Kind,
    v1::{AlertTestRequest, AlertTestResult, ListProblemsRequest, ProblemList, problems_server::Problems},
};
use tonic::{Request, Response, Status};

use crate::{ProblemFinder, alerts::send_test_alert, visible::Viewer};

/// The `Problems` gRPC service.
pub struct ProblemsApi {
    pub finder: Arc<ProblemFinder>,
    pub access: Arc<AccessControl>,
    pub registry: Arc<Registry>,
}

grpc_service! {
    impl Problems for ProblemsApi {
        fn list(ListProblemsRequest) -> ProblemList;
        fn test_alert_target(AlertTestRequest) -> AlertTestResult;
    }
}

impl ProblemsApi {
    async fn list(&self, request: Request<ListProblemsRequest>) -> Result<Response<ProblemList>, Status> {
        let caller = Caller::of(&request);
        let policy = self.access.roles.policy();
        let cache = self.finder.cache();
        let ListProblemsRequest { namespace, subject } = request.into_inner();
        if !namespace.is_empty() {
            keys::check_name("namespace", &namespace)?;
        }

        let viewer = Viewer { policy: &policy, user: &caller.user, namespace: &namespace, subject: subject.as_ref() };
        self.admit(&viewer)?;
        let (found, _) = self.finder.newest().await;
        let list = viewer.select(&found.problems);
        if list.problems.is_empty() && cache.revision() == 0 {
            // The client then tries its next API server.
            let why = cache.unhealthy_reason().unwrap_or_default();
            return Err(Status::unavailable(format!("this API server has not read its datastore yet: {why}")));
        }

        if list.problems.is_empty() && !namespace.is_empty() && !cache.has(Kind::Namespace, &namespace) {
            return Err(ApiError::NotFound { kind: Kind::Namespace, key: namespace }.into());
        }

        let pending = viewer.select(&found.pending);
        Ok(Response::new(ProblemList {
            pending: pending.problems,
            is_partial: list.is_partial || pending.is_partial,
            doubts: found.caveats.iter().cloned().chain(viewer.caveat_about(&found.unproven)).collect(),
            now: Some(minipod_clock::now().into()),
            lacks_alarm_target: viewer.may_list(Kind::AlarmTarget, "") && cache.count(Kind::AlarmTarget) == 0,
            early_reports: viewer.select(&found.early_reports).problems,
            ..list
        }))
    }

    async fn test_alert_target(&self, request: Request<AlertTestRequest>) -> Result<Response<AlertTestResult>, Status> {
        Ok(Response::new(send_test_alert(&self.registry, request.into_inner()).await?))
    }

    /// Refuses a user who may list neither pods nor nodes, because an empty list would look like a healthy cluster.
    fn admit(&self, viewer: &Viewer) -> Result<(), Status> {
        let Viewer { user, namespace, .. } = *viewer;
        if user.node_name().is_some() {
            return Err(Status::permission_denied(format!("user {:?} cannot list problems: it is a node", user.name)));
        }

        let mut namespaces =
            namespace.is_empty().then(|| self.finder.cache().all(Kind::Namespace)).into_iter().flatten();
        let sees_nodes = namespace.is_empty() && viewer.may_list(Kind::Node, "");
        if sees_nodes
            || viewer.may_list(Kind::Pod, namespace)
            || namespaces.any(|entry| viewer.may_list(Kind::Pod, &entry.key))
        {
            return Ok(());
        }

        let place =
            if namespace.is_empty() { "any namespace".to_owned() } else { format!("the namespace {namespace}") };
        let message = format!("user {:?} cannot list problems: it may not list pods in {place}", user.name);
        Err(Status::permission_denied(message))
    }
}
