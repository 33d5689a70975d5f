//! Resolves command-line arguments to objects: `pods`, `pod a b`, `pod/a node/b` or `pods,nodes`.

use clap::Args;
use minipod_client::{ClientError, Query};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, Resource};

use crate::connection::Connection;
use crate::console::print_warning;
use crate::error::CliError;

/// Selects objects of a kind.
#[derive(Debug, Clone, Default, Args)]
pub struct SelectArgs {
    /// In all namespaces.
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Label selector, such as app=web,tier!=db or 'env in (a,b)'.
    #[arg(short = 'l', long, value_name = "SELECTOR", default_value = "", hide_default_value = true)]
    pub selector: String,
    /// Field selector, such as spec.nodeName=node-a or status.phase=Pending.
    #[arg(long, value_name = "SELECTOR", default_value = "", hide_default_value = true)]
    pub(crate) field_selector: String,
}

impl SelectArgs {
    /// The query for the selected objects of a kind.
    pub fn query(&self, connection: &Connection, kind: Kind) -> Query {
        let namespace = connection.scope(self.all_namespaces || !kind.namespaced());
        Query::namespace(namespace).with_labels(&self.selector).with_fields(&self.field_selector)
    }
}

/// The arguments that name or select objects.
#[derive(Debug, Default, Args)]
pub(crate) struct TargetArgs {
    /// KIND, KIND NAME…, KIND/NAME…, or KIND,KIND.
    #[arg(required = true, value_name = "KIND [NAME]")]
    pub targets: Vec<String>,
    /// The flags that select objects.
    #[command(flatten)]
    pub select: SelectArgs,
}

/// A kind, and the names of objects of this kind. Without names, the command lists or selects the objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The kind of all these objects.
    pub kind: Kind,
    /// The names of the objects, or empty.
    pub names: Vec<String>,
}

impl Target {
    /// Warns if minipod does not act on objects of this kind.
    pub(crate) fn warn_if_idle(&self) {
        if let Some(warning) = self.kind.idle_warning() {
            print_warning!("{warning}");
        }
    }
}

/// Parses a command's positional arguments.
pub fn parse(words: &[String]) -> Result<Vec<Target>, CliError> {
    let hint = "such as: get pods; get pod NAME; get pod/NAME node/NAME";
    let Some(first) = words.first() else { return Err(CliError::usage("a kind is missing", hint)) };
    if words.iter().any(|word| word.contains('/')) {
        let mut targets: Vec<Target> = Vec::new();
        for word in words {
            let Some((kind, name)) = word.split_once('/').filter(|(_, name)| !name.is_empty()) else {
                return Err(CliError::usage(format!("{word:?} has no KIND/NAME beside others that have"), hint));
            };
            let kind = kind_of(kind)?;
            let name = name.to_owned();
            match targets.last_mut() {
                Some(last) if last.kind == kind => last.names.push(name),
                _ => targets.push(Target { kind, names: vec![name] }),
            }
        }
        return Ok(targets);
    }

    let kinds = first.split(',').map(kind_of).collect::<Result<Vec<Kind>, CliError>>()?;
    let names: Vec<String> = words.iter().skip(1).cloned().collect();
    if kinds.len() > 1 && !names.is_empty() {
        return Err(CliError::usage("several kinds and names do not go together", hint));
    }
    Ok(kinds.into_iter().map(|kind| Target { kind, names: names.clone() }).collect())
}

fn kind_of(word: &str) -> Result<Kind, CliError> {
    // kubectl's "all" also means the objects that manage pods. In minictl it means only pods, for backward
    // compatibility, except in the tables of `get`.
    let all = word.eq_ignore_ascii_case("all").then_some(Kind::Pod);
    let with_group =
        word.split_once('.').and_then(|(name, group)| Kind::parse(name).filter(|kind| kind.group() == group));
    Kind::parse(word).or(with_group).or(all).ok_or_else(|| {
        let hint = "see all kinds: minictl api-resources. For a custom resource, minictl has only apply, create, get, \
                    describe, explain and delete, with one kind at a time; kubectl has the rest. \
                    For a pod, write pod/NAME";
        CliError::usage(format!("there is no kind {word:?} for this command"), hint)
    })
}

/// An object that a command uses.
#[derive(Debug, Clone)]
pub(crate) struct ChosenObject {
    /// The kind of the object.
    pub kind: Kind,
    /// The namespace of the object. Empty for cluster-scoped kinds.
    pub namespace: String,
    /// The name of the object.
    pub name: String,
    /// The object, if it came from a list or a manifest. `None` if the user gave only its name, so the object may not
    /// exist.
    pub object: Option<Object>,
}

impl ChosenObject {
    /// Wraps an object that came from a list or a manifest. `None` if its kind is unknown.
    pub fn of(object: Object) -> Option<Self> {
        let kind = object.kind_of()?;
        let meta = object.meta();
        let namespace = meta.namespace.clone();
        let name = meta.name.clone();
        Some(Self { kind, namespace, name, object: Some(object) })
    }

    /// The object. Fetches it from the API server if the user gave only its name.
    pub async fn read(self, connection: &Connection) -> Result<Object, CliError> {
        match self.object {
            Some(object) => Ok(object),
            None => Ok(connection.get(self.kind, &self.name).await?),
        }
    }
}

