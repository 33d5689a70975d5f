//! `minictl taint`: sets or removes node taints.

use clap::{ArgAction, Args};
use minipod_proto::scheduling::{NO_EXECUTE, NO_SCHEDULE, PREFER_NO_SCHEDULE};
use minipod_proto::v1::{Node, Taint};
use minipod_proto::{Kind, Resource, names};
use serde_json::json;

use crate::args::{dry_run, dry_run_note};
use crate::connection::Connection;
use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::targets::{self, SelectArgs};
use crate::view::text;
use crate::waiting;

const FORMS: &str = "KEY=VALUE:EFFECT or KEY:EFFECT sets a taint, KEY:EFFECT- or KEY- removes it";

/// The arguments of `minictl taint`.
#[derive(Debug, Args)]
pub struct TaintArgs {
    /// node NAME… or node/NAME…, then KEY=VALUE:EFFECT or KEY:EFFECT to set, KEY:EFFECT- or KEY- to remove. EFFECT is
    /// NoSchedule, PreferNoSchedule or NoExecute, which also evicts the pods that do not tolerate it.
    #[arg(required = true, value_name = "node [NAME] TAINT")]
    pub words: Vec<String>,
    /// Select nodes by label, such as pool=gpu.
    #[arg(short = 'l', long, value_name = "SELECTOR", default_value = "", hide_default_value = true)]
    pub selector: String,
    /// Select all nodes.
    #[arg(long)]
    pub all: bool,
    /// Allow overwriting the value of a taint with the same key and effect.
    #[arg(long)]
    pub overwrite: bool,
    /// Only print what would change.
    #[arg(long, value_parser = dry_run, value_name = "MODE", num_args = 0..=1, require_equals = true,
        default_value = "none", default_missing_value = "server", hide_default_value = true, action = ArgAction::Set)]
    pub dry_run: bool,
}

/// One taint argument. A removal without an effect means all effects.
#[derive(Debug)]
struct Change {
    taint: Taint,
    is_removal: bool,
}

/// Changes the taints of the chosen nodes.
pub async fn run(connection: &Connection, options: &TaintArgs) -> Result<(), CliError> {
    let (words, changes) = split(&options.words)?;
    if targets::parse(&words)?.iter().any(|target| target.kind != Kind::Node) {
        return Err(CliError::usage("only nodes have taints", "minictl taint node NAME KEY=VALUE:NoSchedule"));
    }

    let select = SelectArgs { selector: options.selector.trim().to_owned(), ..SelectArgs::default() };
    let mut nodes = Vec::new();
    for chosen in targets::choose(connection, &words, &select, options.all).await? {
        let node: Node = connection.client.get("", &chosen.name).await?;
        // If one node would need `--overwrite`, no node is changed.
        changed(&node, &changes, options.overwrite)?;
        nodes.push(node);
    }

    if nodes.is_empty() {
        print_stderr!("nothing is selected");
    }

    check_removals(&nodes, &changes)?;
    for node in nodes {
        let attempt = async || change_node(connection, options, node.name(), &changes).await;
        let result = waiting::retry_on_conflict(attempt).await?;
        print(&format!("node/{} {result}{}\n", text::line(node.name()), dry_run_note(options.dry_run)))?;
    }

    Ok(())
}

/// Updates one node. Returns the verb to print, such as `tainted`.
async fn change_node(
    connection: &Connection,
    options: &TaintArgs,
    name: &str,
    changes: &[Change],
) -> Result<&'static str, CliError> {
    let node: Node = connection.client.get("", name).await?;
    let taints = changed(&node, changes, options.overwrite)?;
    if taints == node.spec().taints {
        return Ok("unchanged");
    }

    if !options.dry_run {
        // The patch replaces the whole list, and the API server sets taints too.
        let patch = json!({"metadata": {"resourceVersion": node.meta().resource_version}, "spec": {"taints": taints}});
        connection.client.patch::<Node>("", name, &patch.to_string()).await?;
    }
    Ok(if changes.iter().all(|change| change.is_removal) { "untainted" } else { "tainted" })
}

/// Separates nodes from changes. A change has a colon or an equals sign, or ends in a dash. No node's name does.
fn split(words: &[String]) -> Result<(Vec<String>, Vec<Change>), CliError> {
    let is_change = |word: &&String| word.contains([':', '=']) || word.ends_with('-');
    let (changes, nodes): (Vec<&String>, Vec<&String>) = words.iter().partition(is_change);
    if changes.is_empty() {
        return Err(CliError::usage("there is nothing to change", FORMS));
    }
    let changes = changes.into_iter().map(|word| change(word)).collect::<Result<_, _>>()?;
    Ok((nodes.into_iter().cloned().collect(), changes))
}

fn change(word: &str) -> Result<Change, CliError> {
    let wrong =
        |part: &str, wanted: &str| CliError::usage(format!("the {part} of the taint {word:?}: {wanted}"), FORMS);
    let (text, is_removal) = word.strip_suffix('-').map_or((word, false), |text| (text, true));
    let (pair, effect) = text.split_once(':').unwrap_or((text, ""));
    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
    names::qualified_name(key).map_err(|wanted| wrong("key", wanted))?;
    names::label_value(value).map_err(|wanted| wrong("value", wanted))?;

    let means_all_effects = is_removal && text == key;
    if !means_all_effects && ![NO_SCHEDULE, PREFER_NO_SCHEDULE, NO_EXECUTE].contains(&effect) {
        return Err(wrong("effect", "want NoSchedule, PreferNoSchedule or NoExecute"));
    }

    let taint = Taint { key: key.to_owned(), value: value.to_owned(), effect: effect.to_owned(), time_added: None };
    Ok(Change { taint, is_removal })
}

