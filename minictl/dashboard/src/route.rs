//! Parses the URL of a dashboard view.

use minipod_dashboard_html::{AppName, MAX_SEARCH_CHARS, PageRoute};
use minipod_proto::{Kind, names, templates};

/// The inverse of [`PageRoute::href`]. `None` if the URL matches no view. All names in the result are valid.
pub fn parse(path: &str, query: &str) -> Option<PageRoute> {
    let label = |name: &str| Some(value(query, name)).filter(|text| names::dns_label(text).is_ok());
    let subdomain = |name: &str| Some(value(query, name)).filter(|text| names::dns_subdomain(text).is_ok());
    let has = |name: &str| !value(query, name).is_empty();
    match path {
        // The search box is in every view, and keeps the rest of the URL for when it is cleared.
        _ if has("q") => Some(PageRoute::Search(value(query, "q").chars().take(MAX_SEARCH_CHARS).collect())),
        "/" if has("namespace") => label("namespace").map(PageRoute::Namespace),
        "/" if has("node") => subdomain("node").map(PageRoute::Node),
        "/" => Some(PageRoute::Cluster),
        "/app" => {
            let kind = Kind::parse(&value(query, "kind")).filter(|kind| templates::KINDS.contains(kind))?;
            let kind = kind.name().to_ascii_lowercase();
            Some(PageRoute::App(AppName { namespace: label("namespace")?, name: subdomain("name")?, kind }))
        }
        "/pod" => Some(PageRoute::Pod {
            namespace: label("namespace")?,
            name: subdomain("name")?,
            deleted_uid: if has("gone") { label("gone")? } else { String::new() },
            container: if has("container") { label("container")? } else { String::new() },
            is_previous: value(query, "previous") == "1",
        }),
        _ => None,
    }
}

fn value(query: &str, name: &str) -> String {
    let found = form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name);
    found.map(|(_, value)| value.into_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_link_leads_to_its_view_and_a_wrong_name_to_none() {
        for (href, is_valid) in [
            ("/", true),
            ("/?namespace=shop", true),
            ("/?node=a.example", true),
            ("/app?namespace=shop&kind=statefulset&name=db", true),
            ("/pod?namespace=shop&name=db-0&gone=0b9d-2c1e&container=main&previous=1", true),
            ("/?q=%3Cb%3E%20shop", true),
            ("/other", false),
            ("/?namespace=%3Cb%3E", false),
            ("/app?namespace=shop&kind=secret&name=db", false),
            ("/app?kind=deployment&name=db", false),
            ("/pod?namespace=shop&name=a%3Brm", false),
            ("/pod?namespace=shop&name=db-0&container=%40release", false),
        ] {
            let (path, query) = href.split_once('?').unwrap_or((href, ""));
            assert_eq!(parse(path, query).map(|route| route.href()).as_deref(), is_valid.then_some(href));
        }
    }
}
