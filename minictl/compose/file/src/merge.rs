//! Merges a later Compose file into an earlier one, and a service into the one that it extends.
//!
//! Keys with two syntaxes are normalized first. Then maps merge key by key, lists are concatenated, and a later scalar
//! replaces an earlier one. If two list items conflict, such as two mounts with the same target, the `read` module
//! keeps the later one.

use std::{collections::btree_map::Entry, mem};

use crate::{
    load_context::LoadContext,
    tree::{MergeTag, YamlMap, YamlNode, YamlValue},
};

/// How a key is normalized and merged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyRule {
    /// A map, or a list of `NAME=value`. A later name without a value replaces an earlier value.
    Pairs,
    /// A map, or a list of names.
    Names,
    /// Like `Names`, but a name in a list gets the default condition, even if an earlier file set another.
    Dependencies,
    /// A list, or a single item.
    Items,
    /// A list of `HOST=ADDRESS`, or a map.
    Hosts,
    /// A map, or a string that is its `context`.
    Build,
    /// A later value replaces the whole earlier one.
    Whole,
    /// Options are specific to a logging driver, so they do not carry over to a different one.
    Logging,
    Plain,
}

fn rule_of(path: &[&str]) -> KeyRule {
    match path {
        ["services", _, key @ ..] => match key {
            ["environment" | "labels" | "annotations" | "sysctls"]
            | ["build", "args" | "labels" | "additional_contexts" | "ssh"]
            | ["deploy", "labels"] => KeyRule::Pairs,
            ["networks" | "models"] => KeyRule::Names,
            ["depends_on"] => KeyRule::Dependencies,
            ["dns" | "dns_opt" | "dns_search" | "env_file" | "label_file" | "tmpfs"] | ["build", "no_cache_filter"] => {
                KeyRule::Items
            }
            ["extra_hosts"] | ["build", "extra_hosts"] => KeyRule::Hosts,
            ["build"] => KeyRule::Build,
            ["command" | "entrypoint"] | ["healthcheck", "test"] | ["ulimits", _] => KeyRule::Whole,
            ["logging"] => KeyRule::Logging,
            _ => KeyRule::Plain,
        },
        ["volumes" | "networks" | "configs" | "secrets", _, "labels"] => KeyRule::Pairs,
        _ => KeyRule::Plain,
    }
}

/// Converts each key that has two syntaxes to its canonical form. `path` holds the keys leading to the node.
pub(crate) fn normalize<'t>(loading: &LoadContext, node: &'t mut YamlNode, path: &mut Vec<&'t str>) {
    let rule = rule_of(path);
    node.value = match (rule, mem::take(&mut node.value)) {
        (KeyRule::Pairs | KeyRule::Names | KeyRule::Dependencies, YamlValue::List(items)) => {
            // An item is null after an interpolation error, and after `!reset`.
            let items = items.iter().filter(|item| !item.is_null());
            YamlValue::Map(items.filter_map(|item| entry_of(loading, rule, item, path)).collect())
        }
        (KeyRule::Items, text @ YamlValue::Text(_)) => YamlValue::List(vec![node.with(text)]),
        (KeyRule::Build, text @ YamlValue::Text(_)) => YamlValue::Map([("context".to_owned(), node.with(text))].into()),
        (KeyRule::Hosts, YamlValue::Map(hosts)) => YamlValue::List(host_items(loading, hosts)),
        (_, value) => value,
    };
    for (key, child) in node.map_mut().into_iter().flatten() {
        path.push(key);
        normalize(loading, child, path);
        path.pop();
    }
}

fn entry_of(loading: &LoadContext, rule: KeyRule, item: &YamlNode, path: &[&str]) -> Option<(String, YamlNode)> {
    let Some(text) = item.text() else {
        let want = if rule == KeyRule::Pairs { "NAME=value" } else { "a name" };
        let message = format!("found {} in the list, want {want}, or a map without dashes", item.shown());
        loading.error(&item.location(), &path.join("."), message);
        return None;
    };

    Some(match (rule, text.split_once('=')) {
        (KeyRule::Pairs, Some((name, value))) => (name.to_owned(), item.with(YamlValue::Text(value.to_owned()))),
        (KeyRule::Dependencies, _) => {
            let defaults = [("condition", "service_started"), ("required", "true")];
            let defaults = defaults.map(|(key, value)| (key.to_owned(), item.with(YamlValue::Text(value.to_owned()))));
            (text.to_owned(), item.with(YamlValue::Map(defaults.into())))
        }
        _ => (text.to_owned(), item.with(YamlValue::Null)),
    })
}

fn host_items(loading: &LoadContext, hosts: YamlMap) -> Vec<YamlNode> {
    let mut items = Vec::new();
    for (host, node) in hosts.into_iter().filter(|(_, node)| node.tag != Some(MergeTag::Reset)) {
        let addresses = if let YamlValue::List(addresses) = node.value { addresses } else { vec![node] };
        for address in
            addresses.iter().take_while(|address| loading.charge(&address.location(), 0, host.len()).is_some())
        {
            items.push(address.with(YamlValue::Text(format!("{host}={}", address.text().unwrap_or_default()))));
        }
    }
    items
}

/// Merges `later` into `node`. Its `!reset` and `!override` tags are kept, because they apply first to the extended
/// service and then to earlier files. `apply_merge_tags` removes them.
pub(crate) fn merge(loading: &LoadContext, node: &mut YamlNode, later: YamlNode, path: &[&str]) {
    let rule = rule_of(path);
    let drivers = (node.get("driver").and_then(YamlNode::text), later.get("driver").and_then(YamlNode::text));
    let has_other_driver = rule == KeyRule::Logging && matches!(drivers, (Some(old), Some(new)) if old != new);
    if later.tag.is_some() || node.is_null() || rule == KeyRule::Whole || has_other_driver {
        *node = later;
        return;
    }

    let location = later.location();
    match (&mut node.value, later.value) {
        (_, YamlValue::Null) => {}
        (YamlValue::List(items), YamlValue::List(more)) => items.extend(more),
        (YamlValue::Map(map), YamlValue::Map(more)) if rule == KeyRule::Pairs => map.extend(more),
        (YamlValue::Map(map), YamlValue::Map(more)) => {
            for (key, child) in more {
                match map.entry(key.clone()) {
                    Entry::Vacant(entry) => drop(entry.insert(child)),
                    Entry::Occupied(entry) => {
                        merge(loading, entry.into_mut(), child, &[path, &[key.as_str()]].concat())
                    }
                }
            }
        }
        (YamlValue::List(_) | YamlValue::Map(_), _) => {
            let message = format!("want {} as in {}, or the tag !override", node.shown(), node.location());
            loading.error(&location, &path.join("."), message);
        }
        (_, value) => *node = YamlNode { value, ..later },
    }
}

/// Removes the values tagged `!reset`, and clears all other tags.
pub(crate) fn apply_merge_tags(node: &mut YamlNode) {
    node.tag = None;
    match &mut node.value {
        YamlValue::List(items) => items.retain_mut(stays),
        YamlValue::Map(map) => map.retain(|_, child| stays(child)),
        _ => {}
    }
}

fn stays(node: &mut YamlNode) -> bool {
    let stays = node.tag != Some(MergeTag::Reset);
    apply_merge_tags(node);
    stays
}
