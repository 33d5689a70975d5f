//! Client calls for authentication and authorization: who the caller is, what they may do, tokens for service accounts,
//! and the tokens with which machines join.
//!
//! Every call can fail with `Unreachable`, `Unavailable`, `Timeout` or `Denied`, among others; see [`ClientError`].

use minipod_proto::v1::identities_client::IdentitiesClient;
use minipod_proto::v1::{
    CanIRequest, CanIResponse, CreateJoinTokenRequest, CreateJoinTokenResponse, CreateTokenRequest,
    DeleteJoinTokenRequest, JoinTokenInfo, ListJoinTokensRequest, TokenResponse, WhoAmIRequest, WhoAmIResponse,
};

use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// Returns the user that this client is authenticated as.
    ///
    /// # Errors
    /// `Denied` without valid credentials, and the errors common to all calls.
    pub async fn who_am_i(&self) -> Result<WhoAmIResponse, ClientError> {
        let call = |channel| async { IdentitiesClient::new(channel).who_am_i(WhoAmIRequest {}).await };
        self.call(Operation::new("ask for", "the user"), Retry::Always, call).await
    }

    /// Asks whether the caller, or the user in the request, may do something.
    ///
    /// # Errors
    /// `Denied` if the caller may not ask about another user, and the errors common to all calls.
    pub async fn can_i(&self, request: &CanIRequest) -> Result<CanIResponse, ClientError> {
        let call = |channel| async { IdentitiesClient::new(channel).can_i(request.clone()).await };
        self.call(Operation::new("ask for", "permissions"), Retry::Always, call).await
    }

    /// Creates a token with which a service account authenticates.
    ///
    /// # Errors
    /// `NotFound` if there is no such account, and the errors common to all calls.
    pub async fn create_token(&self, request: &CreateTokenRequest) -> Result<TokenResponse, ClientError> {
        let account = format!("ServiceAccount {}/{}", request.namespace, request.name);
        let call = |channel| async { IdentitiesClient::new(channel).create_token(request.clone()).await };
        self.call(Operation::new("create a token for", account), Retry::Always, call).await
    }

    /// Creates a token with which machines join the cluster.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn create_join_token(
        &self,
        request: &CreateJoinTokenRequest,
    ) -> Result<CreateJoinTokenResponse, ClientError> {
        let call = |channel| async { IdentitiesClient::new(channel).create_join_token(request.clone()).await };
        self.call(Operation::new("create", "a join token"), Retry::NeverSent, call).await
    }

    /// The join tokens, without their secrets.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn join_tokens(&self) -> Result<Vec<JoinTokenInfo>, ClientError> {
        let call = |channel| async { IdentitiesClient::new(channel).list_join_tokens(ListJoinTokensRequest {}).await };
        Ok(self.call(Operation::new("list", "the join tokens"), Retry::Always, call).await?.tokens)
    }

    /// Deletes the join token with this id.
    ///
    /// # Errors
    /// `NotFound` if there is none, and the errors common to all calls.
    pub async fn delete_join_token(&self, id: &str) -> Result<(), ClientError> {
        let request = DeleteJoinTokenRequest { id: id.to_owned() };
        let call = |channel| async { IdentitiesClient::new(channel).delete_join_token(request.clone()).await };
        self.call(Operation::new("delete", format!("join token {id}")), Retry::NeverSent, call).await.map(drop)
    }
}
