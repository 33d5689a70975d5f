//! The checks of one request, in their order: the login, impersonation, and the rights that [`super::table`] lists for
//! the call.

use std::sync::Arc;

use bytes::Bytes;
use minipod_apiserver_http::Call;
use minipod_identity::{
    User,
    rbac::{Decision, PathRequest, policy::impersonation::Mode},
};
use tonic::{Status, body::Body, codegen::http::request::Parts};

use crate::{
    Access, Caller, Login, Peer,
    body::{first_message, is_grpc},
    constrained::{Action, Constraint, disguises},
    identify::impersonation,
    recheck::{Recheck, RecheckInputs},
    table::{Needs, Right, is_long, needs, of_call},
};

/// The checks of one request, and their findings. The audit log reads the findings, also after a refusal.
#[derive(Default)]
pub(super) struct AuthCheck {
    /// Whether the server has an audit log. The log needs `rights` even for an administrator, whose rights are not
    /// checked.
    pub is_audited: bool,
    /// The user who has logged in.
    pub user: Option<Arc<User>>,
    /// The user that the caller wants to act as.
    pub impersonated: Option<Arc<User>>,
    /// The mode that has allowed a constrained impersonation.
    pub impersonation_mode: Option<Mode>,
    /// The rights that the request needs.
    pub rights: Vec<Right>,
    /// The first message of the request, if a check has read it.
    pub message: Bytes,
    /// The parsed call, if the request uses Kubernetes' HTTP API and is about objects.
    pub call: Option<Call>,
    /// The facts that must stay true during a long call.
    pub recheck_inputs: RecheckInputs,
}

impl AuthCheck {
    /// Checks a request. Returns its caller, if the caller may make it.
    pub async fn check(&mut self, access: &Access, head: &Parts, body: &mut Body) -> Result<Caller, Status> {
        let peer = head.extensions.get::<Peer>();
        let peer = peer.ok_or_else(|| Status::unauthenticated("the connection has no login"))?;
        let needed = needs(head.uri.path());
        let user = match (needed, &peer.login) {
            (Some(Needs::Nothing), Login::None | Login::Certificate(_)) if is_grpc(&head.headers) => {
                User::anonymous().into()
            }
            (Some(Needs::Certificate), Login::Outdated(certificate, why)) if is_grpc(&head.headers) => {
                access.check_renewable(certificate, why)?;
                Arc::clone(self.user.insert(Arc::new(certificate.user.clone())))
            }
            _ => self.find_user(access, &peer.login, head, body).await?,
        };
        let caller = Caller { user };
        let denied = |what: &str| Err(Status::permission_denied(format!("user {:?} cannot {what}", caller.user.name)));

        match needed {
            None if !is_grpc(&head.headers) => self.check_http(access, &caller, head)?,
            Some(Needs::Certificate) if self.impersonated.is_some() || peer.login.certificate().is_none() => {
                return denied("renew a certificate without showing it");
            }
            _ if caller.is_master() && !self.is_audited => {}
            None | Some(Needs::AnyNode) if caller.is_master() => {}
            None => return denied(&format!("call {}", head.uri.path())),
            Some(Needs::AnyNode) if caller.user.node_name().is_none() => {
                return denied("serve a request to a node: it is no node");
            }
            Some(Needs::ApiServer) if !caller.is_master() => return denied("make calls between API servers"),
            Some(Needs::ApiServer | Needs::Nothing | Needs::Login | Needs::Certificate | Needs::AnyNode) => {}
            Some(Needs::Node(read)) => caller.check_node(&self.read(body, read).await?)?,
            Some(Needs::Review(review)) => self.check_rights(access, &caller, vec![review.right()])?,
            Some(Needs::Rights(read)) => {
                let rights = self.read(body, read).await?;
                self.check_rights(access, &caller, rights)?;
            }
        }

        Ok(caller)
    }

    /// The checks to repeat while an admitted call runs. `None` for a short call, and if neither rights nor a token
    /// were checked, as for an administrator or a node's session. The service itself ends the session of a deleted
    /// node.
    pub fn recheck(&mut self, access: &Arc<Access>, head: &Parts, caller: &Caller) -> Option<Recheck> {
        if !self.call.as_ref().map_or_else(|| is_long(head.uri.path()), Call::is_long) {
            return None;
        }
        let mut recheck_inputs = std::mem::take(&mut self.recheck_inputs);
        if !caller.is_master() && !self.rights.is_empty() {
            recheck_inputs.rights.push((Arc::clone(&caller.user), self.rights.clone()));
        }
        (!recheck_inputs.rights.is_empty() || recheck_inputs.token.is_some() || recheck_inputs.constraint.is_some())
            .then(|| Recheck(Arc::clone(access), Arc::new(recheck_inputs)))
    }