/// Whether a change to the taint `named` applies to a node's `own` taint.
fn means(named: &Taint, own: &Taint) -> bool {
    own.key == named.key && (named.effect.is_empty() || own.effect == named.effect)
}

/// Refuses to remove a taint that none of the nodes has, because its key is probably misspelled.
fn check_removals(nodes: &[Node], changes: &[Change]) -> Result<(), CliError> {
    let exists = |named: &Taint| nodes.iter().flat_map(|node| &node.spec().taints).any(|own| means(named, own));
    let missing = changes.iter().find(|change| change.is_removal && !exists(&change.taint));
    let (Some(Change { taint, .. }), Some(first)) = (missing, nodes.first()) else { return Ok(()) };
    let subject = match nodes.len() {
        1 => format!("node {} has", first.name()),
        count => format!("the {count} nodes have"),
    };
    let message = format!("{subject} no such taint {:?}; nothing was changed", taint.key);
    Err(CliError::usage(message, format!("see the taints: minictl describe node {}", first.name())))
}

/// The node's taints after the changes. A taint that stays keeps its `timeAdded`.
fn changed(node: &Node, changes: &[Change], overwrite: bool) -> Result<Vec<Taint>, CliError> {
    let mut taints = node.spec().taints.clone();
    for Change { taint, is_removal } in changes {
        let is_meant = |own: &Taint| means(taint, own);
        match taints.iter().position(is_meant) {
            _ if *is_removal => taints.retain(|own| !is_meant(own)),
            None => taints.push(taint.clone()),
            Some(at) if taints[at].value == taint.value => {}
            Some(at) if overwrite => taints[at] = taint.clone(),
            Some(at) => {
                let message =
                    format!("the taint {:?} of node {} is {:?} already", taint.key, node.name(), taints[at].value);
                return Err(CliError::usage(message, "say --overwrite to change it; nothing was changed"));
            }
        }
    }

    Ok(taints)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_a_taint_preserves_all_its_parts() {
        const PIECES: [&str; 9] = ["a", "x.io/b", "=", ":", "-", ":NoSchedule", ":NoExecute", "=v", "ü"];
        let mut random = fastrand::Rng::with_seed(1);
        let mut accepted = 0;
        for _ in 0..5_000 {
            let word: String = (0..random.usize(..5)).map(|_| PIECES[random.usize(..PIECES.len())]).collect();
            let Ok(Change { taint, is_removal }) = change(&word) else { continue };
            let parts = [taint.key.as_str(), &taint.value, &taint.effect, if is_removal { "-" } else { "" }];
            assert_eq!(parts.concat(), word.replace(['=', ':'], ""), "{word}");
            assert!(is_removal || !taint.effect.is_empty(), "{word}");
            accepted += 1;
        }

        assert!(accepted > 50, "{accepted}");
    }

    #[test]
    fn a_removal_needs_the_taint_on_only_one_of_the_nodes() {
        let mut nodes = [Node::default(), Node::default()];
        nodes[1].spec_mut().taints.push(change("a:NoSchedule").expect("a taint").taint);
        let removal = [change("a-").expect("a removal")];
        assert!(check_removals(&nodes, &removal).is_ok());
        for node in &nodes {
            assert!(changed(node, &removal, false).expect("the taints").is_empty());
        }
        assert!(check_removals(&nodes, &[change("b-").expect("a removal")]).is_err());
    }

    #[test]
    fn taint_argument_cases() {
        let mut node = Node::default();
        node.spec_mut().taints = ["a=1:NoSchedule", "a:NoExecute"].map(|word| change(word).expect(word).taint).into();
        for (words, overwrite, expected) in [
            ("x.io/b:NoSchedule", false, "[a=1:NoSchedule a=:NoExecute x.io/b=:NoSchedule]"),
            ("a=1:NoSchedule", false, "[a=1:NoSchedule a=:NoExecute]"),
            ("a=2:NoSchedule", false, "is \"1\" already"),
            ("a=2:NoSchedule", true, "[a=2:NoSchedule a=:NoExecute]"),
            ("a:NoExecute-", false, "[a=1:NoSchedule]"),
            ("a=1:NoSchedule-", false, "[a=:NoExecute]"),
            ("a-", false, "[]"),
            ("a- a:PreferNoSchedule", false, "[a=:PreferNoSchedule]"),
            ("b-", false, "no such taint"),
            ("a:PreferNoSchedule-", false, "no such taint"),
            ("a=1", false, "the effect of"),
            ("a=1-", false, "the effect of"),
            ("a:noschedule", false, "the effect of"),
            (":NoSchedule", false, "the key of"),
            ("a=b=c:NoSchedule", false, "the value of"),
            ("other", false, "nothing to change"),
        ] {
            let all: Vec<String> = ["node", "n"].into_iter().chain(words.split(' ')).map(str::to_owned).collect();
            let result = split(&all).and_then(|(_, changes)| {
                check_removals(std::slice::from_ref(&node), &changes)?;
                changed(&node, &changes, overwrite)
            });
            let found = match result {
                Ok(taints) => {
                    let show = |taint: &Taint| format!("{}={}:{}", taint.key, taint.value, taint.effect);
                    format!("[{}]", taints.iter().map(show).collect::<Vec<_>>().join(" "))
                }
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected), "{words}: {found}");
        }
    }
}
