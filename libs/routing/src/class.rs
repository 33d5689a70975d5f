//! Decides which Ingresses the gateway (minipod's ingress proxy) serves, and on which addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::CONTROLLER;

/// The annotation that makes an IngressClass a default class.
pub const IS_DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";
/// The annotation that makes an IngressClass *internal*: its hosts are served only on these node addresses.
pub const ADDRESSES: &str = "minipod.dev/addresses";
/// Maximum number of addresses per class.
const MAX_ADDRESSES: usize = 100;

/// Reads the value of [`ADDRESSES`].
///
/// # Errors
/// A message with the input and the expected format.
pub fn parse_addresses(text: &str) -> Result<Vec<IpAddr>, String> {
    let count = text.split(',').count();
    if count > MAX_ADDRESSES {
        return Err(format!("found {count} addresses: write at most {MAX_ADDRESSES}"));
    }

    let parse = |part: &str| match part.parse::<IpAddr>() {
        Ok(address) if !address.is_unspecified() && !address.is_multicast() => Ok(address.to_canonical()),
        _ => {
            let shown: String = part.chars().take(50).collect();
            Err(format!("found {shown:?}: write addresses with commas between them, such as 192.168.1.197"))
        }
    };
    text.split(',').map(str::trim).map(parse).collect()
}

/// The IngressClasses of a cluster.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Classes {
    ours: BTreeSet<String>,
    internal: BTreeMap<String, Vec<IpAddr>>,
    own_defaults: BTreeSet<String>,
    has_other_default: bool,
}

impl Classes {
    /// Adds an IngressClass.
    pub fn add(&mut self, name: &str, annotations: &BTreeMap<String, String>, controller: &str) {
        let is_default = annotations.get(IS_DEFAULT).is_some_and(|value| value == "true");
        if controller == CONTROLLER {
            self.ours.insert(name.to_owned());
            self.own_defaults.extend(is_default.then(|| name.to_owned()));
            // A typo must not expose an internal host.
            let addresses = annotations.get(ADDRESSES).map(|text| parse_addresses(text).unwrap_or_default());
            self.internal.extend(addresses.map(|addresses| (name.to_owned(), addresses)));
        } else {
            self.has_other_default |= is_default;
        }
    }

    /// Whether the gateway serves an Ingress of this class.
    #[must_use]
    pub fn serves(&self, class: Option<&str>) -> bool {
        class.map_or(!self.own_defaults.is_empty() && !self.has_other_default, |class| self.ours.contains(class))
    }

    /// The internal class that applies to an Ingress with this class name; `None` if the Ingress is public. If there
    /// are several default classes, an internal one wins.
    #[must_use]
    pub fn internal(&self, class: Option<&str>) -> Option<&str> {
        let find = |name: &str| self.internal.get_key_value(name).map(|(name, _)| name.as_str());
        class.map_or_else(|| self.own_defaults.iter().find_map(|name| find(name)), find)
    }

    /// The addresses of each internal class. A class with an invalid annotation has none.
    #[must_use]
    pub fn addresses(&self) -> &BTreeMap<String, Vec<IpAddr>> {
        &self.internal
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_with_any_value_of_the_annotation_is_internal() {
        let default = || (IS_DEFAULT.to_owned(), "true".to_owned());
        for (text, count) in [("192.0.2.1, 2001:db8::1", 2), ("192.0.2.1, lan", 0), ("0.0.0.0", 0), ("", 0)] {
            let mut classes = Classes::default();
            classes.add("all", &[default()].into(), CONTROLLER);
            assert_eq!(classes.internal(None), None);
            classes.add("lan", &[default(), (ADDRESSES.to_owned(), text.to_owned())].into(), CONTROLLER);
            let found = [Some("all"), Some("lan"), None].map(|class| classes.internal(class));
            assert_eq!((found, classes.addresses()["lan"].len()), ([None, Some("lan"), Some("lan")], count), "{text}");
        }
    }
}
