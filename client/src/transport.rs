//! The connection to one API server: plaintext, or TLS with credentials, which may come from a kubeconfig context's
//! `login`.

use std::sync::Arc;

use minipod_component_base::window::CONNECTION_WINDOW_BYTES;
use minipod_identity::{
    FIELD_MANAGER, IMPERSONATE_GROUP, IMPERSONATE_USER, connect,
    credentials::Credentials,
    kubeconfig::Impersonation,
    tls::{self, TlsError, Trust},
};
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Channel, Endpoint},
};

use crate::{
    credentials::find_context,
    error::ClientError,
    options::{Options, TokenSource},
};

/// The header with a bearer token.
const AUTHORIZATION: &str = "authorization";

/// A connection that adds headers to each request: the bearer token, the impersonated user, and the trace context.
pub(crate) type Transport = InterceptedService<Channel, Headers>;

/// The headers of each request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Headers {
    fixed: Vec<(&'static str, MetadataValue<Ascii>)>,
    token_source: Option<Arc<dyn TokenSource>>,
}

fn header_value(name: &str, text: &str) -> Result<MetadataValue<Ascii>, String> {
    let value = MetadataValue::<Ascii>::try_from(text.as_bytes());
    let mut value = value.map_err(|_| format!("the header {name} cannot have control characters"))?;
    value.set_sensitive(name == AUTHORIZATION);
    Ok(value)
}

impl Headers {
    fn add(&mut self, name: &'static str, text: &str) -> Result<(), String> {
        self.fixed.push((name, header_value(name, text)?));
        Ok(())
    }
}

impl Interceptor for Headers {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        for (name, value) in &self.fixed {
            request.metadata_mut().append(*name, value.clone());
        }

        if let Some(token) = self.token_source.as_ref().and_then(|source| source.token()) {
            let value = header_value(AUTHORIZATION, &format!("Bearer {}", token.0)).map_err(Status::unauthenticated)?;
            request.metadata_mut().insert(AUTHORIZATION, value);
        }
        Ok(request)
    }
}

/// Prepares the connection to an API server. It connects with the first call.
///
/// # Errors
/// When the address or the credentials are invalid.
pub(crate) fn transport(address: &str, options: &Options) -> Result<Transport, ClientError> {
    let bad = |message: String| ClientError::Address { address: address.to_owned(), message };
    let set_up = |endpoint: Endpoint| {
        endpoint
            .connect_timeout(options.connect_timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(options.keep_alive)
            .keep_alive_timeout(options.keep_alive)
            .keep_alive_while_idle(true)
            // Lists and logs are larger than the default window of 64 KiB.
            .initial_stream_window_size(1 << 20)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
    };

    let is_secure = address.starts_with("https://");
    let found = if is_secure && options.credentials.is_none() {
        let token = options.token.as_ref().map(|token| token.0.as_str());
        find_context(address, options.config.as_deref(), token).map_err(|error| bad(error.to_string()))?
    } else {
        None
    };
    let impersonation = options.impersonation.as_ref().or_else(|| found.as_ref()?.impersonation.as_ref());
    let proxy = options.proxy.as_ref().or_else(|| found.as_ref()?.proxy.as_ref());
    let mut headers = Headers::default();
    if let Some(Impersonation { user, groups }) = impersonation {
        headers.add(IMPERSONATE_USER, user).map_err(bad)?;
        groups.iter().try_for_each(|group| headers.add(IMPERSONATE_GROUP, group)).map_err(bad)?;
    }
    if let Some(traceparent) = &options.traceparent {
        headers.add(minipod_component_base::trace::HEADER, traceparent).map_err(bad)?;
    }
    if let Some(name) = &options.field_manager {
        headers.add(FIELD_MANAGER, name).map_err(bad)?;
    }

    if !is_secure {
        if proxy.is_some() {
            return Err(bad("only an https:// address goes through a proxy".to_owned()));
        }
        let endpoint = Endpoint::from_shared(address.to_owned()).map_err(|error| bad(error.to_string()))?;
        return Ok(InterceptedService::new(set_up(endpoint).connect_lazy(), headers));
    }

    let unusable = |error: TlsError| bad(format!("its credentials cannot be used: {error}"));
    let of_found = || found.as_ref().map(|found| Credentials::of(&found.login));
    let credentials = options.credentials.clone().map(Ok).or_else(of_found).transpose().map_err(unusable)?;
    let mut credentials = credentials.unwrap_or_else(|| Credentials::none(Trust::System));
    if let Some(token) = &options.token {
        // The token in the options must decide who the user is. The client drops its certificate, because the server
        // would prefer the certificate to the token.
        (credentials.own, credentials.token) = (None, Some(token.clone()));
    } else {
        headers.token_source.clone_from(&options.token_source);
    }

    if let Some(token) = &credentials.token {
        headers.add(AUTHORIZATION, &format!("Bearer {}", token.0)).map_err(bad)?;
    }

    let channel = match proxy {
        Some(proxy) => {
            let config = tls::client(&credentials.trust, credentials.own).map_err(unusable)?;
            let channel = connect::proxied_channel(address, config, credentials.server_name, proxy.clone(), set_up);
            channel.map_err(|error| bad(error.to_string()))?
        }
        None => credentials.channel(address, set_up).map_err(unusable)?,
    };
    Ok(InterceptedService::new(channel, headers))
}
