//! Issues service account tokens (TokenRequest), for both gRPC and Kubernetes' HTTP API. The request passes the write
//! chain (the admission pipeline).

use std::sync::Arc;

use minipod_apiserver_auth::tokens::{TokenParams, invalidates_tokens};
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_kinds::Subresource;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_identity::{
    User,
    token::{BoundObjects, ObjectId},
};
use minipod_proto::{
    Kind, Resource,
    accounts::{DEFAULT_ACCOUNT, DEFAULT_LIFE_S},
    problem::Problem,
    v1::{CreateTokenRequest, Pod, TokenResponse},
};
use serde_json::{Value as Json, json};

use super::WriteChain;
use crate::request::{Operation, WriteRequest};

impl WriteChain {
    /// Creates a token of a service account for a user.
    ///
    /// # Errors
    /// When the request is invalid, one of its objects does not exist, or a webhook or a policy refuses it.
    pub async fn issue_token(&self, user: &User, request: CreateTokenRequest) -> Result<TokenResponse, ApiError> {
        self.registry.cache.wait_until_loaded().await?;
        let account = self.account_id(&request.namespace, &request.name).await?;
        let mut objects =
            BoundObjects { namespace: request.namespace.clone(), serviceaccount: account, ..BoundObjects::default() };
        if !request.bound_kind.is_empty() {
            let kind = Kind::from_name(&request.bound_kind).ok_or_else(|| invalid_bound_kind(&request))?;
            let bound_object = match kind {
                Kind::Pod => &mut objects.pod,
                Kind::Secret => &mut objects.secret,
                Kind::Node => &mut objects.node,
                _ => return Err(invalid_bound_kind(&request)),
            };

            let namespace = if kind.namespaced() { request.namespace.as_str() } else { "" };
            *bound_object = Some(self.object_id(kind, namespace, &request.bound_name, &request.bound_uid).await?);
        }

        let admission = WriteRequest::by_client(user, Operation::Create, Kind::ServiceAccount)
            .with_subresource(Subresource::Action("token"));
        let key = keys::object_key(Kind::ServiceAccount, &request.namespace, &request.name)?;
        self.admit_action(&admission, &key, &token_request(&request)).await?;

        let wanted = TokenParams { objects, audiences: request.audiences, seconds: request.expiration_seconds };
        self.access.make_token(wanted).map_err(|status| ApiError::Relayed(Box::new(status)))
    }

    /// The objects that a pod's token is bound to.
    ///
    /// # Errors
    /// When the pod's service account does not exist, or is deleted.
    pub async fn token_objects_of(&self, pod: &Pod) -> Result<BoundObjects, ApiError> {
        Ok(BoundObjects {
            namespace: pod.namespace().to_owned(),
            serviceaccount: self.account_id(pod.namespace(), &pod.spec().service_account_name).await?,
            pod: Some(ObjectId { name: pod.name().to_owned(), uid: pod.uid().to_owned() }),
            node: self.object_id(Kind::Node, "", &pod.spec().node_name, "").await.ok(),
            ..BoundObjects::default()
        })
    }

    /// Looks up an object for a new token, and returns its name and uid. If `uid` is not empty, the object must have
    /// this uid.
    async fn object_id(&self, kind: Kind, namespace: &str, name: &str, uid: &str) -> Result<ObjectId, ApiError> {
        let key = keys::object_key(kind, namespace, name)?;

        // The datastore may have a recreated object while the cache still shows the deleted one.
        let entry = match self.registry.cache.get(kind, &key).filter(|entry| !entry.summary.is_terminating) {
            Some(entry) => Some(entry),
            None => self.registry.read(kind, &key).await?.map(Arc::new),
        };
        let Some(entry) = entry else { return Err(ApiError::NotFound { kind, key }) };

        let known = &entry.object.meta().uid;
        if !uid.is_empty() && uid != known {
            return Err(ApiError::Precondition(format!("{kind} {key} has the uid {known}, not {uid}")));
        }

        self.check_not_deleted(kind, &entry)?;
        Ok(ObjectId { name: name.to_owned(), uid: known.clone() })
    }

    /// Checks that an object can get a new token.
    ///
    /// # Errors
    /// When the deletion of the object has invalidated its tokens.
    pub fn check_not_deleted(&self, kind: Kind, entry: &CachedObject) -> Result<(), ApiError> {
        if invalidates_tokens(&entry.object, self.registry.now()) {
            return Err(ApiError::Precondition(format!("{kind} {} was deleted, and gets no new tokens", entry.key)));
        }
        Ok(())
    }

    /// The name and uid of a service account. Creates the account `default` if a new namespace does not have it yet.
    async fn account_id(&self, namespace: &str, name: &str) -> Result<ObjectId, ApiError> {
        keys::object_key(Kind::ServiceAccount, namespace, name)?;
        if name == DEFAULT_ACCOUNT {
            self.ensure_default_account(namespace).await?;
        }
        self.object_id(Kind::ServiceAccount, namespace, name, "").await
    }
}

fn invalid_bound_kind(request: &CreateTokenRequest) -> ApiError {
    ApiError::invalid([Problem::found("boundKind", &request.bound_kind, "want Pod, Secret or Node")])
}

/// Kubernetes' `TokenRequest`, for webhooks and policies.
fn token_request(request: &CreateTokenRequest) -> Json {
    let lifetime_s = if request.expiration_seconds == 0 { DEFAULT_LIFE_S } else { request.expiration_seconds };
    let mut spec = json!({"audiences": request.audiences, "expirationSeconds": lifetime_s});
    if !request.bound_kind.is_empty() {
        spec["boundObjectRef"] = json!({
            "apiVersion": "v1",
            "kind": request.bound_kind,
            "name": request.bound_name,
            "uid": request.bound_uid,
        });
    }

    let metadata = json!({"namespace": request.namespace, "name": request.name});
    json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "metadata": metadata, "spec": spec})
}
