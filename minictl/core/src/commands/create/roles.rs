//! Builds the RBAC roles, bindings and ServiceAccounts that `minictl create` generates. The flags match kubectl's.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args, Subcommand};
use minipod_identity::rbac::policy::impersonation::is_constrained_verb;
use minipod_identity::rbac::{
    AggregationRule, ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject,
};
use minipod_proto::Kind;
use minipod_proto::v1::{LabelSelector, Object};
use serde_json::json;

use crate::args::ResourceName;
use crate::console::print_warning;
use crate::error::CliError;
use crate::objects::document;

/// The verbs that the API server checks for resources. Any other verb is probably a typo, and causes a warning.
const VERBS: &str = "get list watch create update patch delete deletecollection bind escalate impersonate fit *";
/// Core API group resources that are valid in a rule although they are not object kinds. They cause no warning.
const WITHOUT_KIND: [&str; 3] = ["users", "groups", "*"];

/// The `create` subcommands for RBAC.
#[derive(Debug, Subcommand)]
#[command(rename_all = "lower")]
pub enum RbacCommand {
    /// Create a Role, which defines permissions in one namespace.
    Role(RoleArgs),
    /// Create a ClusterRole, which defines permissions for any namespace or the whole cluster.
    ClusterRole(ClusterRoleArgs),
    /// Create a RoleBinding, which grants a Role or ClusterRole in one namespace.
    RoleBinding(BindingArgs),
    /// Create a ClusterRoleBinding, which grants a ClusterRole cluster-wide.
    ClusterRoleBinding {
        #[command(flatten)]
        subjects: SubjectArgs,
        /// ClusterRole to grant.
        #[arg(long, value_name = "NAME")]
        clusterrole: String,
    },
    /// Create a ServiceAccount, an identity for pods, tools or people.
    #[command(visible_alias = "sa")]
    ServiceAccount {
        /// Name of the ServiceAccount.
        name: String,
    },
}

#[derive(Debug, Args)]
pub struct RoleArgs {
    /// Name of the role.
    name: String,
    /// Verbs to allow, comma-separated: get, list, watch, create, update, patch, delete, or * for all.
    #[arg(long, value_delimiter = ',')]
    verb: Vec<String>,
    /// Resources that the rule applies to, comma-separated, such as pods,pods/log.
    #[arg(long, value_delimiter = ',', value_name = "RESOURCE[.GROUP][/SUBRESOURCE]")]
    resource: Vec<String>,
    /// Restrict the rule to the object with this name. Can be repeated.
    #[arg(long, value_name = "NAME", requires = "resource")]
    resource_name: Vec<String>,
}

#[derive(Debug, Args)]
pub struct ClusterRoleArgs {
    #[command(flatten)]
    role: RoleArgs,
    /// Non-resource URL paths to allow, comma-separated.
    #[arg(long, value_delimiter = ',', value_name = "PATH")]
    non_resource_url: Vec<String>,
    /// Aggregate the rules of the ClusterRoles with these labels, comma-separated.
    #[arg(long, value_delimiter = ',', value_name = "KEY=VALUE", value_parser = label)]
    #[arg(conflicts_with_all = ["verb", "resource", "non_resource_url"])]
    aggregation_rule: Vec<(String, String)>,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("granted").required(true)))]
pub struct BindingArgs {
    #[command(flatten)]
    subjects: SubjectArgs,
    /// Role in the namespace to grant.
    #[arg(long, value_name = "NAME", group = "granted")]
    role: Option<String>,
    /// ClusterRole to grant, such as view, edit or admin.
    #[arg(long, value_name = "NAME", group = "granted")]
    clusterrole: Option<String>,
}

#[derive(Debug, Args)]
pub struct SubjectArgs {
    /// Name of the binding.
    name: String,
    /// User to bind to the role. Can be repeated.
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
    /// Group to bind to the role. Can be repeated.
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// ServiceAccount to bind to the role. Can be repeated.
    #[arg(long, value_name = "NAMESPACE:NAME", value_parser = account)]
    serviceaccount: Vec<Subject>,
}

