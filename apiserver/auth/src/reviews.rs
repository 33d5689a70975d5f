//! Serves Kubernetes' TokenReview and access reviews over HTTPS. With them, other services ask which user a
//! token belongs to, and what a user may do.

use minipod_apiserver_http::{HttpError, HttpResponse, body, response};
use minipod_identity::{
    User,
    rbac::{Decision, PathRequest, Request as Question},
    token::API,
    user::MASTERS,
};
use minipod_proto::v1::ReviewTokenResponse;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tonic::{
    Status,
    body::Body,
    codegen::http::{Method, Request},
};

use crate::{AccessControl, permissions::Permission, public_endpoints::without_final_slash, tokens};

/// The kinds of reviews.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Review {
    /// Asks which user a token belongs to.
    Token,
    /// Asks whether a given user may do something.
    SubjectAccess,
    /// Asks whether a given user may do something in the namespace of the URL.
    LocalSubjectAccess,
    /// Asks whether the caller may do something.
    SelfSubjectAccess,
    /// Asks for all rules of the caller's roles.
    SelfSubjectRules,
    /// Asks who the caller is.
    SelfSubject,
}

/// The fields that `spec` can have in any kind of review.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    token: String,
    audiences: Option<Vec<String>>,
    user: String,
    namespace: String,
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
    /// All kinds of reviews.
    pub const ALL: [Review; 6] = [
        Review::Token,
        Review::SubjectAccess,
        Review::LocalSubjectAccess,
        Review::SelfSubjectAccess,
        Review::SelfSubjectRules,
        Review::SelfSubject,
    ];

    /// The API group, the resource and the kind.
    #[must_use]
    pub fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Review::Token => ("authentication.k8s.io", "tokenreviews", "TokenReview"),
            Review::SubjectAccess => ("authorization.k8s.io", "subjectaccessreviews", "SubjectAccessReview"),
            Review::LocalSubjectAccess => {
                ("authorization.k8s.io", "localsubjectaccessreviews", "LocalSubjectAccessReview")
            }
            Review::SelfSubjectAccess => {
                ("authorization.k8s.io", "selfsubjectaccessreviews", "SelfSubjectAccessReview")
            }
            Review::SelfSubjectRules => ("authorization.k8s.io", "selfsubjectrulesreviews", "SelfSubjectRulesReview"),
            Review::SelfSubject => ("authentication.k8s.io", "selfsubjectreviews", "SelfSubjectReview"),
        }
    }

    pub(super) fn at(path: &str) -> Option<Review> {
        let wanted = without_final_slash(path).strip_prefix("/apis/")?.split_once("/v1/")?;
        Review::ALL.into_iter().find(|review| (review.names().0, review.names().1) == wanted)
    }

    /// The permission that a caller needs for this review.
    #[must_use]
    pub fn permission(self) -> Permission {
        let (group, resource, _) = self.names();
        Permission::new("create", group, resource)
    }

    /// Handles a review. `namespace` is the namespace in the URL; empty if the URL has none.
    pub async fn respond(
        self,
        access: &AccessControl,
        (caller, namespace): (&User, &str),
        request: Request<Body>,
    ) -> Result<HttpResponse, HttpError> {
        let (group, _, kind) = self.names();
        if request.method() != Method::POST {
            return Err(Status::unimplemented(format!("method: found {}: want POST", request.method())).into());
        }

        minipod_apiserver_http::accept::check(request.headers(), &[])?;
        let submitted = body::object(request, kind).await?;
        let spec = Option::<Spec>::deserialize(&submitted["spec"]);
        let spec = spec.map_err(|error| HttpError::bad_request(format!("spec: {error}")))?.unwrap_or_default();
        access.roles.known().await?;

        let status = match self {
            Review::Token => token_status(access, spec).await?,
            Review::SelfSubjectAccess => access_status(access, caller, &spec)?,
            Review::SelfSubjectRules => rules_status(access, caller, &spec.namespace),
            Review::SelfSubject => json!({"userInfo": user_info(caller)}),
            Review::LocalSubjectAccess
                if spec.resource_attributes.as_ref().is_none_or(|it| it.namespace != namespace) =>
            {
                return Err(HttpError::bad_request(format!(
                    "spec.resourceAttributes.namespace: want {namespace:?}, as in the URL"
                )));
            }
            Review::SubjectAccess | Review::LocalSubjectAccess => {
                let user = User {
                    name: spec.user.clone(),
                    groups: spec.groups.clone().unwrap_or_default(),
                    ..User::default()
                };
                if user == User::default() {
                    return Err(HttpError::bad_request("spec.user: missing: want a user, or spec.groups"));
                }
                access_status(access, &user, &spec)?
            }
        };

        let version = format!("{group}/v1");
        let mut review = json!({"kind": kind, "apiVersion": version, "metadata": {}, "status": status});
        if let Some(spec) = submitted.get("spec") {
            review["spec"] = spec.clone();
        }
        Ok(response::json(201, &review))
    }
}

