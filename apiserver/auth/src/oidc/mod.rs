//! Authentication with the ID tokens of an OpenID Connect provider. Flags and claims are those of Kubernetes.
//!
//! `jwt.rs` reads a token and checks its signature, `keys.rs` fetches the provider's keys, and `claims.rs` finds the
//! user.

mod claims;
mod jwt;
mod keys;

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use minipod_identity::User;
use minipod_proto::v1::Time;
use tonic::Status;

use crate::FlagError;
use jwt::Jwt;
use keys::Keys;

/// The flags for OpenID Connect.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct OidcArgs {
    /// Accept the ID tokens of the OpenID Connect provider at this https:// address.
    #[arg(
        long,
        alias = "oidc-issuer-url",
        env = "MINIPOD_OIDC_ISSUER",
        value_name = "URL",
        requires = "oidc_client_id"
    )]
    pub oidc_issuer: Option<String>,
    /// The client ID that these tokens must be issued for.
    #[arg(long, env = "MINIPOD_OIDC_CLIENT_ID", value_name = "ID", requires = "oidc_issuer")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub oidc_client_id: Option<String>,
    /// The CA of the provider's certificate, or its self-signed certificate, PEM [default: the system's trusted CAs].
    #[arg(long, env = "MINIPOD_OIDC_CA_FILE", value_name = "FILE", requires = "oidc_issuer")]
    pub oidc_ca_file: Option<PathBuf>,
    /// The claim with the user's name [default: sub].
    #[arg(long, env = "MINIPOD_OIDC_USERNAME_CLAIM", value_name = "CLAIM", requires = "oidc_issuer")]
    pub oidc_username_claim: Option<String>,
    /// The prefix for user names; - for none [default: the issuer and #, but none for the claim email].
    #[arg(long, env = "MINIPOD_OIDC_USERNAME_PREFIX", value_name = "TEXT", requires = "oidc_issuer")]
    pub oidc_username_prefix: Option<String>,
    /// The claim with the user's groups.
    #[arg(long, env = "MINIPOD_OIDC_GROUPS_CLAIM", value_name = "CLAIM", requires = "oidc_issuer")]
    pub oidc_groups_claim: Option<String>,
    /// The prefix for group names.
    #[arg(long, env = "MINIPOD_OIDC_GROUPS_PREFIX", value_name = "TEXT", requires = "oidc_groups_claim")]
    pub oidc_groups_prefix: Option<String>,
    /// A claim that each token must have, with this value; may be given several times.
    #[arg(long, env = "MINIPOD_OIDC_REQUIRED_CLAIM", value_name = "CLAIM=VALUE", requires = "oidc_issuer")]
    #[arg(value_parser = required_claim)]
    pub oidc_required_claim: Vec<(String, String)>,
}

fn required_claim(text: &str) -> Result<(String, String), &'static str> {
    let (claim, value) = text.split_once('=').ok_or("want CLAIM=VALUE, such as team=platform")?;
    Ok((claim.to_owned(), value.to_owned()))
}

/// The OpenID Connect provider whose tokens this server accepts.
pub struct Provider {
    args: OidcArgs,
    keys: Keys,
}

impl Provider {
    /// The provider that the flags configure, if any. The server does not contact the provider before the first of its
    /// tokens arrives.
    ///
    /// # Errors
    /// When the issuer URL or the CA file is invalid.
    pub fn new(args: &OidcArgs) -> Result<Option<Provider>, FlagError> {
        let Some(issuer) = &args.oidc_issuer else { return Ok(None) };
        Ok(Some(Provider { args: args.clone(), keys: Keys::new(issuer, args.oidc_ca_file.as_deref())? }))
    }

    /// Authenticates a token; `None` if it has another issuer.
    pub(super) async fn user(&self, token: &str) -> Option<Result<User, Status>> {
        let token = Jwt::parse(token).filter(|token| claims::has_issuer(&token.claims, &self.keys.issuer))?;
        let verified = self.keys.verify(&token).await;
        let now_s = Time::from(minipod_clock::now()).seconds;
        Some(verified.and_then(|()| claims::user(&self.args, &token.claims, now_s).map_err(Status::unauthenticated)))
    }
}
