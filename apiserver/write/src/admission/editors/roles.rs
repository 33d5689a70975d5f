//! Finds the editors of a namespace in the roles and bindings. No I/O.
//!
//! A person is an editor with any role that lets them run code in the namespace's pods. Charts give such roles to the
//! ServiceAccounts of operators, often beside privileged pods. So a ServiceAccount counts as a person only with
//! [a label](is_user_account). Without it, only a RoleBinding to `edit` or `admin` makes the account an editor.
//!
//! Whoever may label all namespaces can lift the restriction, and is an administrator instead.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use minipod_api_types::ClusterView;
use minipod_apiserver_auth::tokens::is_user_account;
use minipod_apiserver_kinds::ObjectDraft;
use minipod_identity::{
    rbac::{ClusterRole, PolicyRule, RoleBinding, RoleRef, Subject, aggregate, types::ALL},
    user::{ANONYMOUS, AUTHENTICATED, SERVICE_ACCOUNT, SERVICE_ACCOUNTS, UNAUTHENTICATED},
};
use minipod_proto::{Kind, templates, v1::Object};
use serde::de::DeserializeOwned;

const EDITOR_ROLES: [&str; 2] = ["edit", "admin"];
/// The verbs that change an existing object.
pub(super) const CHANGE_VERBS: [&str; 2] = ["update", "patch"];

/// The subject of a binding. A ServiceAccount is the user with its full name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holder {
    User(String),
    Group(String),
}

impl Holder {
    fn from_subject(subject: &Subject, binding_namespace: &str) -> Holder {
        match subject.kind.as_str() {
            "Group" => Holder::Group(subject.name.clone()),
            "ServiceAccount" => {
                let home = if subject.namespace.is_empty() { binding_namespace } else { &subject.namespace };
                Holder::User(format!("{SERVICE_ACCOUNT}{home}:{}", subject.name))
            }
            _ => Holder::User(subject.name.clone()),
        }
    }

    pub fn name(&self) -> &str {
        let (Holder::User(name) | Holder::Group(name)) = self;
        name
    }

    /// The namespace of a ServiceAccount, or of the group of one namespace's accounts.
    pub fn home(&self) -> Option<&str> {
        match self {
            Holder::User(name) => Some(name.strip_prefix(SERVICE_ACCOUNT)?.split_once(':')?.0),
            Holder::Group(name) => name.strip_prefix(SERVICE_ACCOUNTS)?.strip_prefix(':'),
        }
    }
}

/// The permissions of an editor, which an administrator may have too.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Grant {
    /// Empty for all namespaces.
    pub namespace: String,
    pub holder: Holder,
}

/// The roles, bindings and ServiceAccounts of a cluster.
pub(super) struct Roles<'a> {
    view: &'a dyn ClusterView,
    /// Takes the place of the stored object with its name.
    written: Option<&'a ObjectDraft>,
    /// The stored rules of an aggregated role follow a change of its sources only later.
    aggregated: OnceCell<BTreeMap<String, Vec<PolicyRule>>>,
    administrators: OnceCell<BTreeSet<Holder>>,
}

impl<'a> Roles<'a> {
    pub fn stored(view: &'a dyn ClusterView) -> Self {
        Roles { view, written: None, aggregated: OnceCell::new(), administrators: OnceCell::new() }
    }

    pub fn after_write(view: &'a dyn ClusterView, written: &'a ObjectDraft) -> Self {
        Roles { written: Some(written), ..Roles::stored(view) }
    }

    /// Whether a namespace has editors, of its own or of all namespaces.
    pub fn has_editors(&self, namespace: &str) -> bool {
        self.grants(namespace).iter().any(|grant| !self.is_administrator(&grant.holder))
    }

    /// The namespaces of all editors. The empty name stands for all.
    pub fn namespaces_with_editors(&self) -> BTreeSet<String> {
        let of_editors = self.grants("").into_iter().filter(|grant| !self.is_administrator(&grant.holder));
        of_editors.map(|grant| grant.namespace).collect()
    }

