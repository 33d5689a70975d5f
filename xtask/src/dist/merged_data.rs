//! Checks the read-only variables that the linker has merged (see `multicall/build.rs`). Merging breaks code that tells
//! two variables apart by their addresses, so each case needs a review.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::platform::Platform;
use crate::run;

/// The variables that may share the address of any other, because only their values are used.
const REVIEWED: &[&str] = &[
    "<minipod_scheduler::plan::requirements::Requirements>::matches::NONE",
    "libc_resp",
    "mime::parse::TOKEN_MAP",
    "minipod_apiserver_gateway_rules::objects::data_of::EMPTY",
    "minipod_decisions::node_queries::NO_RESPONSES",
    "nl_value_type_LC_TELEPHONE",
    "regex_automata::util::pool::inner::THREAD_ID_UNOWNED",
    "ring::hmac::HMAC_SHA256",
    "ring::hmac::HMAC_SHA384",
    "ring::hmac::HMAC_SHA512",
    "rustls::versions::DEFAULT_VERSIONS",
];

/// Checks the `minipod` binary in `built`. Only the x86-64 linker merges data.
///
/// # Errors
/// When the binary cannot be read, or has variables that were merged without a review.
pub fn check(platform: Platform, built: &Path) -> Result<(), String> {
    if platform != Platform::Native || !cfg!(target_arch = "x86_64") {
        return Ok(());
    }

    let mut nm = platform.binutil("nm");
    let symbols = run::output(nm.args(["--no-sort", "--print-size", "--demangle"]).arg(built.join("minipod")))?;
    let groups = unreviewed_groups(&symbols);
    if groups.is_empty() {
        return Ok(());
    }

    Err(format!(
        "the linker has merged these variables: {groups:?}. If no code compares their addresses, add them to REVIEWED \
         in xtask/src/dist/merged_data.rs. Otherwise keep them unique in multicall/build.rs"
    ))
}

/// The sets of variables with one address, from the output of `nm`.
fn unreviewed_groups(symbols: &str) -> Vec<BTreeSet<&str>> {
    let mut names_by_address = BTreeMap::<&str, BTreeSet<&str>>::new();
    for line in symbols.lines() {
        let [address, _size, "r" | "R" | "d" | "D", symbol] = Vec::from_iter(line.splitn(4, ' '))[..] else { continue };
        let name = source_name(symbol);
        if !REVIEWED.contains(&name) {
            names_by_address.entry(address).or_default().insert(name);
        }
    }

    names_by_address.into_values().filter(|names| names.len() > 1).collect()
}

/// C's copies of one table differ in a numeric suffix, and its aliases in leading underscores.
fn source_name(symbol: &str) -> &str {
    symbol.split_once('.').map_or(symbol, |(name, _)| name).trim_start_matches('_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_different_variables_without_a_review_are_reported() {
        let symbols = "\
            10 08 d _mi_theap_empty\n10 08 d _mi_theap_empty_wrong\n\
            20 08 r table.1\n20 08 r __table.4\n\
            30 08 R httparse::TOKEN_MAP\n30 08 r mime::parse::TOKEN_MAP\n\
            40 08 T a::function\n40 08 t its::twin\n";

        assert_eq!(unreviewed_groups(symbols), [BTreeSet::from(["mi_theap_empty", "mi_theap_empty_wrong"])]);
    }
}