/// The rules of all roles that a user has in a namespace.
fn rules_status(access: &AccessControl, user: &User, namespace: &str) -> Json {
    let policy = access.roles.policy();
    let rules = policy.rules_of(user, namespace).map(|rule| json!(rule));
    let (mut paths, mut resources): (Vec<Json>, Vec<Json>) =
        rules.partition(|rule| rule.get("nonResourceURLs").is_some());
    if user.is_in(MASTERS) {
        resources.push(json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}));
        paths.push(json!({"verbs": ["*"], "nonResourceURLs": ["*"]}));
    }
    json!({"resourceRules": resources, "nonResourceRules": paths, "incomplete": false})
}

async fn token_status(access: &AccessControl, spec: Spec) -> Result<Json, Status> {
    if spec.token.is_empty() {
        return Err(Status::invalid_argument("spec.token: missing: want the token to check"));
    }
    let audiences = spec.audiences.filter(|submitted| !submitted.is_empty()).unwrap_or_else(|| vec![API.to_owned()]);
    Ok(match access.user_of_token(&spec.token, audiences).await {
        Ok((user, audiences)) => json!({"authenticated": true, "user": user_info(&user), "audiences": audiences}),
        Err(error) => json!({"authenticated": false, "user": {}, "error": error}),
    })
}

/// Kubernetes' `UserInfo`.
fn user_info(user: &User) -> Json {
    let mut info = json!({"username": user.name, "groups": user.groups});
    if !user.uid.is_empty() {
        info["uid"] = json!(user.uid);
    }
    if !user.extra.is_empty() {
        info["extra"] = json!(user.extra);
    }
    info
}

fn access_status(access: &AccessControl, user: &User, spec: &Spec) -> Result<Json, Status> {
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

impl AccessControl {
    /// Finds the user of a token. The token must be valid for one of `audiences`; an empty list means the API server.
    pub async fn review_token(&self, token: &str, audiences: Vec<String>) -> ReviewTokenResponse {
        match self.user_of_token(token, audiences).await {
            Ok((User { name: user, groups, uid, .. }, audiences)) => {
                ReviewTokenResponse { authenticated: true, user, uid, groups, audiences, error: String::new() }
            }
            Err(error) => ReviewTokenResponse { error, ..ReviewTokenResponse::default() },
        }
    }

    /// The user of a token, and those of `audiences` for which the token is valid.
    async fn user_of_token(&self, token: &str, mut audiences: Vec<String>) -> Result<(User, Vec<String>), String> {
        let wanted: Vec<&str> = audiences.iter().map(String::as_str).collect();
        // A token of the OpenID Connect provider is valid only for the API server, so other audiences skip this check.
        let of_provider =
            if wanted.is_empty() || wanted.contains(&API) { self.user_of_provider(token).await } else { None };
        let (user, valid_for) = match of_provider {
            Some(user) => (user.map_err(|refusal| refusal.message().to_owned())?, vec![API.to_owned()]),
            None => self.check_token(token, &wanted).await.map(|claims| (tokens::user(&claims), claims.aud))?,
        };
        audiences.retain(|audience| valid_for.contains(audience));
        Ok((user, audiences))
    }
}
