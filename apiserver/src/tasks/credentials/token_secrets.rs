//! Populates Secrets of type `kubernetes.io/service-account-token`, and deletes them when their ServiceAccount is
//! deleted.

use minipod_apiserver_pki::Pki;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::delete::DeleteOptions,
    request::{Operation, WriteRequest},
};
use minipod_identity::token::{API, BoundObjects, ObjectId, SECRET_KEY};
use minipod_proto::accounts::TOKEN_SECRET;
use minipod_proto::{
    Kind, Resource,
    v1::{Object, ObjectMeta, Secret, object},
};

/// The annotations that identify the ServiceAccount. The Secret's author sets the name, and the API server adds the
/// uid.
const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

fn token_secret(stored: &Object) -> Option<&Secret> {
    match &stored.kind {
        Some(object::Kind::Secret(secret)) if secret.r#type == TOKEN_SECRET => Some(secret),
        _ => None,
    }
}

/// The key of the service account that a token Secret refers to. `None` for any other Secret.
pub(super) fn account_key(stored: &Object) -> Option<String> {
    let meta = token_secret(stored)?.meta();
    Some(format!("{}/{}", meta.namespace, meta.annotations.get(ACCOUNT_NAME).map_or("", String::as_str)))
}

pub(super) async fn serve(chain: &WriteChain, pki: &Pki, stored: &Object) -> Result<(), ApiError> {
    let Some(secret) = token_secret(stored) else { return Ok(()) };
    let meta = secret.meta();
    let [name, uid] = [ACCOUNT_NAME, ACCOUNT_UID].map(|key| meta.annotations.get(key).map_or("", String::as_str));
    let account = chain.registry.cache.get(Kind::ServiceAccount, &format!("{}/{name}", meta.namespace));
    let account =
        account.filter(|entry| !entry.summary.is_terminating && (uid.is_empty() || uid == &*entry.summary.uid));
    let problem = match account {
        Some(account) => {
            let filled = Object::from(filled(chain, pki, secret, account.object.meta())?);
            if filled == *stored {
                return Ok(());
            }
            match chain.update_as_server(filled).await {
                // The Secret is immutable or full.
                Err(ApiError::Invalid(why)) => format!("the Secret cannot take its token: {why}"),
                written => return written,
            }
        }
        None if uid.is_empty() => format!("the Secret gets its token when the service account {name:?} exists"),
        None => {
            let options = DeleteOptions { resource_version: meta.resource_version.clone(), ..DeleteOptions::default() };
            let request = WriteRequest::by_server(Operation::Delete, Kind::Secret);
            return chain.delete(&request, &stored.key(), &options).await.map(drop);
        }
    };
    chain.recorder.of_controlled(Kind::Secret, meta, ("Warning", "FailedCreateToken", problem));
    Ok(())
}

fn filled(chain: &WriteChain, pki: &Pki, secret: &Secret, account: &ObjectMeta) -> Result<Secret, ApiError> {
    let id = |meta: &ObjectMeta| ObjectId { name: meta.name.clone(), uid: meta.uid.clone() };
    let objects = BoundObjects {
        namespace: account.namespace.clone(),
        serviceaccount: id(account),
        secret: Some(id(secret.meta())),
        ..BoundObjects::default()
    };

    // A user-supplied token is kept, as in Kubernetes. But a copy of a token Secret gets a new token, because the
    // copied one is revoked with the original. So does a Secret whose token a restore has invalidated.
    let token = String::from_utf8_lossy(secret.data.get(SECRET_KEY).map_or(&[][..], |token| token));
    let held = pki.tokens.verify(&token, &[API], 0).ok().filter(|claims| claims.exp.is_none());
    let is_outdated = held.is_some_and(|claims| {
        chain.access.predates_restore(&claims.kubernetes)
            || BoundObjects { restore: String::new(), ..claims.kubernetes } != objects
    });

    let mut filled = secret.clone();
    if token.is_empty() || is_outdated {
        let token =
            chain.access.make_non_expiring_token(objects).map_err(|status| ApiError::Relayed(Box::new(status)))?;
        filled.data.insert(SECRET_KEY.to_owned(), token.into());
    }

    filled.data.insert("ca.crt".to_owned(), pki.authority.certificate().to_owned().into());
    filled.data.insert("namespace".to_owned(), account.namespace.clone().into());
    filled.meta_mut().annotations.insert(ACCOUNT_UID.to_owned(), account.uid.clone());
    Ok(filled)
}
