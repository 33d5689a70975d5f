//! The client call that lists the cluster's problems: persistent failures, each with a cause and a suggested command.

use minipod_proto::v1::problems_client::ProblemsClient;
use minipod_proto::v1::{ListProblemsRequest, ProblemList, ProblemSubject};

use crate::client::{Client, MAX_MESSAGE_BYTES};
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// The problems that this user may see: those of one namespace, or all of them if `namespace` is empty.
    ///
    /// # Errors
    /// `Denied` if the user may see no problem at all, and the errors common to all calls.
    pub async fn problems(&self, namespace: &str) -> Result<ProblemList, ClientError> {
        self.list_problems(&ListProblemsRequest { namespace: namespace.to_owned(), subject: None }).await
    }

    /// The problems of one object, and those that name it as related.
    ///
    /// # Errors
    /// As for [`Client::problems`], and `NotFound` if the object's namespace does not exist.
    pub async fn problems_of(&self, subject: &ProblemSubject) -> Result<ProblemList, ClientError> {
        let request = ListProblemsRequest { namespace: subject.namespace.clone(), subject: Some(subject.clone()) };
        self.list_problems(&request).await
    }

    async fn list_problems(&self, request: &ListProblemsRequest) -> Result<ProblemList, ClientError> {
        let call = |channel| async move {
            let mut api = ProblemsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            api.list(request.clone()).await
        };
        self.call(Operation::new("list", "problems"), Retry::Always, call).await
    }
}
