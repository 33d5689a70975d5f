//! Translates what users call an image into a reference that nodes know.

use std::collections::BTreeSet;

use minipod_client::Query;
use minipod_proto::image_pins::without_digest;
use minipod_proto::images;
use minipod_proto::v1::Pod;

use crate::connection::Connection;
use crate::error::CliError;
use crate::images::loaded;
use crate::view::text;

/// The hex digits of an abbreviated digest, as shown in tables.
fn short_digits(reference: &str) -> Option<&str> {
    let digits = reference.strip_prefix("sha256:").unwrap_or(reference);
    ((12..64).contains(&digits.len()) && digits.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(digits)
}

/// Expands abbreviated digests. An image name takes precedence over a digest with that prefix.
pub async fn with_whole_digests(
    connection: &Connection,
    references: &[String],
    nodes: &[String],
) -> Result<Vec<String>, CliError> {
    if references.iter().all(|reference| short_digits(reference).is_none()) {
        return Ok(references.to_vec());
    }

    let listed = connection.client.list_images(nodes.to_vec()).await?;
    let kept = loaded::visible(&connection.client).await;
    let unpacked = || listed.nodes.iter().flat_map(|node| &node.images);
    let ids = kept.iter().flat_map(|image| &image.status.versions).map(|version| version.id.as_str());
    let digests = BTreeSet::from_iter(unpacked().map(|image| image.digest.as_str()).chain(ids));
    let names = unpacked().flat_map(|image| &image.names).chain(kept.iter().map(|image| &image.spec.image));
    let names = BTreeSet::from_iter(names.map(|name| images::key(name)));
    let whole = |reference: &String| {
        if names.contains(&images::key(reference)) { Ok(reference.clone()) } else { complete(reference, &digests) }
    };
    references.iter().map(whole).collect()
}

fn complete(reference: &str, digests: &BTreeSet<&str>) -> Result<String, CliError> {
    let Some(start) = short_digits(reference).map(|digits| format!("sha256:{digits}")) else {
        return Ok(reference.to_owned());
    };
    let found: Vec<&str> = digests.iter().copied().filter(|digest| digest.starts_with(&start)).collect();
    if found.len() > 1 {
        let hint = format!("want one of: {}", found.join(", "));
        return Err(CliError::failed(format!("several digests begin with {reference}"), hint));
    }
    Ok(found.first().copied().unwrap_or(reference).to_owned())
}

/// Adds the digest that pods run to each tag that no node has. A guarded rollout pulls by digest, which sets no tag.
pub async fn with_pinned_digests(
    connection: &Connection,
    references: &[String],
    nodes: &[String],
) -> Result<Vec<String>, CliError> {
    // A user who may not list these gets the references unchanged.
    let Ok(listed) = connection.client.list_images(nodes.to_vec()).await else { return Ok(references.to_vec()) };
    let Ok(pods) = connection.client.list::<Pod>(&Query::all()).await else { return Ok(references.to_vec()) };

    let kept = loaded::visible(&connection.client).await;
    let unpacked = listed.nodes.iter().flat_map(|node| &node.images).flat_map(|image| &image.names);
    let names = unpacked.chain(kept.iter().map(|image| &image.spec.image)).map(|name| images::key(name)).collect();
    let used: Vec<&str> =
        pods.items.iter().flat_map(|pod| images::of_spec(pod.spec())).map(|(image, _)| image).collect();

    references.iter().map(|reference| pin(reference, &names, &used)).collect()
}

fn pin(reference: &str, names: &BTreeSet<String>, used: &[&str]) -> Result<String, CliError> {
    let key = images::key(reference);
    if names.contains(&key) {
        return Ok(reference.to_owned());
    }

    let of_tag = used.iter().filter(|image| images::key(without_digest(image)) == key);
    let digests: BTreeSet<&str> = of_tag.filter_map(|image| Some(image.split_once('@')?.1)).collect();
    let default_tag = if reference.rsplit('/').next().is_some_and(|name| name.contains(':')) { "" } else { ":latest" };
    let mut pinned: Vec<String> = digests.iter().map(|digest| format!("{reference}{default_tag}@{digest}")).collect();
    if pinned.len() > 1 {
        let hint = format!("want one of: {}", text::line(&pinned.join(", ")));
        return Err(CliError::failed(format!("pods run several versions of {reference}"), hint));
    }

    Ok(pinned.pop().unwrap_or_else(|| reference.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_digest_stands_for_the_only_one_that_begins_with_it() {
        let digests = BTreeSet::from(["sha256:aaaaaaaaaaaa1", "sha256:bbbbbbbbbbbb1", "sha256:bbbbbbbbbbbb2"]);
        for (reference, want) in [
            ("aaaaaaaaaaaa", Some("sha256:aaaaaaaaaaaa1")),
            ("sha256:aaaaaaaaaaaa", Some("sha256:aaaaaaaaaaaa1")),
            ("aaa", Some("aaa")),
            ("bbbbbbbbbbbb", None),
        ] {
            assert_eq!(complete(reference, &digests).ok().as_deref(), want, "{reference}");
        }
    }

    #[test]
    fn a_tag_that_no_node_has_stands_for_the_only_version_that_pods_run() {
        let names = BTreeSet::from(["web:1".to_owned()]);
        let used = ["web:1@a", "db:16@b", "docker.io/library/db:16@b", "db:17@c", "db:17@d", "host:5000/app@e"];
        for (reference, want) in [
            ("web:1", Some("web:1")),
            ("db:16", Some("db:16@b")),
            ("db:17", None),
            ("db:18", Some("db:18")),
            ("host:5000/app", Some("host:5000/app:latest@e")),
        ] {
            assert_eq!(pin(reference, &names, &used).ok().as_deref(), want, "{reference}");
        }
    }
}
