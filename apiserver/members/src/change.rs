//! Checks whether a member may be added to or removed from the datastore, and explains a refusal to the operator. No
//! I/O.
//!
//! The datastore is replicated over its *members*. It works while a majority (a *quorum*) of the *voters* responds. A
//! *learner* is a member that gets the data but does not vote.

use minipod_apiserver_storage::error::ApiError;
use minipod_proto::v1::StoreMember;
use minipod_store::{
    members::{Members as PeerMembers, parse_url},
    remote::RemoteError,
    replica::run::with_causes,
};

/// Whether a member responds. A member that was not queried counts as responding.
fn answers(member: &&StoreMember) -> bool {
    member.status.is_some() || member.problem.is_empty()
}

/// The number of voters that must agree on a change.
const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// The name of a member, or its id if it has none.
fn name(member: &StoreMember) -> String {
    if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() }
}

/// Lists the members' names for a message: `a`, `a and b`, `a, b and c`.
fn names<'a>(members: impl IntoIterator<Item = &'a StoreMember>) -> String {
    let mut names: Vec<String> = members.into_iter().map(name).collect();
    names.sort_unstable();
    match names.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
        None => "none".to_owned(),
    }
}

/// A message fragment that lists the members that do not respond: `c does not`, `b and c do not`.
fn describe_unreachable(unreachable: &[&StoreMember]) -> String {
    format!("{} {} not", names(unreachable.iter().copied()), if unreachable.len() == 1 { "does" } else { "do" })
}

/// The voters that do not respond, if fewer than `needed` voters respond. Otherwise `None`.
fn unreachable_if_too_few<'a>(voters: &[&'a StoreMember], needed: usize) -> Option<Vec<&'a StoreMember>> {
    let (answering, unreachable): (Vec<_>, Vec<_>) = voters.iter().copied().partition(answers);
    (answering.len() < needed).then_some(unreachable)
}

/// The voters, if enough of them respond to agree on a change.
fn voters(members: &[StoreMember]) -> Result<Vec<&StoreMember>, String> {
    let voters: Vec<&StoreMember> = members.iter().filter(|member| !member.is_learner).collect();
    let needed = quorum(voters.len());
    let Some(unreachable) = unreachable_if_too_few(&voters, needed) else { return Ok(voters) };
    Err(format!(
        "the datastore cannot change now: {needed} of its {} members must respond, and {}; start what is missing, or \
         restore a snapshot if its data is lost (docs/guides/restore.md#restore-the-store)",
        voters.len(),
        describe_unreachable(&unreachable)
    ))
}

/// Finds the member to remove, by id or by name, and checks that the others keep a quorum. Returns its id. `own` is the
/// id of the member in this API server.
///
/// # Errors
/// The reason why the member cannot be removed, and what to do instead.
pub fn check_removal(members: &[StoreMember], own: Option<u64>, wanted: &str) -> Result<u64, String> {
    let is_named = |member: &&StoreMember| member.name == wanted && !wanted.is_empty();
    let has_id = |member: &&StoreMember| member.id != 0 && format!("{:x}", member.id) == wanted.to_lowercase();
    let mut found: Vec<&StoreMember> = members.iter().filter(has_id).collect();
    if found.is_empty() {
        found = members.iter().filter(is_named).collect();
    }

    let member = match found[..] {
        [member] => member,
        [] => return Err(format!("the datastore has no member {wanted:?}; it has {}", names(members))),
        _ => {
            let ids: Vec<String> = found.iter().map(|member| format!("{:x}", member.id)).collect();
            return Err(format!("several members are called {wanted}: give the id of one, {}", ids.join(" or ")));
        }
    };

    let voters = voters(members)?;
    if own == Some(member.id) && members.len() > 1 {
        // This API server exits when its member is removed, so it could not report the result.
        return Err(format!(
            "{} is the member of the API server that you ask, which ends with the removal: ask another API server (--server)",
            name(member)
        ));
    }

    if member.is_learner {
        return Ok(member.id);
    }

    let remaining: Vec<&StoreMember> = voters.into_iter().filter(|other| other.id != member.id).collect();
    if remaining.is_empty() {
        return Err(format!("{} is the only member that votes: without it there is no datastore", name(member)));
    }

    let needed = quorum(remaining.len());
    let Some(unreachable) = unreachable_if_too_few(&remaining, needed) else { return Ok(member.id) };
    Err(format!(
        "without {} the datastore would lose its quorum: {needed} of the {} members that are left must respond, and \
         {}; start {names} first, or remove {names} instead",
        name(member),
        remaining.len(),
        describe_unreachable(&unreachable),
        names = names(unreachable.iter().copied())
    ))
}