    /// The grants that apply to a namespace, or to any if `namespace` is empty.
    pub fn grants(&self, namespace: &str) -> BTreeSet<Grant> {
        let mut grants = BTreeSet::new();
        for binding in &self.bindings(namespace) {
            let namespace = &binding.metadata.namespace;
            let is_editor_role = is_editor_role(&binding.role_ref);
            let mut holders = holders(binding);
            if !is_editor_role || namespace.is_empty() {
                holders.retain(|holder| self.is_person(holder));
            }

            if !holders.is_empty() && (is_editor_role || self.rules(binding).iter().any(runs_code)) {
                grants.extend(holders.into_iter().map(|holder| Grant { namespace: namespace.clone(), holder }));
            }
        }

        grants
    }

    pub fn is_administrator(&self, holder: &Holder) -> bool {
        let administrators = self.administrators.get_or_init(|| {
            let mut bindings: Vec<RoleBinding> = self.list(Kind::ClusterRoleBinding, "");
            bindings.retain(|binding| self.rules(binding).iter().any(labels_namespaces));
            bindings.iter().flat_map(holders).collect()
        });

        administrators.contains(holder)
    }

    /// The ServiceAccounts, and the groups of one namespace's accounts, that may run code or read Secrets outside of
    /// their own namespace.
    pub fn operators(&self) -> BTreeSet<Holder> {
        let mut accounts = BTreeSet::new();
        for binding in self.bindings("") {
            let mut holders = holders(&binding);
            holders.retain(|holder| holder.home().is_some_and(|home| home != binding.metadata.namespace));

            if !holders.is_empty() && self.rules(&binding).iter().any(|rule| runs_code(rule) || reads_secrets(rule)) {
                accounts.extend(holders);
            }
        }

        accounts
    }

    /// Whether a holder is one person's own account, which the access guide gives several namespaces.
    pub fn is_own_account(&self, holder: &Holder) -> bool {
        matches!(holder, Holder::User(_)) && self.is_person(holder)
    }

    /// A person whom a RoleBinding makes an editor of this namespace, and who is no administrator.
    pub fn local_person(&self, namespace: &str) -> Option<Holder> {
        let local = self.grants(namespace).into_iter().filter(|grant| grant.namespace == namespace);
        local.map(|grant| grant.holder).find(|holder| self.is_person(holder) && !self.is_administrator(holder))
    }

    /// The RoleBindings of a namespace, or of all, and the ClusterRoleBindings, which have the same fields.
    fn bindings(&self, namespace: &str) -> Vec<RoleBinding> {
        let mut bindings: Vec<RoleBinding> = self.list(Kind::RoleBinding, namespace);
        bindings.extend(self.list::<RoleBinding>(Kind::ClusterRoleBinding, ""));
        bindings
    }

    pub fn is_person(&self, holder: &Holder) -> bool {
        let name = holder.name();
        if let Holder::Group(group) = holder
            && let Some(namespace) = group.strip_prefix(SERVICE_ACCOUNTS)
        {
            return self.has_user_account(namespace.trim_start_matches(':'));
        }

        let Some(account) = name.strip_prefix(SERVICE_ACCOUNT) else {
            return !name.starts_with("system:") || [AUTHENTICATED, UNAUTHENTICATED, ANONYMOUS].contains(&name);
        };

        let key = account.replacen(':', "/", 1);
        match self.written_at(Kind::ServiceAccount, &key) {
            Some(written) => is_user_account(written.meta()),
            None => self.view.get(Kind::ServiceAccount, &key).is_some_and(|stored| is_user_account(stored.meta())),
        }
    }

    /// Whether a ServiceAccount of this namespace, or of any if it is empty, stands for a person.
    fn has_user_account(&self, namespace: &str) -> bool {
        let stored = self.view.list(Kind::ServiceAccount, namespace);
        let written = self.written.filter(|written| {
            written.kind_of() == Some(Kind::ServiceAccount)
                && (namespace.is_empty() || written.meta().namespace == namespace)
        });

        stored.iter().map(|account| account.meta()).chain(written.map(ObjectDraft::meta)).any(is_user_account)
    }

