//! Reads the `build` section of a Compose service.

use std::path::Path;

use super::{
    environment::variables,
    field::{FieldReader, MapReader},
    mounts::content_mounts,
    networking::extra_hosts,
};
use crate::{model::ImageBuild, syntax::paths};

/// `directory` is the default context.
pub(super) fn read_build(fields: &MapReader, directory: &Path) -> Option<ImageBuild> {
    let additional_contexts = fields.entries("additional_contexts").into_iter();
    let build = ImageBuild {
        context: fields.value("context", &context).unwrap_or_else(|| directory.to_string_lossy().into_owned()),
        dockerfile: fields.value("dockerfile", &FieldReader::non_empty_text),
        dockerfile_inline: fields.value("dockerfile_inline", &FieldReader::non_empty_text),
        args: variables(fields, "args").into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
        target: fields.value("target", &FieldReader::non_empty_text),
        labels: fields.pairs("labels"),
        additional_contexts: additional_contexts
            .filter_map(|(name, field)| Some((name.to_owned(), field.node.located(context(&field)?))))
            .collect(),
        ssh: fields.entries("ssh").iter().filter_map(|(id, field)| ssh_key(id, field)).collect(),
        secrets: content_mounts(fields, "secrets", None),
        cache_from: fields.plain_texts("cache_from"),
        cache_to: fields.plain_texts("cache_to"),
        tags: fields.plain_texts("tags"),
        platforms: fields.plain_texts("platforms"),
        extra_hosts: extra_hosts(fields),
        network: fields.value("network", &FieldReader::non_empty_text),
        shm_size_bytes: fields.value("shm_size", &FieldReader::bytes),
        no_cache: fields.is_set("no_cache"),
        no_cache_filter: fields.plain_texts("no_cache_filter"),
        pull: fields.is_set("pull"),
    };
    if build.dockerfile.is_some() && build.dockerfile_inline.is_some() {
        fields.field.report("want either dockerfile or dockerfile_inline");
    }

    Some(build)
}

fn context(field: &FieldReader) -> Option<String> {
    let text = field.text()?;
    if paths::is_address(&text) || text.starts_with("service:") {
        return Some(text);
    }
    Some(field.path_of(&text)?.to_string_lossy().into_owned())
}

fn ssh_key(id: &str, field: &FieldReader) -> Option<String> {
    if field.node.is_null() { Some(id.to_owned()) } else { Some(format!("{id}={}", field.path()?.display())) }
}