/// The object that the command line describes.
pub fn make(wanted: &RbacCommand, namespace: &str) -> Result<Object, CliError> {
    match wanted {
        RbacCommand::Role(role) => document(&Role::new(namespace, &role.name, role.rules(&[])?)),
        RbacCommand::ClusterRole(role) => document(&role.role()?),
        RbacCommand::RoleBinding(BindingArgs { subjects, role, clusterrole }) => {
            let granted = role.as_deref().map(RoleRef::role).or(clusterrole.as_deref().map(RoleRef::cluster_role));
            document(&RoleBinding::new(namespace, &subjects.name, granted.unwrap_or_default(), subjects.all()))
        }
        RbacCommand::ClusterRoleBinding { subjects, clusterrole } => {
            document(&ClusterRoleBinding::new(&subjects.name, clusterrole, subjects.all()))
        }
        RbacCommand::ServiceAccount { name } => {
            document(&json!({"kind": "ServiceAccount", "metadata": {"name": name, "namespace": namespace}}))
        }
    }
}

impl RoleArgs {
    /// One rule for each API group in `--resource`, and one for `paths`, the values of `--non-resource-url`.
    fn rules(&self, paths: &[String]) -> Result<Vec<PolicyRule>, CliError> {
        if self.verb.is_empty() || (self.resource.is_empty() && paths.is_empty()) {
            return Err(CliError::usage(
                "a role needs verbs and resources",
                "add them: --verb=get,list --resource=pods",
            ));
        }

        let is_known = |verb: &str| VERBS.split(' ').any(|known| known == verb) || is_constrained_verb(verb);
        for verb in self.verb.iter().filter(|verb| paths.is_empty() && !is_known(verb)) {
            print_warning!("--verb: no request has the verb {verb:?}; there are: {VERBS}");
        }

        let mut by_group = BTreeMap::<String, Vec<String>>::new();
        for given in &self.resource {
            let (name, part) = given.split_at(given.find('/').unwrap_or(given.len()));
            let ResourceName { plural, group, .. } = ResourceName::parse(name);
            if group.is_empty() && Kind::parse(&plural).is_none() && !WITHOUT_KIND.contains(&plural.as_str()) {
                print_warning!("--resource: minipod has no {name:?}; name others as PLURAL.GROUP");
            }
            by_group.entry(group).or_default().push(plural + part);
        }

        let rule = || PolicyRule { verbs: self.verb.clone(), ..PolicyRule::default() };
        let rules = by_group.into_iter().map(|(group, resources)| PolicyRule {
            api_groups: vec![group],
            resources,
            resource_names: self.resource_name.clone(),
            ..rule()
        });
        Ok(rules
            .chain((!paths.is_empty()).then(|| PolicyRule { non_resource_urls: paths.to_vec(), ..rule() }))
            .collect())
    }
}

impl ClusterRoleArgs {
    fn role(&self) -> Result<ClusterRole, CliError> {
        if self.aggregation_rule.is_empty() {
            return Ok(ClusterRole::new(&self.role.name, self.role.rules(&self.non_resource_url)?));
        }
        let selector =
            LabelSelector { match_labels: self.aggregation_rule.iter().cloned().collect(), ..LabelSelector::default() };
        let aggregation_rule = Some(AggregationRule { cluster_role_selectors: vec![selector] });
        Ok(ClusterRole { aggregation_rule, ..ClusterRole::new(&self.role.name, Vec::new()) })
    }
}

impl SubjectArgs {
    fn all(&self) -> Vec<Subject> {
        let users = self.user.iter().map(|name| Subject::user(name));
        users.chain(self.group.iter().map(|name| Subject::group(name))).chain(self.serviceaccount.clone()).collect()
    }
}

fn account(text: &str) -> Result<Subject, &'static str> {
    let names = text.split_once(':').filter(|(namespace, name)| !namespace.is_empty() && !name.is_empty());
    let (namespace, name) = names.ok_or("want NAMESPACE:NAME, such as default:builder")?;
    Ok(Subject::service_account(namespace, name))
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("want KEY=VALUE")
}