/// Checks that the user has either named objects or selected them (with a selector or `--all`), but not both.
pub(crate) fn check_choice(plural: &str, names: &[String], select: &SelectArgs, all: bool) -> Result<(), CliError> {
    // A blank selector, as from unset shell variables, would match every object.
    let has_selector = [&select.selector, &select.field_selector]
        .into_iter()
        .flat_map(|selector| selector.split(','))
        .any(|term| !term.trim().is_empty());

    match (names.is_empty(), all || has_selector) {
        (true, false) => Err(CliError::usage(
            format!("which {plural}? a name is missing"),
            "name them, or select with -l SELECTOR, or say --all",
        )),
        (false, true) => Err(CliError::usage("names and a selection do not go together", "leave out one of them")),
        _ => Ok(()),
    }
}

/// The objects given by name or by selector. All objects of a kind are chosen only with `all`.
pub(crate) async fn choose(
    connection: &Connection,
    words: &[String],
    select: &SelectArgs,
    all: bool,
) -> Result<Vec<ChosenObject>, CliError> {
    let mut chosen = Vec::new();
    for Target { kind, names } in parse(words)? {
        check_choice(kind.plural(), &names, select, all)?;
        if names.is_empty() {
            let list = connection.client.list_objects(kind, &select.query(connection, kind)).await?;
            chosen.extend(list.items.into_iter().filter_map(ChosenObject::of));
        }
        let namespace = connection.scope(!kind.namespaced()).to_owned();
        let named = |name| ChosenObject { kind, namespace: namespace.clone(), name, object: None };
        chosen.extend(names.into_iter().map(named));
    }

    Ok(chosen)
}

/// The arguments that name one object.
#[derive(Debug, Args)]
pub struct OneObjectArgs {
    /// The object, such as deployment/web or deployment web.
    #[arg(required = true, num_args = 1..=2, value_name = "KIND/NAME")]
    pub object: Vec<String>,
}

impl OneObjectArgs {
    /// Reads the object, which must be of one of these kinds.
    pub async fn get(&self, connection: &Connection, kinds: &[Kind]) -> Result<(Kind, Object), CliError> {
        match parse(&self.object)?.as_slice() {
            [Target { kind, names }] if names.len() == 1 && kinds.contains(kind) => {
                Ok((*kind, connection.get(*kind, &names[0]).await?))
            }
            _ => {
                let kinds: Vec<String> = kinds.iter().map(|kind| kind.name().to_ascii_lowercase()).collect();
                let hint = format!("want KIND/NAME, with one of these kinds: {}", kinds.join(", "));
                Err(CliError::usage(format!("this command does not work with {:?}", self.object.join(" ")), hint))
            }
        }
    }
}

/// The objects of a kind that have `owner` among their owner references.
pub(crate) async fn owned(connection: &Connection, owner: &Object, kind: Kind) -> Result<Vec<Object>, CliError> {
    let mut all = connection.client.list_objects(kind, &Query::namespace(&owner.meta().namespace)).await?.items;
    all.retain(|object| object.meta().owner_references.iter().any(|its| its.uid == owner.meta().uid));
    Ok(all)
}

/// Lists objects that are optional for the output. A user who may not list them gets none, and a warning that refers to
/// them as `what`.
pub(crate) async fn list_if_allowed<K: Resource>(
    connection: &Connection,
    query: &Query,
    what: &str,
) -> Result<Vec<K>, CliError> {
    match connection.client.list(query).await {
        Err(denied @ ClientError::Denied { .. }) => {
            print_warning!("{what} are left out: {denied}");
            Ok(Vec::new())
        }
        listed => Ok(listed?.items),
    }
}

/// The name of a pod from `NAME` or `pod/NAME`.
pub(crate) fn pod_name(word: &str) -> Result<&str, CliError> {
    name_of(Kind::Pod, word)
}

/// The name of an object from `NAME` or `KIND/NAME`.
pub fn name_of(kind: Kind, word: &str) -> Result<&str, CliError> {
    match word.split_once('/') {
        None => Ok(word),
        Some((found, name)) if Kind::parse(found) == Some(kind) => Ok(name),
        Some(_) => {
            let kind = kind.name().to_ascii_lowercase();
            Err(CliError::usage(format!("{word:?} is not a {kind}"), format!("want NAME or {kind}/NAME")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Docker users type `minictl rm web`.
    #[test]
    fn a_name_without_a_kind_gets_a_hint_about_pods() {
        let error = kind_of("web").expect_err("not a kind");
        assert!(error.hint().is_some_and(|hint| hint.contains("write pod/NAME")), "{error:?}");
    }

    #[test]
    fn target_argument_cases() {
        for (words, expected) in [
            ("pods", "Pod[]"),
            ("all", "Pod[]"),
            ("po a b", "Pod[a b]"),
            ("pod/a pod/b no/n", "Pod[a b] Node[n]"),
            ("pods,nodes", "Pod[] Node[]"),
            ("ConfigMap x", "ConfigMap[x]"),
            ("", "error"),
            ("potatoes", "error"),
            ("pod/", "error"),
            ("pod/a b", "error"),
            ("pods,nodes a", "error"),
        ] {
            let split: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
            let found = match parse(&split) {
                Ok(targets) => {
                    let shown: Vec<String> =
                        targets.iter().map(|target| format!("{}[{}]", target.kind, target.names.join(" "))).collect();
                    shown.join(" ")
                }
                Err(_) => "error".to_owned(),
            };
            assert_eq!(found, expected, "{words}");
        }

        assert_eq!(parse(&["svc".to_owned()]).unwrap()[0].kind, Kind::Service);
        assert_eq!(pod_name("pod/a").unwrap(), "a");
        assert!(pod_name("node/a").is_err());
    }
}
