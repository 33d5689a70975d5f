//! Finds the user in the claims of an OpenID Connect token. The caller has verified the signature. No I/O.

use minipod_identity::User;
use serde_json::Value as Json;

use super::OidcArgs;

/// How far the provider's clock may be ahead of this server's clock, in seconds.
const CLOCK_SKEW_S: i64 = 300;
/// The cluster reserves this prefix: a token's user name with it is refused, and groups with it are dropped. Otherwise
/// anybody who can create a group at the provider could become a node or an administrator.
const RESERVED: &str = "system:";

/// Returns the user, or the reason why the token is not accepted.
pub fn user(args: &OidcArgs, claims: &Json, now_s: i64) -> Result<User, String> {
    check(args, claims, now_s)?;
    let groups = match &args.oidc_groups_claim {
        Some(claim) => groups(claims, claim)?,
        None => Vec::new(),
    };
    let prefix = args.oidc_groups_prefix.as_deref().unwrap_or_default();
    let groups = groups.into_iter().map(|group| format!("{prefix}{group}"));
    Ok(User::new(name(args, claims)?, groups.filter(|group| !group.starts_with(RESERVED))))
}

/// Whether the token has this issuer. Google may omit the scheme from its issuer URL.
pub fn has_issuer(claims: &Json, issuer: &str) -> bool {
    claims["iss"] == issuer || (issuer == "https://accounts.google.com" && claims["iss"] == "accounts.google.com")
}

fn groups<'a>(claims: &'a Json, claim: &str) -> Result<Vec<&'a str>, String> {
    // A distributed claim (OpenID Connect Core, section 5.6.2) contains only a URL for fetching the groups. A user
    // authenticated without them would get confusing denials.
    if claims[claim].is_null() && !claims["_claim_names"][claim].is_null() {
        return Err(format!(
            "the token's claim {claim}: found only a reference in _claim_names: want the groups in the token; let the \
             provider send only the groups that are assigned to this client"
        ));
    }
    texts(&claims[claim]).ok_or_else(|| claim_error(claims, claim, "a text or a list of texts"))
}

fn check(args: &OidcArgs, claims: &Json, now_s: i64) -> Result<(), String> {
    let client = args.oidc_client_id.as_deref().unwrap_or_default();
    if !texts(&claims["aud"]).is_some_and(|audiences| audiences.contains(&client)) {
        return Err(claim_error(claims, "aud", client));
    }
    if claims["exp"].as_f64().ok_or_else(|| claim_error(claims, "exp", "a time"))? <= now_s as f64 {
        return Err("the token has expired; log in at the provider again".to_owned());
    }
    if claims["nbf"].as_f64().is_some_and(|begin| begin > (now_s + CLOCK_SKEW_S) as f64) {
        return Err("the token is not valid yet; compare the clocks of the provider and the API server".to_owned());
    }
    match args.oidc_required_claim.iter().find(|(claim, value)| claims[claim] != *value) {
        Some((claim, value)) => Err(claim_error(claims, claim, value)),
        None => Ok(()),
    }
}

fn name(args: &OidcArgs, claims: &Json) -> Result<String, String> {
    let claim = args.oidc_username_claim.as_deref().unwrap_or("sub");
    let name = claims[claim].as_str().filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| claim_error(claims, claim, "the user's name"))?;
    if claim == "email" && claims.get("email_verified").is_some_and(|verified| verified.as_bool() != Some(true)) {
        return Err(claim_error(claims, "email_verified", "true"));
    }

    let name = match args.oidc_username_prefix.as_deref().unwrap_or_default() {
        "" if claim != "email" => format!("{}#{name}", args.oidc_issuer.as_deref().unwrap_or_default()),
        "-" => name.to_owned(),
        prefix => format!("{prefix}{name}"),
    };
    if name.starts_with(RESERVED) {
        return Err(claim_error(claims, claim, "a name that does not begin with system:"));
    }

    Ok(name)
}

/// The strings of a claim that is a string or a list of strings. Empty if the claim is missing; `None` for other types.
fn texts(claim: &Json) -> Option<Vec<&str>> {
    match claim {
        Json::Null => Some(Vec::new()),
        Json::Array(list) => list.iter().map(Json::as_str).collect(),
        other => Some(vec![other.as_str()?]),
    }
}

fn claim_error(claims: &Json, claim: &str, wanted: &str) -> String {
    // The value is truncated, because gRPC sends errors in a header.
    format!("the token's claim {claim}: found {:.200}: want {wanted}", claims[claim].to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_google_may_leave_out_the_scheme() {
        for (issuer, found, want) in [
            ("https://accounts.google.com", "https://accounts.google.com", true),
            ("https://accounts.google.com", "accounts.google.com", true),
            ("https://accounts.google.com", "http://accounts.google.com", false),
            ("https://example.com", "example.com", false),
            ("https://example.com", "accounts.google.com", false),
        ] {
            assert_eq!(has_issuer(&json!({"iss": found}), issuer), want, "{issuer} {found}");
        }
    }
}
