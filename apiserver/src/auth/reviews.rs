//! Serves Kubernetes' TokenReview and access reviews as JSON over HTTPS. With them, other services ask which user a
//! token belongs to, and what a user may do.

use http_body_util::{BodyExt, Limited};
use minipod_identity::{
    User,
    rbac::{Decision, PathRequest, Request as Question},
    token::API,
};
use minipod_proto::v1::ReviewTokenResponse;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tonic::{
    Status,
    body::Body,
    codegen::http::{Method, Request, Response},
};

use super::{Access, plain_http, table::Right, tokens};

/// Largest review, bytes. A token or a list of groups has some KiB.
const LIMIT_BYTES: usize = 1 << 20;

/// The kinds of reviews.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Review {
    /// Asks which user a token belongs to.
    Token,
    /// Asks what any user may do.
    SubjectAccess,
    /// Asks what the caller may do.
    SelfSubjectAccess,
}

/// The fields of `spec`, of all kinds together.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    token: String,
    audiences: Option<Vec<String>>,
    user: String,
    groups: Option<Vec<String>>,
    resource_attributes: Option<Attributes>,
    non_resource_attributes: Option<Attributes>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Attributes {
    verb: String,
    group: String,
    resource: String,
    subresource: String,
    namespace: String,
    name: String,
    path: String,
}

impl Review {
    /// The API group, the resource and the kind.
    fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Review::Token => ("authentication.k8s.io", "tokenreviews", "TokenReview"),
            Review::SubjectAccess => ("authorization.k8s.io", "subjectaccessreviews", "SubjectAccessReview"),
            Review::SelfSubjectAccess => {
                ("authorization.k8s.io", "selfsubjectaccessreviews", "SelfSubjectAccessReview")
            }
        }
    }

    pub(super) fn at(path: &str) -> Option<Review> {
        let wanted = path.strip_prefix("/apis/")?.split_once("/v1/")?;
        let all = [Review::Token, Review::SubjectAccess, Review::SelfSubjectAccess];
        all.into_iter().find(|review| (review.names().0, review.names().1) == wanted)
    }

    /// The right that a caller needs for this review.
    #[must_use]
    pub fn right(self) -> Right {
        let (group, resource, _) = self.names();
        Right::new("create", group, resource)
    }

    pub(super) async fn answer(
        self,
        access: &Access,
        caller: &User,
        request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        let (group, _, kind) = self.names();
        let given = read(request, kind).await?;
        let spec =
            Spec::deserialize(&given["spec"]).map_err(|error| Status::invalid_argument(format!("spec: {error}")))?;
        access.roles.known().await?;
        let status = match self {
            Review::Token => token_status(access, spec).await?,
            Review::SelfSubjectAccess => access_status(access, caller, &spec)?,
            Review::SubjectAccess => {
                let user = User { name: spec.user.clone(), groups: spec.groups.clone().unwrap_or_default() };
                if user == User::default() {
                    return Err(Status::invalid_argument("spec.user: missing: want a user, or spec.groups"));
                }
                access_status(access, &user, &spec)?
            }
        };
        let version = format!("{group}/v1");
        let answer =
            json!({"kind": kind, "apiVersion": version, "metadata": {}, "spec": given["spec"], "status": status});
        Ok(plain_http::json_answer(201, &answer))
    }
}

async fn read(request: Request<Body>, kind: &str) -> Result<Json, Status> {
    if request.method() != Method::POST {
        return Err(Status::unimplemented(format!("method: found {}: want POST", request.method())));
    }
    let wrong = |why: String| Status::invalid_argument(format!("body: {why}: want a {kind} as JSON, 1 MiB at most"));
    let body = Limited::new(request.into_body(), LIMIT_BYTES).collect().await;
    let body = body.map_err(|error| wrong(error.to_string()))?.to_bytes();
    let given: Json = serde_json::from_slice(&body).map_err(|error| wrong(error.to_string()))?;
    match given.get("kind") {
        Some(found) if found != kind => Err(wrong(format!("found the kind {found}"))),
        _ => Ok(given),
    }
}

async fn token_status(access: &Access, spec: Spec) -> Result<Json, Status> {
    if spec.token.is_empty() {
        return Err(Status::invalid_argument("spec.token: missing: want the token to check"));
    }
    let audiences = spec.audiences.filter(|given| !given.is_empty()).unwrap_or_else(|| vec![API.to_owned()]);
    let found = access.review_token(&spec.token, audiences).await;
    if !found.authenticated {
        return Ok(json!({"authenticated": false, "user": {}, "error": found.error}));
    }
    let user = json!({"username": found.user, "uid": found.uid, "groups": found.groups});
    Ok(json!({"authenticated": true, "user": user, "audiences": found.audiences}))
}

fn access_status(access: &Access, user: &User, spec: &Spec) -> Result<Json, Status> {
    let decision = match (&spec.resource_attributes, &spec.non_resource_attributes) {
        (Some(Attributes { verb, group, resource, subresource, namespace, name, .. }), None) => {
            access.authorize(&Question { user, verb, group, resource, subresource, namespace, name })
        }
        (None, Some(Attributes { verb, path, .. })) => {
            access.roles.policy().authorize_path(&PathRequest { user, verb, path })
        }
        _ => return Err(Status::invalid_argument("spec: want either resourceAttributes or nonResourceAttributes")),
    };
    Ok(match decision {
        Decision::Allowed => json!({"allowed": true}),
        Decision::Denied { reason } => json!({"allowed": false, "reason": reason}),
    })
}

impl Access {
    /// Finds the user of a token. The token must be valid for one of `audiences`; an empty list means the API server.
    pub async fn review_token(&self, token: &str, mut audiences: Vec<String>) -> ReviewTokenResponse {
        let wanted: Vec<&str> = audiences.iter().map(String::as_str).collect();
        // A token of the OpenID Connect provider is valid only for the API server, so other audiences skip this check.
        let of_provider =
            if wanted.is_empty() || wanted.contains(&API) { self.user_of_provider(token).await } else { None };
        let found = match of_provider {
            Some(Ok(user)) => Ok((user, String::new(), vec![API.to_owned()])),
            Some(Err(refusal)) => Err(refusal.message().to_owned()),
            None => {
                let claims = self.check_token(token, &wanted).await;
                claims.map(|claims| (tokens::user(&claims), claims.kubernetes.serviceaccount.uid, claims.aud))
            }
        };
        match found {
            Ok((User { name: user, groups }, uid, valid_for)) => {
                audiences.retain(|audience| valid_for.contains(audience));
                ReviewTokenResponse { authenticated: true, user, uid, groups, audiences, error: String::new() }
            }
            Err(error) => ReviewTokenResponse { error, ..ReviewTokenResponse::default() },
        }
    }
}
