//! The client call that sends a test message to an alert receiver (`AlarmTarget`).

use std::time::Duration;

use minipod_proto::v1::problems_client::ProblemsClient;
use minipod_proto::v1::{AlertTestRequest, AlertTestResult};

use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

/// Longer than the API server waits for a receiver.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// Makes the API server send a test message. A receiver that rejects the message is not an error: the result says
    /// so.
    ///
    /// # Errors
    /// `NotFound` for an unknown target, and the errors common to all calls.
    pub async fn test_alarm_target(&self, request: &AlertTestRequest) -> Result<AlertTestResult, ClientError> {
        let call = |channel| async move { ProblemsClient::new(channel).test_alert_target(request.clone()).await };
        let operation = Operation::new("test", format!("AlarmTarget {}", request.name));
        self.call_for(TEST_TIMEOUT, operation, Retry::NeverSent, call).await
    }
}