    /// The user to authorize: the impersonated user if there is one, and otherwise the user who has logged in.
    async fn find_user(
        &mut self,
        access: &Access,
        login: &Login,
        head: &Parts,
        body: &mut Body,
    ) -> Result<Arc<User>, Status> {
        let user = access.identify(login, &head.headers, &mut self.recheck_inputs).await?;
        self.user = Some(Arc::clone(&user));
        let Some((other, rights)) = impersonation(&head.headers)? else { return Ok(user) };
        let other = Arc::clone(self.impersonated.insert(Arc::new(other)));
        access.roles.known().await?;
        // Boxed, because this future is large and most requests do not need it.
        Box::pin(self.impersonate(access, (user, other, rights), head, body)).await
    }

    /// Checks that `user` may make this request as `other`: in a constrained mode, or else by `rights`, which have the
    /// verb `impersonate`. Returns the user to authorize.
    async fn impersonate(
        &mut self,
        access: &Access,
        (user, other, rights): (Arc<User>, Arc<User>, Vec<Right>),
        head: &Parts,
        body: &mut Body,
    ) -> Result<Arc<User>, Status> {
        let (allowed, denied): (Vec<_>, Vec<_>) = disguises(&user, &other, &rights)
            .into_iter()
            .partition(|disguise| access.check(&user, &disguise.rights).is_ok());
        let mut refusal = None;
        if !allowed.is_empty()
            && let Some(action) = self.action(head, body).await?.map(Arc::new)
        {
            for disguise in allowed {
                let constraint = Constraint { requester: Arc::clone(&user), disguise, action: Arc::clone(&action) };
                if let Err(status) = constraint.check(access) {
                    refusal.get_or_insert(status);
                    continue;
                }
                let other = Arc::clone(self.impersonated.insert(Arc::clone(&constraint.disguise.user)));
                self.impersonation_mode = Some(constraint.disguise.mode);
                self.recheck_inputs.constraint = Some(Box::new(constraint));
                return Ok(other);
            }
        }

        if let Err(wide) = access.check(&user, &rights) {
            // If the user has a part of the narrow rights, the refusal names the missing one, and not the wide right.
            if refusal.is_none() && !denied.is_empty() {
                let action = self.action(head, body).await.ok().flatten();
                let nearest = denied.iter().find(|disguise| disguise.is_partly_allowed(access, &user, action.as_ref()));
                refusal = nearest.and_then(|disguise| access.check(&user, &disguise.rights).err());
            }
            return Err(refusal.unwrap_or(wide));
        }

        self.recheck_inputs.rights.push((user, rights));
        Ok(other)
    }

    /// The work of a request; `None` if constrained impersonation cannot allow the request.
    async fn action(&mut self, head: &Parts, body: &mut Body) -> Result<Option<Action>, Status> {
        let needed = needs(head.uri.path());
        let Some(Needs::Rights(read)) = needed else { return Ok(Action::of_head(needed, head)) };
        let rights = self.read(body, read).await?;
        Ok((!rights.is_empty()).then_some(Action::Objects(rights)))
    }

    /// Checks a request of Kubernetes' HTTP API. If it is not about objects, a role must allow its path.
    fn check_http(&mut self, access: &Access, caller: &Caller, head: &Parts) -> Result<(), Status> {
        self.call = Call::parse(&head.method, &head.uri);
        if let Some(call) = &self.call {
            let right = of_call(call);
            let is_named_list = right.verb == "list" && !right.name.is_empty() && call.kind().is_none();
            let named_list = is_named_list.then(|| right.clone());
            self.check_rights(access, caller, vec![right])?;
            return named_list.map_or(Ok(()), |list| check_named_list(access, &caller.user, list));
        }

        let verb = &head.method.as_str().to_ascii_lowercase();
        let path = head.uri.path();
        match access.roles.policy().authorize_path(&PathRequest { user: &caller.user, verb, path }) {
            Decision::Denied { reason } if !caller.is_master() => Err(Status::permission_denied(reason)),
            _ => Ok(()),
        }
    }

    fn check_rights(&mut self, access: &Access, caller: &Caller, rights: Vec<Right>) -> Result<(), Status> {
        self.rights = rights;
        if caller.is_master() { Ok(()) } else { access.check(&caller.user, &self.rights) }
    }

    /// Applies the decoder `read` to the request's first message. The message stays in the body for the service.
    async fn read<T>(
        &mut self,
        body: &mut Body,
        read: fn(&[u8]) -> Result<T, prost::DecodeError>,
    ) -> Result<T, Status> {
        (self.message, *body) = first_message(std::mem::take(body)).await?;
        read(&self.message).map_err(|error| Status::invalid_argument(format!("the message cannot be decoded: {error}")))
    }
}

/// Checks that the user may read the one custom resource of a list in another way too. In earlier releases, a rule with
/// `list` and a name allowed nothing here, and an upgrade must not show an object to further users.
fn check_named_list(access: &Access, user: &User, list: Right) -> Result<(), Status> {
    let others = [Right { verb: "watch", ..list.clone() }, Right { name: String::new(), ..list.clone() }];
    if others.into_iter().any(|right| access.check(user, &[right]).is_ok()) {
        return Ok(());
    }
    access.check(user, &[Right { verb: "get", ..list }])
}
