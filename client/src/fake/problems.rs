//! The fake API server's `Problems` service, which lists the cluster's diagnosed failures and tests alert targets.

use minipod_component_base::grpc_service;
use minipod_proto::v1::problems_server::Problems;
use minipod_proto::v1::{AlertTestRequest, AlertTestResult, ListProblemsRequest, ProblemList};
use tonic::{Request, Response};

use super::{Fake, RpcResult, Shared};

#[derive(Debug, Default)]
pub(super) struct AlertTests {
    result: AlertTestResult,
    requests: Vec<AlertTestRequest>,
}

impl Fake {
    /// Sets the list of problems. A request for a namespace or an object gets only the problems that concern it.
    pub fn put_problems(&self, list: ProblemList) {
        self.shared.lock().problems = list;
    }

    /// Sets the result of all subsequent tests of alert targets.
    pub fn answer_alert_tests(&self, result: AlertTestResult) {
        self.shared.lock().alert_tests.result = result;
    }

    /// The tests of alert targets that clients have requested.
    #[must_use]
    pub fn alert_tests(&self) -> Vec<AlertTestRequest> {
        self.shared.lock().alert_tests.requests.clone()
    }
}

grpc_service! {
    impl Problems for Shared {
        fn list(ListProblemsRequest) -> ProblemList = list_problems;
        fn test_alert_target(AlertTestRequest) -> AlertTestResult;
    }
}

impl Shared {
    async fn list_problems(&self, request: Request<ListProblemsRequest>) -> RpcResult<ProblemList> {
        let ListProblemsRequest { namespace, subject } = request.into_inner();
        let mut list = self.call("problems")?.problems.clone();

        for problems in [&mut list.problems, &mut list.pending, &mut list.early_reports] {
            problems.retain(|problem| namespace.is_empty() || problem.namespace == namespace);
            problems.retain(|problem| subject.as_ref().is_none_or(|subject| problem.concerns(subject)));
        }
        Ok(Response::new(list))
    }

    async fn test_alert_target(&self, request: Request<AlertTestRequest>) -> RpcResult<AlertTestResult> {
        let mut state = self.call("test_alert_target")?;
        state.alert_tests.requests.push(request.into_inner());
        Ok(Response::new(state.alert_tests.result.clone()))
    }
}
