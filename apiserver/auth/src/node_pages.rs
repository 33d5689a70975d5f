//! Decides who may read a page at a node's own port. The node passes on the login that its client has shown.

use std::sync::Arc;

use minipod_proto::{node_pages::Page, v1::ReviewPageRequest};
use rustls::pki_types::CertificateDer;
use tonic::{
    Status,
    codegen::http::{HeaderMap, HeaderValue, header::AUTHORIZATION},
};

use crate::{Access, Login, recheck::RecheckInputs, table::Right};

impl Access {
    /// Checks the login and the rights of a node's client.
    ///
    /// # Errors
    /// UNAUTHENTICATED or PERMISSION_DENIED if the client is refused. Other codes mean that there is no decision.
    pub async fn review_page(&self, request: &ReviewPageRequest) -> Result<(), Status> {
        let page = Page::at(&request.path).map_err(Status::invalid_argument)?;
        let mut headers = HeaderMap::new();
        headers.extend(HeaderValue::from_bytes(&request.authorization).map(|value| (AUTHORIZATION, value)));
        let user = self.identify(&self.login_of(request)?, &headers, &mut RecheckInputs::default()).await?;
        let mut first_refusal = None;

        for subresource in page.subresources() {
            let right = Right { subresource, name: request.node.clone(), ..Right::new("get", "", "nodes") };
            match self.check(&user, &[right]) {
                Ok(()) => return Ok(()),
                Err(refusal) => first_refusal = first_refusal.or(Some(refusal)),
            }
        }

        Err(first_refusal.unwrap_or_else(|| Status::permission_denied("no role allows this page")))
    }

    fn login_of(&self, request: &ReviewPageRequest) -> Result<Login, Status> {
        if request.certificates.is_empty() {
            return Ok(Login::None);
        }
        let pki = self.pki.get().ok_or_else(|| Status::unavailable("this API server lacks the cluster's CA"))?;
        let chain: Vec<CertificateDer> = request.certificates.iter().map(|der| der.as_ref().into()).collect();
        Ok(match pki.clients.check(&chain, minipod_clock::now()) {
            Ok(certificate) => Login::Certificate(Arc::new(certificate)),
            Err(refusal) => Login::Refused(refusal.to_string().into()),
        })
    }
}
