//! Finds likely typos in `--peers`, the embedded datastore's member list. They are only warnings, because a member may
//! have several addresses, and because the list of an existing datastore cannot change.

use minipod_store::members::Members;

/// One warning for each repeated name, and one for each pair of members with the same address.
pub(super) fn warnings(members: &Members) -> Vec<String> {
    let mut warnings = Vec::new();

    for (position, (name, urls)) in members.iter().enumerate() {
        if urls.len() > 1 {
            warnings.push(format!(
                "--peers repeats the name {name:?}, so {} count as one member with one vote. If these are different \
                 servers, give each its own name: two servers with one name can lose data",
                urls.join(" and ")
            ));
        }

        for (other, other_urls) in members.iter().skip(position + 1) {
            if let Some(url) = urls.iter().find(|url| other_urls.contains(url)) {
                warnings
                    .push(format!("--peers gives {url} to both {name:?} and {other:?}; each needs its own address"));
            }
        }
    }

    warnings
}

#[cfg(test)]
mod tests {
    use minipod_store::members::parse_members;

    use super::*;

    fn warnings_for(list: &str) -> String {
        warnings(&parse_members(list).expect(list)).join("\n")
    }

    #[test]
    fn repeated_names_and_addresses_are_reported() {
        assert_eq!(warnings_for("a=http://h:1,b=http://h:2,c=http://i:1"), "");

        let same_name = warnings_for("a=http://h:1,b=http://h:2,b=http://h:3");
        assert!(same_name.contains(r#""b", so http://h:2 and http://h:3 count as one member"#), "{same_name}");

        let same_address = warnings_for("a=http://h:1,b=http://h:2,c=http://h:1/");
        assert_eq!(same_address, r#"--peers gives http://h:1 to both "a" and "c"; each needs its own address"#);
    }
}
