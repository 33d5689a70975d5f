//! The write rules (strategy) for BackupDestinations: the node directories or S3 buckets that store backups. The server
//! keeps a destination's maintenance status in the `CARE` annotation.

use std::net::Ipv4Addr;

use minipod_proto::{
    data_kinds::{CARE, DestinationSpec},
    names::{dns_label, dns_subdomain},
    problem::Problem,
    quantity::Quantity,
};

use super::{read, spec_problems};
use crate::{KindProperties, ObjectDraft, WriteContext, storage::name, strategy::Strategy};

/// A longer name would not fit into the name of the password Secret.
const MAX_DESTINATION_CHARS: usize = 63;
/// A lower limit or rate is a mistake, such as `10m` for `10Mi`.
const MIN_LIMIT_BYTES: i64 = 64 << 10;

pub struct BackupDestinationStrategy;

impl Strategy for BackupDestinationStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties { server_annotations: &[CARE], ..KindProperties::DEFAULT };

    fn prepare_create(&self, new: &mut ObjectDraft, _: &WriteContext) {
        new.meta_mut().annotations.remove(CARE);
        default_verify(new, true);
    }

    /// Reading from S3 can cost money, so a destination from an earlier release is verified only if the user enables
    /// that.
    fn prepare_update(&self, old: &ObjectDraft, new: &mut ObjectDraft, _: &WriteContext) {
        if let Some(verify) = read::<DestinationSpec>(old).ok().and_then(|spec| spec.verify) {
            default_verify(new, verify);
        }
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        spec_problems(old, new, |spec| problems(&new.meta().name, spec))
    }
}

fn default_verify(destination: &mut ObjectDraft, verify: bool) {
    destination.edit_content(|content| {
        if let Some(spec) = content.get_mut("spec").filter(|spec| spec.is_object() && spec["verify"].is_null()) {
            spec["verify"] = verify.into();
        }
    });
}

fn optional_limit(path: &str, value: &str, example: &str) -> Option<Problem> {
    let is_valid =
        value.is_empty() || value.parse::<Quantity>().is_ok_and(|bytes| bytes.value_ceil() >= MIN_LIMIT_BYTES);
    let least = Quantity::from_bytes(MIN_LIMIT_BYTES);
    (!is_valid).then(|| Problem::invalid(path, value, format!("want at least {least}, such as {example}")))
}

fn problems(own_name: &str, spec: &DestinationSpec) -> Vec<Problem> {
    let mut found = Vec::new();
    if own_name.len() > MAX_DESTINATION_CHARS {
        let wanted = format!("want at most {MAX_DESTINATION_CHARS} characters");
        found.push(Problem::invalid("metadata.name", own_name, wanted));
    }
    for (index, namespace) in spec.namespaces.iter().enumerate() {
        found.extend(name(format!("spec.namespaces[{index}]"), namespace, dns_label));
    }

    found.extend(optional_limit("spec.namespaceLimit", &spec.namespace_limit, "50Gi"));
    found.extend(optional_limit("spec.bytesPerSecond", &spec.bytes_per_second, "10Mi"));
    let climbs = |path: &str| path.split('/').any(|part| part == "..") || path.contains(char::is_control);
    match (&spec.directory, &spec.s3) {
        (Some(directory), None) => {
            found.extend(name("spec.directory.node", &directory.node, dns_subdomain));
            if !directory.path.starts_with('/')
                || directory.path.trim_matches('/').is_empty()
                || climbs(&directory.path)
            {
                let wanted = "want an absolute path without .., such as /mnt/backups";
                found.push(Problem::invalid("spec.directory.path", &directory.path, wanted));
            }
        }
        (None, Some(s3)) => {
            let host = s3.endpoint.strip_prefix("https://").or_else(|| s3.endpoint.strip_prefix("http://"));
            let is_of_host = |letter: char| letter.is_ascii_alphanumeric() || ".-_:[]".contains(letter);
            if host
                .map(|host| host.trim_end_matches('/'))
                .is_none_or(|host| host.is_empty() || !host.chars().all(is_of_host))
            {
                let wanted = "want a URL without a path, such as https://s3.eu-central-1.amazonaws.com";
                found.push(Problem::invalid("spec.s3.endpoint", &s3.endpoint, wanted));
            }

            let start = host.and_then(|host| host.split([':', '/']).next()).unwrap_or_default();
            if s3.host_style && (start.starts_with('[') || start.parse::<Ipv4Addr>().is_ok()) {
                found.push(Problem::invalid("spec.s3.endpoint", &s3.endpoint, "want a host name beside hostStyle"));
            }

            found.extend(name("spec.s3.bucket", &s3.bucket, dns_subdomain));
            found.extend(name("spec.s3.secretName", &s3.secret_name, dns_subdomain));
            found.extend(climbs(&s3.prefix).then(|| Problem::invalid("spec.s3.prefix", &s3.prefix, "want no ..")));
        }
        _ => found.push(Problem::new("spec", "want either directory or s3")),
    }

    found
}