    fn rules(&self, binding: &RoleBinding) -> Vec<PolicyRule> {
        let RoleRef { kind, name, .. } = &binding.role_ref;

        // A Role has some of the fields of a ClusterRole.
        let role: Option<ClusterRole> = if kind == Kind::Role.name() {
            self.get(Kind::Role, &format!("{}/{name}", binding.metadata.namespace))
        } else {
            self.get(Kind::ClusterRole, name)
        };

        match role {
            Some(role) if role.aggregation_rule.is_some() => {
                let aggregated = self.aggregated.get_or_init(|| aggregate(&self.list(Kind::ClusterRole, "")));
                aggregated.get(name).cloned().unwrap_or_default()
            }
            Some(role) => role.rules,
            None => Vec::new(),
        }
    }

    fn written_at(&self, kind: Kind, key: &str) -> Option<&ObjectDraft> {
        self.written.filter(|written| written.kind_of() == Some(kind) && written.maybe_without_text().key() == key)
    }

    fn get<T: DeserializeOwned>(&self, kind: Kind, key: &str) -> Option<T> {
        match self.written_at(kind, key) {
            Some(written) => written.read().ok(),
            None => self.view.get(kind, key).and_then(|stored| read(&stored)),
        }
    }

    fn list<T: DeserializeOwned>(&self, kind: Kind, namespace: &str) -> Vec<T> {
        let mut stored = self.view.list(kind, namespace);
        stored.retain(|object| self.written_at(kind, &object.key()).is_none());

        let written = self.written.filter(|written| {
            written.kind_of() == Some(kind) && (namespace.is_empty() || written.meta().namespace == namespace)
        });
        let written: Option<T> = written.and_then(|written| written.read().ok());
        stored.iter().filter_map(|object| read(object)).chain(written).collect()
    }
}

fn read<T: DeserializeOwned>(object: &Object) -> Option<T> {
    object.as_document()?.read().ok()
}

fn holders(binding: &RoleBinding) -> Vec<Holder> {
    binding.subjects.iter().map(|subject| Holder::from_subject(subject, &binding.metadata.namespace)).collect()
}

fn is_editor_role(role: &RoleRef) -> bool {
    role.kind == Kind::ClusterRole.name() && EDITOR_ROLES.contains(&role.name.as_str())
}

/// Whether a rule lets its holder choose what runs in a pod. It is enough if that holds for one named object.
fn runs_code(rule: &PolicyRule) -> bool {
    let mut kinds = templates::KINDS.into_iter().chain([Kind::Pod, Kind::Sidecar]);

    kinds.any(|kind| writes(rule, kind.group(), kind.plural()))
        || writes(rule, "", "pods/ephemeralcontainers")
        || ["pods/exec", "pods/attach", "pods/copy"].into_iter().any(|resource| mentions(rule, "create", "", resource))
}

fn writes(rule: &PolicyRule, group: &str, resource: &str) -> bool {
    CHANGE_VERBS.into_iter().chain(["create"]).any(|verb| mentions(rule, verb, group, resource))
}

fn reads_secrets(rule: &PolicyRule) -> bool {
    ["get", "list", "watch"].into_iter().any(|verb| mentions(rule, verb, "", Kind::Secret.plural()))
}

fn labels_namespaces(rule: &PolicyRule) -> bool {
    rule.resource_names.is_empty()
        && CHANGE_VERBS.into_iter().any(|verb| mentions(rule, verb, "", Kind::Namespace.plural()))
}

/// Whether a rule allows this for at least one object.
fn mentions(rule: &PolicyRule, verb: &str, group: &str, resource: &str) -> bool {
    let has = |list: &[String], wanted: &str| list.iter().any(|own| own == wanted || own == ALL);
    let of_any_resource = resource.split_once('/').map(|(_, subresource)| format!("{ALL}/{subresource}"));

    has(&rule.verbs, verb)
        && has(&rule.api_groups, group)
        && (has(&rule.resources, resource) || of_any_resource.is_some_and(|any| rule.resources.contains(&any)))
}
