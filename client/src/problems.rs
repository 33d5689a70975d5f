//! The client call that lists the cluster's problems: persistent failures, each with a cause and a suggested command.

use minipod_proto::v1::problems_client::ProblemsClient;
use minipod_proto::v1::{ListProblemsRequest, ProblemList};

use crate::client::{Client, MAX_MESSAGE_BYTES};
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// The problems that this user may see: those of one namespace, or all of them if `namespace` is empty.
    ///
    /// # Errors
    /// `Denied` if the user may see no problem at all, `Unsupported` from an older API server, and the errors common to
    /// all calls.
    pub async fn problems(&self, namespace: &str) -> Result<ProblemList, ClientError> {
        let call = |channel| async move {
            let mut api = ProblemsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            api.list(ListProblemsRequest { namespace: namespace.to_owned() }).await
        };
        self.call(Operation::new("list", "problems"), Retry::Always, call).await.map_err(ClientError::or_unknown_call)
    }
}
