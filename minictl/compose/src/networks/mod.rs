//! Finds the owners of a project's external networks, and records the project as a member in their namespaces.
//!
//! Such a record, a *grant*, is a NetworkPolicy that belongs to no project. It outlasts the owner's `down`, and is
//! deleted when the member leaves the network or its namespace is deleted.

mod new_addresses;
mod owners;

use minictl_core::console::{print_progress, print_warning};
use minictl_core::error::{CliError, if_found};
use minipod_client::{ClientError, DeleteOptions, Query};
use minipod_compose::network_facts::{self, ExternalNetwork, NetworkFacts};
use minipod_proto::v1::{Object, OwnerReference};
use minipod_proto::{Kind, manifest};

pub use self::new_addresses::address_warnings;
use self::owners::{NetworkRecord, Ownership, Statement};
use super::context::UpContext;

/// The label of a grant. Its value is the member's namespace.
const MEMBER_LABEL: &str = "compose.minipod.dev/member";

/// What `up` has found out about the project's networks.
#[derive(Default)]
pub struct NetworkFindings {
    facts: NetworkFacts,
    /// The grants to write, each with the key of the label of the owner's pods.
    missing: Vec<(Membership, String)>,
    /// The networks that the project leaves.
    left: Vec<Membership>,
}

#[derive(Clone, PartialEq, Eq)]
struct Membership {
    owner: String,
    network: String,
}

/// Reads who owns each external network. Writes nothing.
pub async fn gather(context: &UpContext<'_>) -> Result<NetworkFindings, CliError> {
    let mut findings = NetworkFindings::default();

    let own = read_records(context, context.namespace).await?.unwrap_or_default();
    let grants = own.iter().filter(|record| matches!(record.statement, Statement::Admits(_)));
    findings.facts.joined_by_others = grants.map(|record| record.network.clone()).collect();

    let mut wanted = Vec::new();
    for network in network_facts::external_networks(context.project) {
        let Some(owner) = find_owner(context, &network, &own).await? else { continue };
        findings.facts.owners.insert(network.key, owner.clone());
        if owner != context.namespace {
            let membership = Membership { owner, network: network.name };
            let pod_label = label_for_missing_grant(context, &membership).await?;
            findings.missing.extend(pod_label.map(|label| (membership.clone(), label)));
            wanted.push(membership);
        }
    }

    // The services that this command does not see may still be on a network.
    if context.project.inactive_services.is_empty() && context.scope.orphan_warning().is_none() {
        for record in own {
            let Statement::Joins(owner) = record.statement else { continue };
            findings.left.push(Membership { owner, network: record.network });
        }
        findings.left.retain(|membership| !wanted.contains(membership));
    }
    Ok(findings)
}

/// The records of a namespace, or of all if it is empty. `None` if the user may not read them.
async fn read_records(context: &UpContext<'_>, namespace: &str) -> Result<Option<Vec<NetworkRecord>>, CliError> {
    match context.connection.client.list_objects(Kind::NetworkPolicy, &Query::namespace(namespace)).await {
        Err(ClientError::Denied { .. }) => Ok(None),
        listed => Ok(Some(listed?.items.iter().filter_map(NetworkRecord::read).collect())),
    }
}

async fn find_owner(
    context: &UpContext<'_>,
    network: &ExternalNetwork,
    own: &[NetworkRecord],
) -> Result<Option<String>, CliError> {
    if network.owner.is_some() {
        return Ok(network.owner.clone());
    }

    let ownership = match owners::kept(&network.name, own) {
        Some(ownership) => ownership,
        None => owners::discover(&network.name, &read_records(context, "").await?.unwrap_or_default()),
    };
    match ownership {
        Ownership::Of(owner) => Ok(Some(owner)),
        Ownership::Nobody => Ok(None),
        Ownership::Unclear(projects) => Err(CliError::failed(
            format!(
                "networks.{}: several projects have a network named {}: {}",
                network.key,
                network.name,
                Vec::from_iter(projects).join(", ")
            ),
            "choose one: add `x-minipod: {owner: PROJECT}` to the network",
        )),
    }
}

