//! Interpolates variables into all values of a Compose file. Keys are left alone, and a value remains a single string
//! whatever the variable contains.

use crate::{
    load_context::LoadContext,
    tree::{YamlNode, YamlValue},
};

/// `path` holds the keys leading to the node. An invalid value becomes null, so that it is not reported twice.
pub(crate) fn interpolate<'t>(loading: &LoadContext, node: &'t mut YamlNode, path: &mut Vec<&'t str>) {
    if node.text().is_some_and(|text| text.contains('$')) {
        return interpolate_text(loading, node, path);
    }

    match &mut node.value {
        YamlValue::List(items) => items.iter_mut().for_each(|item| interpolate(loading, item, path)),
        YamlValue::Map(map) => {
            for (key, child) in map {
                path.push(key);
                interpolate(loading, child, path);
                path.pop();
            }
        }
        _ => {}
    }
}

fn interpolate_text(loading: &LoadContext, node: &mut YamlNode, path: &[&str]) {
    let location = node.location();
    // Deeply nested keys of an extension can be long, and the line number already locates them.
    let key = path[..path.len().min(6)].join(".");
    let lookup = |name: &str| loading.variable(&node.origin.variables, name);
    match loading.expand(&location, node.text().unwrap_or_default(), &lookup) {
        Some(Ok(expansion)) => {
            for name in expansion.unset {
                loading.note_unset(&location, &key, &name);
            }
            node.written = node.text().map(Into::into);
            node.variable = expansion.variable.map(Into::into);
            node.value = YamlValue::Text(expansion.text);
        }
        Some(Err(error)) => {
            loading.error(&location, &key, error.message());
            node.value = YamlValue::Null;
        }
        None => {}
    }
}
