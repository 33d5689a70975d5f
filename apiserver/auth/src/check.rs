//! The checks that the API server's auth middleware runs for one request, in order: authentication, impersonation, and
//! the permissions that [`super::permissions`] lists for the call.

use std::sync::Arc;

use bytes::Bytes;
use minipod_apiserver_http::ResourceRequest;
use minipod_identity::{
    User,
    rbac::{Decision, PathRequest, policy::impersonation::Mode},
};
use tonic::{Status, body::Body, codegen::http::request::Parts};

use crate::{
    AccessControl, Caller, Peer, PeerCredentials,
    authenticate::impersonation,
    body::{first_message, is_grpc},
    constrained::{Action, Constraint, candidate_identities},
    permissions::{AccessRequirement, Permission, is_long_running, of_call, requirement_of},
    recheck::{Recheck, RecheckInputs},
    shares::{SharedRequest, Shares},
};

/// The checks of one request, and their results. The audit log reads the results even if the request is rejected.
#[derive(Default)]
pub(super) struct AuthCheck {
    /// Whether the server has an audit log. The log needs `permissions` even for an administrator, who skips
    /// authorization.
    pub is_audited: bool,
    /// The authenticated user.
    pub user: Option<Arc<User>>,
    /// The user that the caller wants to act as.
    pub impersonated: Option<Arc<User>>,
    /// The mode that allowed a constrained impersonation (KEP-5284).
    pub impersonation_mode: Option<Mode>,
    /// The permissions that the request needs.
    pub permissions: Vec<Permission>,
    /// The first message of the request, if a check has read it.
    pub message: Bytes,
    /// The parsed call, if the request uses Kubernetes' HTTP API and is about objects.
    pub call: Option<ResourceRequest>,
    /// What must remain valid during a long-running call.
    pub recheck_inputs: RecheckInputs,
    /// Set for a gRPC call that counts against its user's share.
    pub shared: Option<SharedRequest>,
}

impl AuthCheck {
    /// Checks a request. Returns its caller, if the caller may make it.
    pub async fn check(
        &mut self,
        (access, shares): (&AccessControl, &Shares),
        head: &Parts,
        body: &mut Body,
    ) -> Result<Caller, Status> {
        let peer = head.extensions.get::<Peer>();
        let peer = peer.ok_or_else(|| Status::unauthenticated("the connection has no credentials"))?;
        let needed = requirement_of(head.uri.path());
        let user = match (needed, &peer.credentials) {
            (Some(AccessRequirement::Nothing), PeerCredentials::None | PeerCredentials::Certificate(_))
                if is_grpc(&head.headers) =>
            {
                User::anonymous().into()
            }
            (Some(AccessRequirement::Certificate), PeerCredentials::Outdated(certificate, why))
                if is_grpc(&head.headers) =>
            {
                access.check_renewable(certificate, why)?;
                Arc::clone(self.user.insert(Arc::new(certificate.user.clone())))
            }
            _ => self.find_user(access, &peer.credentials, head, body).await?,
        };
        let caller = Caller { user };
        if is_grpc(&head.headers)
            && let Some((shared, message)) = shares.begin_grpc(&caller.user, head, body).await?
        {
            self.shared = Some(shared);
            self.message = message;
        }

        let denied = |what: &str| Err(Status::permission_denied(format!("user {:?} cannot {what}", caller.user.name)));

        match needed {
            None if !is_grpc(&head.headers) => self.check_http(access, &caller, head)?,
            None if head.uri.path().starts_with("/minipod.v1.") => return Err(unknown_call(head.uri.path())),
            Some(AccessRequirement::Certificate)
                if self.impersonated.is_some() || peer.credentials.certificate().is_none() =>
            {
                return denied("renew a certificate without showing it");
            }
            _ if caller.is_master() && !self.is_audited => {}
            None | Some(AccessRequirement::AnyNode) if caller.is_master() => {}
            None => return denied(&format!("call {}", head.uri.path())),
            Some(AccessRequirement::AnyNode) if caller.user.node_name().is_none() => {
                return denied("serve a request to a node: it is no node");
            }
            Some(AccessRequirement::ApiServer) if !caller.is_master() => {
                return denied("make calls between API servers");
            }
            Some(
                AccessRequirement::ApiServer
                | AccessRequirement::Nothing
                | AccessRequirement::Authentication
                | AccessRequirement::Certificate
                | AccessRequirement::AnyNode,
            ) => {}
            Some(AccessRequirement::Node(read)) => caller.check_node(&self.read(body, read).await?)?,
            Some(AccessRequirement::Review(review)) => {
                self.check_permissions(access, &caller, vec![review.permission()])?
            }
            Some(AccessRequirement::Permissions(read)) => {
                let permissions = self.read(body, read).await?;
                self.check_permissions(access, &caller, permissions)?;
            }
        }

        Ok(caller)
    }

