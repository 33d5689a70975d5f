//! `wait`: waits until objects reach a state.

use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use minipod_columns::jsonpath::{Path, join};
use serde_json::Value;

use crate::args::duration_or_week;
use crate::connection::Connection;
use crate::console::print;
use crate::error::CliError;
use crate::targets::{self, ChosenObject, SelectArgs};
use crate::view::text;
use crate::{objects, waiting};

/// The arguments of `minictl wait`.
#[derive(Debug, Args)]
pub struct WaitArgs {
    /// Resources to wait for: KIND NAME…, KIND/NAME…, or KIND with -l or --all.
    #[arg(required = true, value_name = "KIND [NAME]")]
    pub targets: Vec<String>,
    #[command(flatten)]
    pub(crate) select: SelectArgs,
    /// Select all resources of the given kind in the namespace.
    #[arg(long)]
    pub all: bool,
    /// What to wait for: condition=NAME[=VALUE], delete, create, or jsonpath=PATH[=VALUE], such as
    /// jsonpath={.status.phase}=Running.
    #[arg(long = "for", value_name = "CONDITION")]
    pub goal: Goal,
    /// Maximum total time to wait; 0 checks once, and a negative value waits for a week.
    #[arg(long, value_parser = duration_or_week, value_name = "DURATION", default_value = "30s",
        allow_hyphen_values = true)]
    pub timeout: Duration,
}

/// The state to wait for.
#[derive(Debug, Clone, PartialEq)]
pub enum Goal {
    /// The object is gone.
    Delete,
    /// The object exists.
    Create,
    /// The condition with this name (first field) has this status (second field), such as `Ready` and `True`.
    Condition(String, String),
    /// There is a value at this path. If a string is given, the value must be equal to it.
    Value(Path, Option<String>),
}

impl FromStr for Goal {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=').unwrap_or((text, "")) {
            ("delete", "") => Ok(Goal::Delete),
            ("create", "") => Ok(Goal::Create),
            ("condition", condition) if !condition.is_empty() => {
                let (name, value) = condition.split_once('=').unwrap_or((condition, "True"));
                Ok(Goal::Condition(name.to_owned(), value.to_owned()))
            }
            ("jsonpath", rest) if !rest.is_empty() => {
                // The path itself may have equals signs, in braces or brackets.
                let rest = rest.trim_matches('\'');
                let end = rest.rfind(['}', ']']).map_or(0, |index| index + 1);
                let equals = rest.get(end..).and_then(|after| after.find('=')).map(|index| end + index);
                let (path, value) = match equals.and_then(|index| Some((rest.get(..index)?, rest.get(index + 1..)?))) {
                    Some((path, value)) => (path, Some(value.to_owned())),
                    None => (rest, None),
                };
                Ok(Goal::Value(Path::parse(path.trim_end_matches('\''))?, value))
            }
            _ => Err("want delete, create, condition=NAME[=VALUE] or jsonpath=PATH[=VALUE]".to_owned()),
        }
    }
}

impl Goal {
    /// Checks that the object has reached the goal. `object` is `None` if it does not exist. The error describes the
    /// object's current state.
    fn check(&self, object: Option<&Value>) -> Result<(), String> {
        let Some(object) = object else {
            return if *self == Goal::Delete { Ok(()) } else { Err("does not exist".to_owned()) };
        };
        match self {
            Goal::Delete => Err("still exists".to_owned()),
            Goal::Create => Ok(()),
            Goal::Condition(name, wanted) => {
                let has_name =
                    |one: &&Value| one["type"].as_str().is_some_and(|found| found.eq_ignore_ascii_case(name));
                let conditions = object["status"]["conditions"].as_array();
                let Some(found) = conditions.and_then(|all| all.iter().find(has_name)) else {
                    return Err(format!("has no condition {name}"));
                };

                let status = found["status"].as_str().unwrap_or_default();
                if status.eq_ignore_ascii_case(wanted) {
                    return Ok(());
                }

                let why = [&found["reason"], &found["message"]].map(|part| part.as_str().unwrap_or_default()).join(" ");
                Err(format!("has {name}={status} {}", why.trim()).trim_end().to_owned())
            }
            Goal::Value(path, wanted) => {
                let found = path.of(object);
                let shown = join(&found, " ");
                match wanted {
                    None if !found.is_empty() => Ok(()),
                    Some(wanted) if !found.is_empty() && shown == *wanted => Ok(()),
                    _ if found.is_empty() => Err("has no such value".to_owned()),
                    _ => Err(format!("has {shown}")),
                }
            }
        }
    }
}

