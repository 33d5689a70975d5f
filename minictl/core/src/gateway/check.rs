//! `minictl gateway check`: a migration check. Reports for each Ingress whether minipod's built-in ingress proxy (the
//! gateway) serves it as the previous ingress controller did.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use minipod_api_types::SharedObject;
use minipod_apiserver_gateway_rules::ingress::{self, Ingress};
use minipod_apiserver_gateway_rules::note::{NEEDLESS, Note};
use minipod_apiserver_gateway_rules::preview;
use minipod_client::{Client, ClientError, Query};
use minipod_clock::Timers;
use minipod_proto::Kind;
use minipod_proto::v1::Object;
use minipod_routing::class::ADDRESSES;
use minipod_routing::{CLASS, CONTROLLER};
use serde::Serialize;

use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{print_escaped, print_json_items, print_note, print_stderr};
use crate::error::CliError;
use crate::manifests;

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// File or directory with Ingresses, or - for stdin [default: the Ingresses in the cluster].
    #[arg(short, long = "filename", value_name = "FILE")]
    files: Vec<String>,
    /// Process the directories given with -f recursively.
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Don't query the cluster for hostnames, settings, Services and Secrets.
    #[arg(long, requires = "files")]
    offline: bool,
    #[command(flatten)]
    output: JsonArgs,
}