    /// The checks to repeat while an admitted call runs. `None` for a short call, and if neither permissions nor a
    /// token were checked, as for an administrator or a node's session (its control stream). The service itself closes
    /// the session of a deleted node.
    pub fn recheck(&mut self, access: &Arc<AccessControl>, head: &Parts, caller: &Caller) -> Option<Recheck> {
        if !self.call.as_ref().map_or_else(|| is_long_running(head.uri.path()), ResourceRequest::is_long) {
            return None;
        }
        let mut recheck_inputs = std::mem::take(&mut self.recheck_inputs);
        if !caller.is_master() && !self.permissions.is_empty() {
            recheck_inputs.permissions.push((Arc::clone(&caller.user), self.permissions.clone()));
        }
        (!recheck_inputs.permissions.is_empty()
            || recheck_inputs.token.is_some()
            || recheck_inputs.constraint.is_some())
        .then(|| Recheck(Arc::clone(access), Arc::new(recheck_inputs)))
    }

    /// The user to authorize: the impersonated user if there is one, and otherwise the authenticated user.
    async fn find_user(
        &mut self,
        access: &AccessControl,
        credentials: &PeerCredentials,
        head: &Parts,
        body: &mut Body,
    ) -> Result<Arc<User>, Status> {
        let user = access.authenticate(credentials, &head.headers, &mut self.recheck_inputs).await?;
        self.user = Some(Arc::clone(&user));
        let Some((other, permissions)) = impersonation(&head.headers)? else { return Ok(user) };
        let other = Arc::clone(self.impersonated.insert(Arc::new(other)));
        access.roles.known().await?;
        // Boxed, because this future is large and most requests do not need it.
        Box::pin(self.impersonate(access, (user, other, permissions), head, body)).await
    }

    /// Checks that `user` may make this request as `other`: in a constrained mode, or else by `permissions`, which have
    /// the verb `impersonate`. Returns the user to authorize.
    async fn impersonate(
        &mut self,
        access: &AccessControl,
        (user, other, permissions): (Arc<User>, Arc<User>, Vec<Permission>),
        head: &Parts,
        body: &mut Body,
    ) -> Result<Arc<User>, Status> {
        let (allowed, denied): (Vec<_>, Vec<_>) = candidate_identities(&user, &other, &permissions)
            .into_iter()
            .partition(|assumed| access.check(&user, &assumed.permissions).is_ok());
        let mut refusal = None;
        if !allowed.is_empty()
            && let Some(action) = self.action(head, body).await?.map(Arc::new)
        {
            for assumed in allowed {
                let constraint = Constraint { requester: Arc::clone(&user), assumed, action: Arc::clone(&action) };
                if let Err(status) = constraint.check(access) {
                    refusal.get_or_insert(status);
                    continue;
                }
                let other = Arc::clone(self.impersonated.insert(Arc::clone(&constraint.assumed.user)));
                self.impersonation_mode = Some(constraint.assumed.mode);
                self.recheck_inputs.constraint = Some(Box::new(constraint));
                return Ok(other);
            }
        }

        if let Err(wide) = access.check(&user, &permissions) {
            // If the user has some of the constrained permissions, the error reports the missing one rather than the
            // broad `impersonate` permission.
            if refusal.is_none() && !denied.is_empty() {
                let action = self.action(head, body).await.ok().flatten();
                let nearest = denied.iter().find(|assumed| assumed.is_partly_allowed(access, &user, action.as_ref()));
                refusal = nearest.and_then(|assumed| access.check(&user, &assumed.permissions).err());
            }
            return Err(refusal.unwrap_or(wide));
        }

        self.recheck_inputs.permissions.push((user, permissions));
        Ok(other)
    }