/// Why the wait for an object is over.
enum WaitOutcome {
    Reached,
    Deleted,
}

/// Waits for the objects one after the other. The time limit is for all of them together.
pub async fn run(connection: &Connection, options: &WaitArgs) -> Result<(), CliError> {
    let deadline = waiting::deadline(options.timeout);
    let all = targets::choose(connection, &options.targets, &options.select, options.all).await?;

    // With `--for=delete`, the objects may be gone already.
    if all.is_empty() && options.goal != Goal::Delete {
        return Err(CliError::usage("nothing is selected", "see what there is: minictl get KIND"));
    }

    for ChosenObject { kind, namespace, name, object } in all {
        let object_name = format!("{}/{}", kind.name().to_ascii_lowercase(), text::line(&name));
        if options.goal != Goal::Delete && options.goal != Goal::Create {
            // Fails with the usual error if the object does not exist.
            connection.client.get_object(kind, &namespace, &name).await?;
        }

        let mut last = String::new();
        let mut uid = object.map(|object| object.meta().uid.clone());
        let waiting = waiting::within(connection, kind, (&namespace, &name), deadline, |object| {
            // An object with another uid is a new one with the same name. For `--for=delete`, the old one then counts
            // as gone.
            let now = object.map(|object| object.meta().uid.clone());
            let is_other = uid.is_some() && now.is_some() && uid != now;
            uid = uid.take().or(now);

            let json = object.filter(|_| !(is_other && options.goal == Goal::Delete)).map(objects::json);
            match options.goal.check(json.as_ref()) {
                Ok(()) => Some(WaitOutcome::Reached),
                Err(_) if json.is_none() && uid.is_some() => Some(WaitOutcome::Deleted),
                Err(why) => {
                    last = why;
                    None
                }
            }
        });

        match waiting.await? {
            Some(WaitOutcome::Reached) => print(&format!("{object_name} condition met\n"))?,
            Some(WaitOutcome::Deleted) => {
                return Err(CliError::Lost { what: object_name, why: "it was deleted".into() });
            }
            None => {
                let message = format!("timed out after {} s: {object_name} {last}", options.timeout.as_secs());
                return Err(CliError::FailedWithoutHint(message));
            }
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn goals_are_parsed_and_evaluated() {
        let pod = json!({"status": {"phase": "Running", "conditions": [
            {"type": "Ready", "status": "False", "reason": "ContainersNotReady", "message": "app"},
            {"type": "PodScheduled", "status": "True"}]}});
        for (goal, of_pod, of_none) in [
            ("delete", "still exists", "reached"),
            ("create", "reached", "does not exist"),
            ("condition=Ready", "has Ready=False ContainersNotReady app", "does not exist"),
            ("condition=ready=false", "reached", "does not exist"),
            ("condition=PodScheduled", "reached", "does not exist"),
            ("condition=Other", "has no condition Other", "does not exist"),
            ("jsonpath={.status.phase}=Running", "reached", "does not exist"),
            ("jsonpath='{.status.phase}'=Failed", "has Running", "does not exist"),
            ("jsonpath=.status.phase=Running", "reached", "does not exist"),
            ("jsonpath={.status.podIP}", "has no such value", "does not exist"),
            ("jsonpath={.status.conditions[?(@.type==\"Ready\")].status}=False", "reached", "does not exist"),
            ("jsonpath={.status.conditions[?(@.type==\"Ready\")]}", "reached", "does not exist"),
        ] {
            let parsed: Goal = goal.parse().unwrap_or_else(|error| panic!("{goal}: {error}"));
            let judged = |object| parsed.check(object).err().unwrap_or_else(|| "reached".to_owned());
            assert_eq!((judged(Some(&pod)).as_str(), judged(None).as_str()), (of_pod, of_none), "{goal}");
        }

        for wrong in ["", "ready", "condition", "condition=", "jsonpath=", "jsonpath={.a", "delete=x"] {
            assert!(wrong.parse::<Goal>().is_err(), "{wrong}");
        }
    }
}
