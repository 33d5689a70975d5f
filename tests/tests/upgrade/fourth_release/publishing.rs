//! A Service can be restricted only once no API server and no agent of the earlier release is left.

use crate::old_user::OldUser;

const RESTRICT: [&str; 4] = ["annotate", "service", "good", "minipod.dev/publish-on=minipod.dev/public=false"];

/// Call this once all API servers are upgraded, while the agent of `old_node` is not.
pub fn assert_refused(user: &OldUser, old_node: &str) {
    let named = format!("the agent of node {old_node}");
    let label = ["label", "node", old_node, "minipod.dev/publish=requested"];
    for command in [&RESTRICT[..], &label] {
        let refusal = user.try_once(command).expect_err("an old agent would not obey the restriction");
        assert!(refusal.contains(&named), "{refusal}");
    }
}

pub fn await_accepted(user: &OldUser) {
    user.run(&RESTRICT);
}