/// The result for an Ingress or another controller's route.
#[derive(Serialize)]
struct RouteReport {
    kind: String,
    /// `NAMESPACE/NAME`.
    key: String,
    /// Whether the gateway is known to serve all of it.
    served: bool,
    findings: BTreeSet<Finding>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Finding {
    level: Level,
    message: String,
}

/// The worst comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
enum Level {
    Error,
    PossibleError,
    Warning,
    MissingObject,
    Note,
}

impl RouteReport {
    fn text(&self) -> String {
        let verdict = match self.findings.first().map(|worst| worst.level) {
            Some(Level::Error) => "NOT served as before",
            Some(Level::PossibleError) => {
                "not known with your permissions. Ask the cluster: minictl apply --dry-run=server, or minictl why"
            }
            Some(Level::Warning) => "served, with differences",
            Some(Level::MissingObject) => "served as before, once its objects exist",
            Some(Level::Note) | None => "served as before",
        };

        let mut text = format!("{} {}: {verdict}\n", self.kind, self.key);
        for Finding { level, message } in &self.findings {
            let label = match level {
                Level::Error => "error",
                Level::PossibleError => "perhaps",
                Level::Warning => "warning",
                Level::MissingObject => "needs",
                Level::Note => "note",
            };
            text += &format!("  {label}: {message}\n");
        }
        text
    }
}

/// The objects by their kind and key; `None` for one that the cluster lacks.
type ObjectCache = BTreeMap<(Kind, String), Option<Object>>;

pub async fn run(connection: &Connection, args: &CheckArgs) -> Result<(), CliError> {
    let mut given = Vec::new();
    if !args.files.is_empty() {
        given = manifests::read_with_custom(connection, &args.files, args.recursive)?;
    }

    let mut client = (!args.offline).then_some(&connection.client);
    let mut known = ObjectCache::new();
    if client.is_some() {
        match stored(connection).await {
            Ok(all) => known.extend(all.into_iter().filter_map(|it| Some(((it.kind_of()?, it.key()), Some(it))))),
            Err(error) if given.is_empty() => return Err(error.into()),
            Err(error) => {
                print_stderr!("note: this check sees only the files: {error}");
                client = None;
            }
        }
    }

    let mut checked: BTreeSet<String> = BTreeSet::new();
    if given.is_empty() {
        let is_meant = |it: &&Object| !connection.has_namespace_flag || it.meta().namespace == connection.namespace;
        checked.extend(of_kind(&known, Kind::Ingress).filter(is_meant).map(Object::key));
    }

    let foreign: Vec<RouteReport> = given.iter().filter_map(third_party_route).collect();
    for mut object in given {
        let Some(kind) = object.kind_of() else { continue };
        let slot = known.entry((kind, object.key())).or_default();
        if kind == Kind::Ingress {
            let name = &object.meta().name;
            if minipod_proto::names::dns_subdomain(name).is_err() {
                let message = format!("an Ingress has {name:?} in metadata.name");
                return Err(CliError::usage(message, "want a name in lower case, such as shop"));
            }

            checked.insert(object.key());
            if let Some((meta, old)) = object.meta_mut().zip(slot.as_ref()) {
                meta.creation_timestamp = old.meta().creation_timestamp;
            }
        }
        *slot = Some(object);
    }

    if checked.is_empty() && foreign.is_empty() {
        return Err(CliError::failed("found no Ingress", "export them: kubectl get ingress -A -o yaml"));
    }

    let ingresses = served_after_move(&known, &checked);
    let (notes, sees_all) = notes(client, &ingresses, known).await?;
    let meant = ingresses.iter().filter(|it| checked.contains(&it.key));
    let of_ingresses = meant.filter_map(|ingress| Some(report(ingress, notes.get(&ingress.key)?, sees_all)));
    let reports: Vec<RouteReport> = of_ingresses.chain(foreign).collect();
    if args.output.is_json() {
        print_json_items(&reports)?;
    } else {
        print_escaped(&reports.iter().map(RouteReport::text).collect::<String>())?;
    }

    match reports.iter().filter(|report| !report.served).count() {
        0 => Ok(()),
        failed => Err(CliError::PartlyFailed { failed, all: reports.len() }),
    }
}

fn of_kind(known: &ObjectCache, kind: Kind) -> impl Iterator<Item = &Object> {
    known.values().flatten().filter(move |object| object.kind_of() == Some(kind))
}

/// The Ingresses and IngressClasses that the user may read.
async fn stored(connection: &Connection) -> Result<Vec<Object>, ClientError> {
    let client = &connection.client;
    let mut ingresses = client.list_objects(Kind::Ingress, &Query::all()).await;
    if matches!(ingresses, Err(ClientError::Denied { .. })) {
        ingresses = client.list_objects(Kind::Ingress, &Query::namespace(&connection.namespace)).await;
    }

    let mut all = ingresses?.items;
    match client.list_objects(Kind::IngressClass, &Query::all()).await {
        Err(ClientError::Denied { .. }) => {}
        classes => all.extend(classes?.items),
    }
    Ok(all)
}

/// The Ingresses of the gateway's classes, and of the classes that migrate to it. Prints the latter.
fn served_after_move(known: &ObjectCache, checked: &BTreeSet<String>) -> Vec<Ingress> {
    let classes = ingress::classes(of_kind(known, Kind::IngressClass));
    let all = || of_kind(known, Kind::Ingress);
    let moving: BTreeSet<Option<String>> = all().filter(|it| checked.contains(&it.key())).map(ingress::class).collect();
    for class in moving.iter().flatten().filter(|class| *class != CLASS && !classes.serves(Some(class))) {
        print_note!(
            "the class {class:?} needs an IngressClass with the controller {CONTROLLER}. If its sites are \
             internal, add the annotation {ADDRESSES}"
        );
    }

    let is_served = |class: Option<String>| moving.contains(&class) || classes.serves(class.as_deref());
    all().filter(|it| is_served(ingress::class(it))).map(|it| Ingress::of(it, &classes)).collect()
}

/// Evaluates the Ingresses, fetching referenced objects and repeating until none is missing. Also returns whether the
/// user may read them all.
async fn notes(
    client: Option<&Client>,
    ingresses: &[Ingress],
    mut known: ObjectCache,
) -> Result<(BTreeMap<String, Vec<Note>>, bool), CliError> {
    let mut sees_all = true;
    loop {
        let mut wanted = BTreeSet::new();
        let mut find = |kind: Kind, key: &str| {
            let found = known.get(&(kind, key.to_owned())).cloned();
            wanted.extend(found.is_none().then(|| (kind, key.to_owned())));
            found.flatten().map(SharedObject::from)
        };
        let notes = preview::notes(ingresses, &mut find, Timers::now());
        let Some(client) = client.filter(|_| !wanted.is_empty()) else { return Ok((notes, sees_all)) };

        for (kind, key) in wanted {
            let (namespace, name) = key.split_once('/').unwrap_or_default();
            let found = match client.get_object(kind, namespace, name).await {
                Err(error) if error.is_not_found() => None,
                Err(ClientError::Denied { .. }) => {
                    print_note!("you may not read the {kind} {key}, so it counts as missing");
                    sees_all = false;
                    None
                }
                found => Some(found?),
            };
            known.insert((kind, key), found);
        }
    }
}

fn report(ingress: &Ingress, notes: &[Note], sees_all: bool) -> RouteReport {
    let mut findings = BTreeSet::new();
    for note in notes {
        let level = match note {
            _ if preview::is_about_missing_object(note) => Level::MissingObject,
            // A grant, such as permission for an access rule (a "guard") to use another namespace's auth server, may
            // be in an object that the user cannot see.
            Note { is_fatal: true, .. } if !sees_all && !ingress.notes.contains(note) => Level::PossibleError,
            Note { is_fatal: true, .. } => Level::Error,
            Note { reason: NEEDLESS, .. } => Level::Note,
            _ => Level::Warning,
        };
        findings.insert(Finding { level, message: note.message.clone() });
    }

    let served = findings.first().is_none_or(|worst| worst.level > Level::PossibleError);
    RouteReport { kind: Kind::Ingress.name().to_owned(), key: ingress.key.clone(), served, findings }
}

/// The report for a route defined in another controller's custom resource.
fn third_party_route(object: &Object) -> Option<RouteReport> {
    let kind = &object.as_document()?.kind;
    let is_route = kind.starts_with("IngressRoute") || ["HTTPProxy", "VirtualServer"].contains(&kind.as_str());
    let advice = "write an Ingress or a route of the Gateway API, and for other ports a LoadBalancer";
    let findings = BTreeSet::from([Finding { level: Level::Error, message: advice.to_owned() }]);
    is_route.then(|| RouteReport { kind: kind.clone(), key: object.key(), served: false, findings })
}

#[cfg(test)]
mod tests {
    use minipod_apiserver_gateway_rules::note::Stage;

    use super::*;

    #[test]
    fn a_user_who_may_not_read_the_grants_gets_only_certain_errors() {
        let ingress = Ingress::read(
            &crate::volumes::operations::named("a", "shop"),
            &minipod_api_types::ParsedContent::of_json(serde_json::json!({"spec": {"rules": [{"host": "no host"}]}})),
        );

        let of_grant = vec![Note::fatal(Stage::Guard, "InvalidGuard", "no grant".to_owned())];
        for (notes, sees_all, want) in
            [(&of_grant, true, "NOT served"), (&of_grant, false, "not known"), (&ingress.notes, false, "NOT served")]
        {
            let report = report(&ingress, notes, sees_all);
            let text = report.text();
            assert!(text.contains(want) && !report.served, "{text}");
        }
    }
}
