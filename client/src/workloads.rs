//! Client calls for sleeping workloads, which are scaled to zero or paused while idle.

use std::time::Duration;

use minipod_proto::Kind;
use minipod_proto::v1::pod_access_client::PodAccessClient;
use minipod_proto::v1::{Object, WakeWorkloadRequest};

use crate::calls::subject;
use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// Wakes a Deployment or a StatefulSet, and keeps it awake for `hold` from its first ready pod. Returns the
    /// workload without waiting for that pod. The workload's conditions record the user and the `purpose`, if any.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, and the errors common to all calls.
    pub async fn wake(
        &self,
        kind: Kind,
        namespace: &str,
        name: &str,
        hold: Duration,
        purpose: &str,
    ) -> Result<Object, ClientError> {
        let request = WakeWorkloadRequest {
            kind: kind.name().to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            hold_seconds: u32::try_from(hold.as_millis().div_ceil(1000)).unwrap_or(u32::MAX),
            purpose: purpose.to_owned(),
        };
        let call = |channel| async { PodAccessClient::new(channel).wake(request.clone()).await };
        self.call(Operation::new("wake", subject(kind, namespace, name)), Retry::Always, call).await
    }
}