/// Checks that a member may be added, and returns its peer addresses. `listed` is `--peers` for an embedded datastore
/// (empty without that flag), and `None` for etcd.
///
/// # Errors
/// The reason why the member cannot be added, and what to do instead.
pub fn check_addition(
    members: &[StoreMember],
    wanted: &str,
    listed: Option<&PeerMembers>,
) -> Result<Vec<String>, String> {
    let urls = match listed {
        Some(listed) if listed.is_empty() => {
            return Err("an API server adds its own member when it joins: make a token with `minictl token create \
                 --for=apiserver`, and run `minictl join TOKEN` on the new machine"
                .to_owned());
        }
        Some(listed) => {
            let same = |url: &String| url.trim_end_matches('/') == wanted.trim_end_matches('/');
            let found = listed.iter().find(|(name, urls)| *name == wanted || urls.iter().any(same));
            found.map(|(_, urls)| urls.clone()).ok_or_else(|| {
                let known: Vec<&str> = listed.keys().map(String::as_str).collect();
                format!(
                    "{wanted:?} is not in --peers of the API servers, which has {}: only these can be members; for others, save a snapshot and \
                     restore it with another --peers (docs/guides/restore.md#restore-the-store)",
                    known.join(", ")
                )
            })?
        }
        None => {
            let url = parse_url(wanted).map_err(|_| {
                format!("{wanted:?} is no address where other members of the etcd reach a new one; write it like http://10.0.0.4:2380")
            });
            vec![url?]
        }
    };
    if let Some(present) = members.iter().find(|member| member.peer_urls.iter().any(|url| urls.contains(url))) {
        return Err(format!("{} is a member already, at {}", name(present), present.peer_urls.join(", ")));
    }

    let voters = voters(members)?;
    let needed = quorum(voters.len() + 1);

    // A single-voter datastore is exempt from this check. It always loses its quorum until the second member has
    // started, and could otherwise never grow.
    let Some(unreachable) = unreachable_if_too_few(&voters, needed).filter(|_| voters.len() > 1) else {
        return Ok(urls);
    };
    Err(format!(
        "with one more member {needed} of {} must respond, and {}: the datastore would stand still until the new one \
         has started; start {names} first, or remove {names}",
        voters.len() + 1,
        describe_unreachable(&unreachable),
        names = names(unreachable.iter().copied())
    ))
}

/// Whether the datastore has refused a request because it has no leader at the moment.
pub fn has_no_leader(error: &RemoteError) -> bool {
    with_causes(error).contains("no leader")
}

/// The error for a change that the datastore did not confirm.
pub fn failed(error: RemoteError) -> ApiError {
    ApiError::Unavailable(format!("{}; `minictl store member list` shows whether it happened", with_causes(&error)))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::StoreMemberStatus;
    use minipod_store::members::parse_members;

    use super::*;

    /// Builds members from their names, such as `a -b +c`. `-` marks a member that does not respond, `+` a learner.
    fn members(text: &str) -> Vec<StoreMember> {
        let member = |(index, word): (usize, &str)| {
            let name = word.trim_start_matches(['-', '+']).to_owned();
            let is_unreachable = word.starts_with('-');
            StoreMember {
                id: index as u64 + 0xa0,
                peer_urls: vec![format!("http://{name}:1")],
                name,
                is_learner: word.starts_with('+'),
                status: (!is_unreachable).then(StoreMemberStatus::default),
                problem: if is_unreachable { "refused".into() } else { String::new() },
            }
        };
        text.split(' ').enumerate().map(member).collect()
    }

    #[test]
    fn a_removal_leaves_a_quorum() {
        for (existing, wanted, outcome) in [
            ("a b c", "c", Ok(0xa2)),
            ("a b -c", "c", Ok(0xa2)),
            ("a b -c", "A2", Ok(0xa2)),
            (
                "a b -c",
                "b",
                Err(
                    "without b the datastore would lose its quorum: 2 of the 2 members that are left must respond, and \
                     c does not",
                ),
            ),
            ("a b -c", "b", Err("start c first, or remove c instead")),
            ("a b c d -e", "b", Ok(0xa1)),
            ("a b c", "a", Err("ask another API server (--server)")),
            ("a b +c", "c", Ok(0xa2)),
            ("a -b", "b", Err("2 of its 2 members must respond, and b does not")),
            ("a -b -c", "b", Err("2 of its 3 members must respond, and b and c do not")),
            ("a", "a", Err("a is the only member that votes")),
            ("b +a", "b", Err("ask another API server (--server)")),
            ("a b c", "d", Err("no member \"d\"; it has a, b and c")),
            ("a b c", "", Err("no member \"\"")),
            ("a b b", "b", Err("give the id of one, a1 or a2")),
        ] {
            match (check_removal(&members(existing), Some(0xa0), wanted), outcome) {
                (Err(message), Err(part)) => assert!(message.contains(part), "{existing}, {wanted}: {message}"),
                (done, expected) => assert_eq!(done, expected.map_err(str::to_owned), "{existing}, {wanted}"),
            }
        }
    }

    #[test]
    fn an_addition_is_listed_and_keeps_the_quorum() {
        let listed = parse_members("a=http://a:1,b=http://b:1,c=http://c:1").expect("members");
        let alone = PeerMembers::default();
        for (existing, wanted, listed, outcome) in [
            ("a b", "c", Some(&listed), Ok("http://c:1")),
            ("a b", "http://c:1/", Some(&listed), Ok("http://c:1")),
            ("a b c", "c", Some(&listed), Err("c is a member already, at http://c:1")),
            ("a b", "d", Some(&listed), Err("\"d\" is not in --peers of the API servers, which has a, b, c")),
            ("a -b", "c", Some(&listed), Err("2 of its 2 members must respond, and b does not")),
            ("a", "b", Some(&listed), Ok("http://b:1")),
            ("a", "http://b:1", Some(&alone), Err("token create --for=apiserver")),
            ("a b c", "http://d:1", None, Ok("http://d:1")),
            ("a b c", "d", None, Err("write it like http://10.0.0.4:2380")),
            ("a b c", "http://d", None, Err("write it like http://10.0.0.4:2380")),
            ("a b -c", "http://d:1", None, Err("with one more member 3 of 4 must respond, and c does not")),
        ] {
            match (check_addition(&members(existing), wanted, listed), outcome) {
                (Err(message), Err(part)) => assert!(message.contains(part), "{existing}, {wanted}: {message}"),
                (done, expected) => {
                    let expected = expected.map(|url| vec![url.to_owned()]).map_err(str::to_owned);
                    assert_eq!(done, expected, "{existing}, {wanted}");
                }
            }
        }
    }
}
