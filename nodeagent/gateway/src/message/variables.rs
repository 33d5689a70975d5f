//! Expands nginx-style variables, such as `$host`, in a route's redirect locations and header values.

use std::borrow::Cow;

use http::{Method, uri::PathAndQuery};
use minipod_routing::route::{Relocation, VARIABLES};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{
    forwarded::{self, ClientIdentity, scheme},
    local_reply::LocalReply,
    target::Target,
};

/// The characters that are percent-encoded in a query parameter's value.
const IN_PARAMETER: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Browsers read a backslash as a slash, so the location `/\a.example` would lead to another host.
const IN_LOCATION: &AsciiSet = &CONTROLS.add(b'\\');

/// The values of the [`VARIABLES`] for one request.
#[derive(Clone, Copy)]
pub struct TemplateValues<'a> {
    /// The host and the normalized path.
    pub target: &'a Target,
    /// The path and the query that a backend would get.
    pub uri: &'a PathAndQuery,
    /// The client.
    pub sender: ClientIdentity,
    /// The method.
    pub method: &'a Method,
    /// The request's id.
    pub id: &'a str,
    /// The `Origin` header, or an empty string.
    pub origin: &'a str,
    /// The user name that passed basic authentication, or an empty string.
    pub user: &'a str,
}

impl TemplateValues<'_> {
    /// Expands the variables in `template`. Substituted values are not expanded again.
    pub fn expand(&self, template: &str) -> String {
        let mut expanded = String::new();
        let mut rest = template;
        while let Some(start) = rest.find('$') {
            let name = VARIABLES.into_iter().find(|name| rest[start..].starts_with(name)).unwrap_or("$");
            expanded.extend([&rest[..start], &self.value(name)]);
            rest = &rest[start + name.len()..];
        }
        expanded + rest
    }

    fn value(&self, name: &str) -> Cow<'_, str> {
        // As a location, `//a.example` would lead to another host.
        let uri = if self.uri.path().starts_with("//") { self.target.path_and_query() } else { self.uri };
        let query = uri.query().unwrap_or_default();
        match name {
            "$args" | "$query_string" => utf8_percent_encode(query, IN_LOCATION).into(),
            "$escaped_request_uri" => utf8_percent_encode(uri.as_str(), IN_PARAMETER).into(),
            "$host" | "$server_name" => self.target.host(),
            "$http_host" | "$best_http_host" => self.target.authority().to_str().unwrap_or_default().into(),
            "$http_origin" => self.origin.into(),
            "$is_args" => if query.is_empty() { "" } else { "?" }.into(),
            "$remote_addr" | "$proxy_add_x_forwarded_for" => self.sender.address.to_string().into(),
            "$remote_user" => self.user.into(),
            "$request_id" | "$req_id" => utf8_percent_encode(self.id, IN_PARAMETER).into(),
            "$request_method" => utf8_percent_encode(self.method.as_str(), IN_PARAMETER).into(),
            "$request_uri" => utf8_percent_encode(uri.as_str(), IN_LOCATION).into(),
            "$scheme" | "$pass_access_scheme" => scheme(self.sender.is_https).into(),
            "$server_port" => {
                let port = forwarded::port(self.target.authority(), self.sender.is_https);
                port.to_str().unwrap_or_default().to_owned().into()
            }
            "$uri" => utf8_percent_encode(self.target.path(), IN_LOCATION).into(),
            _ => "$".into(),
        }
    }

    /// The URL of a redirect. `port` is that of the listener, unless it is the default port. A proxy may have
    /// terminated TLS.
    pub fn relocated(&self, to: &Relocation, port: Option<u16>) -> Result<String, LocalReply> {
        let default_port = |is_https: bool| if is_https { 443 } else { 80 };
        let port = to.port.or(to.is_https.map(default_port)).or(port);
        let is_https = to.is_https.unwrap_or(self.sender.is_https);
        let host = to.host.as_deref().map_or_else(|| self.target.host(), Cow::Borrowed);
        if host.is_empty() {
            return Err(LocalReply::bad("a request needs the header Host"));
        }

        let port =
            port.filter(|port| *port != default_port(is_https)).map(|port| format!(":{port}")).unwrap_or_default();
        let rest = match &to.path {
            Some(path) => self.target.rewritten(&path.apply(self.target.path()))?,
            None => self.uri.clone(),
        };
        Ok(format!("{}://{host}{port}{}", scheme(is_https), utf8_percent_encode(rest.as_str(), IN_LOCATION)))
    }

    /// The whole URL.
    pub fn url(&self) -> String {
        self.expand("$scheme://$http_host$request_uri")
    }

    /// The URL of a sign-in page. Unless the template has a value for `parameter`, it is set to this request's URL.
    pub fn sign_in_url(&self, template: &str, parameter: &str) -> String {
        let page = self.expand(template);
        let mut pairs = template.split(['?', '&']).skip(1).filter_map(|pair| pair.split_once('='));
        if pairs.any(|(name, value)| name == parameter && !value.is_empty()) {
            return page;
        }
        let separator = if page.contains('?') { '&' } else { '?' };
        format!("{page}{separator}{parameter}={}", utf8_percent_encode(&self.url(), IN_PARAMETER))
    }
}

#[cfg(test)]
mod tests {
    use minipod_routing::route::LITERAL_DOLLAR;

    use super::*;

    #[test]
    fn variables_get_their_values_once() {
        let request = http::Request::put("//x/../\\ä$host?b=c&d").header("host", "A.example:8080");
        let (head, ()) = request.body(()).expect("a request").into_parts();
        let target = Target::of(&head).expect("a target");
        let uri = target.unusual().expect("another spelling");
        let sender = ClientIdentity::direct([192, 0, 2, 9].into(), true);
        let values =
            TemplateValues { target: &target, uri, sender, method: &head.method, id: "a&b", origin: "", user: "" };

        for (template, want) in [
            ("$scheme://$host$request_uri", "https://a.example/%5C%C3%A4$host?b=c&d"),
            ("$uri$is_args$args", "/%5C%C3%A4$host?b=c&d"),
            ("$http_host $other$ ${literal_dollar}host", "A.example:8080 $other$ $host"),
            ("?rd=$escaped_request_uri", "?rd=%2F%5C%25C3%25A4%24host%3Fb%3Dc%26d"),
            ("$request_method $remote_addr $server_port $req_id", "PUT 192.0.2.9 8080 a%26b"),
        ] {
            assert_eq!(values.expand(template), want);
        }

        assert_eq!(
            VARIABLES.into_iter().filter(|name| values.expand(name) == "$").collect::<Vec<_>>(),
            [LITERAL_DOLLAR]
        );
        assert_eq!(values.sign_in_url("/in?a=b&next=$host", "next"), "/in?a=b&next=a.example");
        assert_eq!(target.rewritten("a//b?e=f").expect("a path"), "/a/b?e=f&b=c&d");
    }
}
