//! The fake API server's `Alarms` service (alerts). It behaves like an older server without the service until a test
//! sets a result.

use minipod_component_base::grpc_service;
use minipod_proto::v1::alarms_server::Alarms;
use minipod_proto::v1::{AlertTestRequest, AlertTestResult};
use tonic::{Request, Response, Status};

use super::{Fake, RpcResult, Shared};

#[derive(Debug, Default)]
pub(super) struct AlertTests {
    result: Option<AlertTestResult>,
    requests: Vec<AlertTestRequest>,
}

impl Fake {
    /// Sets the result of all subsequent alert receiver tests.
    pub fn answer_alarm_tests(&self, result: AlertTestResult) {
        self.shared.lock().alarm_tests.result = Some(result);
    }

    /// The alert receiver tests that clients have requested.
    #[must_use]
    pub fn alarm_tests(&self) -> Vec<AlertTestRequest> {
        self.shared.lock().alarm_tests.requests.clone()
    }
}

grpc_service! {
    impl Alarms for Shared {
        fn test(AlertTestRequest) -> AlertTestResult;
    }
}

impl Shared {
    async fn test(&self, request: Request<AlertTestRequest>) -> RpcResult<AlertTestResult> {
        let unknown = || Status::permission_denied("user \"dev\" cannot call /minipod.v1.Alarms/Test");
        let mut state = self.call("test_alarm_target")?;
        state.alarm_tests.requests.push(request.into_inner());
        state.alarm_tests.result.clone().map(Response::new).ok_or_else(unknown)
    }
}