    /// What the request does; `None` if constrained impersonation cannot allow it.
    async fn action(&mut self, head: &Parts, body: &mut Body) -> Result<Option<Action>, Status> {
        let needed = requirement_of(head.uri.path());
        let Some(AccessRequirement::Permissions(read)) = needed else { return Ok(Action::of_head(needed, head)) };
        let permissions = self.read(body, read).await?;
        Ok((!permissions.is_empty()).then_some(Action::Objects(permissions)))
    }

    /// Checks a request of Kubernetes' HTTP API. If it is not about objects, a role must allow its path.
    fn check_http(&mut self, access: &AccessControl, caller: &Caller, head: &Parts) -> Result<(), Status> {
        self.call = ResourceRequest::parse(&head.method, &head.uri);
        if let Some(call) = &self.call {
            let permission = of_call(call);
            let is_named_list = permission.verb == "list" && !permission.name.is_empty() && call.kind().is_none();
            let named_list = is_named_list.then(|| permission.clone());
            self.check_permissions(access, caller, vec![permission])?;
            return named_list.map_or(Ok(()), |list| check_named_list(access, &caller.user, list));
        }

        let verb = &head.method.as_str().to_ascii_lowercase();
        let path = head.uri.path();
        match access.roles.policy().authorize_path(&PathRequest { user: &caller.user, verb, path }) {
            Decision::Denied { reason } if !caller.is_master() => Err(Status::permission_denied(reason)),
            _ => Ok(()),
        }
    }

    fn check_permissions(
        &mut self,
        access: &AccessControl,
        caller: &Caller,
        permissions: Vec<Permission>,
    ) -> Result<(), Status> {
        self.permissions = permissions;
        if caller.is_master() { Ok(()) } else { access.check(&caller.user, &self.permissions) }
    }

    /// Applies the decoder `read` to the request's first message. The message stays in the body for the service.
    async fn read<T>(
        &mut self,
        body: &mut Body,
        read: fn(&[u8]) -> Result<T, prost::DecodeError>,
    ) -> Result<T, Status> {
        if self.shared.is_none() {
            (self.message, *body) = first_message(std::mem::take(body)).await?;
        }
        read(&self.message).map_err(|error| Status::invalid_argument(format!("the message cannot be decoded: {error}")))
    }
}

/// The error for a call of another release. It is not UNIMPLEMENTED, which a client may take as a reason to go on without
/// the response.
fn unknown_call(path: &str) -> Status {
    let version = minipod_component_base::version::full();
    Status::failed_precondition(format!(
        "the API server runs minipod {version}, which has no call {path}: use the minictl of that release"
    ))
}

/// For a list that selects one custom resource by name, checks that the user may also read that object some other way.
/// In earlier releases, a rule with `list` and a name allowed nothing here, and an upgrade must not expose an object to
/// additional users.
fn check_named_list(access: &AccessControl, user: &User, list: Permission) -> Result<(), Status> {
    let others = [Permission { verb: "watch", ..list.clone() }, Permission { name: String::new(), ..list.clone() }];
    if others.into_iter().any(|permission| access.check(user, &[permission]).is_ok()) {
        return Ok(());
    }
    access.check(user, &[Permission { verb: "get", ..list }])
}
