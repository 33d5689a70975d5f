//! The fake API server's `Problems` service, which lists the cluster's diagnosed failures. It behaves like an older
//! server without the service until a test sets a list.

use minipod_component_base::grpc_service;
use minipod_proto::v1::problems_server::Problems;
use minipod_proto::v1::{ListProblemsRequest, ProblemList};
use tonic::{Request, Response, Status};

use super::{Fake, RpcResult, Shared};

/// A separate type, because other services also have a `list` method.
pub(super) struct FakeProblems(pub Shared);

impl Fake {
    /// Sets the list of problems. A request for a namespace gets only the problems of that namespace.
    pub fn put_problems(&self, list: ProblemList) {
        self.shared.lock().problems = Some(list);
    }
}

grpc_service! {
    impl Problems for FakeProblems {
        fn list(ListProblemsRequest) -> ProblemList;
    }
}

impl FakeProblems {
    async fn list(&self, request: Request<ListProblemsRequest>) -> RpcResult<ProblemList> {
        let unknown = || Status::permission_denied("user \"dev\" cannot call /minipod.v1.Problems/List");
        let mut list = self.0.call("problems")?.problems.clone().ok_or_else(unknown)?;
        let namespace = request.into_inner().namespace;
        list.problems.retain(|problem| namespace.is_empty() || problem.namespace == namespace);
        list.pending.retain(|problem| namespace.is_empty() || problem.namespace == namespace);
        Ok(Response::new(list))
    }
}