/// The key of the label of the owner's pods, if the project needs a grant and can know what it must say.
async fn label_for_missing_grant(context: &UpContext<'_>, wanted: &Membership) -> Result<Option<String>, CliError> {
    let Membership { owner, network } = wanted;
    let Some(mut records) = read_records(context, owner).await? else {
        print_warning!(
            "you may not read the project {owner}, so `up` cannot tell whether it admits this one. {}",
            how_to_admit(context, wanted)
        );
        return Ok(None);
    };

    records.retain(|record| record.network == *network && record.is_of_owner());
    records.sort_by_key(|record| record.statement != Statement::Owns);
    let Some(first) = records.first() else {
        print_warning!("the project {owner} has no network {network}: run `up` there, and then here again");
        return Ok(None);
    };

    let is_admitted =
        records.iter().any(|record| record.admits(context.namespace) && record.pod_label == first.pod_label);
    Ok((!is_admitted).then(|| first.pod_label.clone()))
}

fn how_to_admit(context: &UpContext<'_>, membership: &Membership) -> String {
    let Membership { owner, network } = membership;
    format!("The network {network} works once {owner} gives it `x-minipod: {{members: [{}]}}`", context.namespace)
}

impl NetworkFindings {
    pub fn facts(&self) -> NetworkFacts {
        self.facts.clone()
    }

    /// One line for each write of [`NetworkFindings::join`].
    pub fn describe(&self) -> Vec<String> {
        let joined = self.missing.iter().map(|(membership, _)| ("join", membership));
        let all = joined.chain(self.left.iter().map(|membership| ("leave", membership)));
        all.map(|(verb, Membership { owner, network })| format!("{verb} the network {network} of the project {owner}"))
            .collect()
    }

    /// Writes and deletes grants where the user may. The project's namespace must exist.
    pub async fn join(&self, context: &UpContext<'_>) -> Result<(), CliError> {
        for (membership, pod_label) in &self.missing {
            let Membership { owner, network } = membership;
            match write_grant(context, membership, pod_label).await {
                Ok(()) => print_progress!("joined the network {network} of the project {owner}"),
                Err(CliError::Client(ClientError::Denied { .. })) => {
                    print_warning!(
                        "the project {owner} has not admitted this one. {}",
                        how_to_admit(context, membership)
                    );
                }
                Err(error) => return Err(error),
            }
        }

        for membership in &self.left {
            match delete_grant(context, membership).await {
                // The owner has listed this project, and only the owner can change that.
                Ok(()) | Err(CliError::Client(ClientError::Denied { .. })) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

async fn write_grant(context: &UpContext<'_>, membership: &Membership, pod_label: &str) -> Result<(), CliError> {
    let client = &context.connection.client;
    let member = context.namespace;
    let mut json = network_facts::grant_fields(&membership.network, pod_label, &[member.to_owned()]);
    json["apiVersion"] = Kind::NetworkPolicy.api_version().into();
    json["kind"] = Kind::NetworkPolicy.name().into();
    json["metadata"]["name"] = network_facts::grant_name(&membership.network, member).into();
    json["metadata"]["namespace"] = membership.owner.as_str().into();
    json["metadata"]["labels"][MEMBER_LABEL] = member.into();

    // A later namespace of the same name may belong to somebody else.
    if let Ok(namespace) = client.get_object(Kind::Namespace, "", member).await {
        json["metadata"]["ownerReferences"] = serde_json::json!([reference_to(&namespace)]);
    }

    let grant = manifest::from_value(Kind::NetworkPolicy, json).map_err(|problems| {
        CliError::FailedWithoutHint(format!("join the network {}: {problems}", membership.network))
    })?;
    delete_grant(context, membership).await?;
    client.create_object(grant, false).await?;
    Ok(())
}

fn reference_to(namespace: &Object) -> OwnerReference {
    OwnerReference {
        api_version: Kind::Namespace.api_version().to_owned(),
        kind: Kind::Namespace.name().to_owned(),
        name: namespace.meta().name.clone(),
        uid: namespace.meta().uid.clone(),
        ..OwnerReference::default()
    }
}

/// Leaves a policy alone that only has the name of a grant.
async fn delete_grant(context: &UpContext<'_>, membership: &Membership) -> Result<(), CliError> {
    let client = &context.connection.client;
    let name = network_facts::grant_name(&membership.network, context.namespace);
    let stored = if_found(client.get_object(Kind::NetworkPolicy, &membership.owner, &name).await)?;

    let is_own =
        |grant: &Object| grant.meta().labels.get(MEMBER_LABEL).is_some_and(|member| member == context.namespace);
    if let Some(grant) = stored.filter(is_own) {
        let options = DeleteOptions { uid: grant.meta().uid.clone(), ..DeleteOptions::default() };
        if_found(client.delete_object(Kind::NetworkPolicy, &membership.owner, &name, &options).await)?;
    }
    Ok(())
}
