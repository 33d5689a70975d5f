//! The NetworkPolicy table, and the messages that distribute it to node agents. An agent gets the whole table when its
//! session (control stream) starts, and then only changes. Each message is an encoded [`NetworkRules`].

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use minipod_apiserver_cache::ChangeListener;
use minipod_proto::{
    policies::PolicySet,
    v1::{NetworkRules, PolicyChanges},
};
use prost::Message;
use tokio::sync::watch;

/// Limits on the table's change history. A session that is further behind sends the whole table again.
const MAX_RECENT: usize = 1024;
const MAX_RECENT_BYTES: usize = 8 << 20;

/// The policy table, and the cache listener that feeds it.
#[derive(Clone)]
pub struct PolicyTables {
    /// The current table.
    pub table: watch::Receiver<PolicyTable>,
    /// Counts the policy changes that the cache has seen.
    pub change_listener: Arc<ChangeListener>,
}

/// The policies and their recent changes.
#[derive(Default)]
pub struct PolicyTable {
    set: PolicySet,
    /// The table's version: how many times `set` has changed.
    number: u64,
    /// The value of [`ChangeListener::policy_changes`] up to which the table has all policies.
    policy_changes: u64,
    recent: VecDeque<Change>,
    recent_bytes: usize,
    /// The message with the whole table. It is cached, because many sessions begin at the same time.
    complete: OnceLock<Bytes>,
}

struct Change {
    message: Bytes,
    removes_policies: bool,
}

impl PolicyTable {
    /// Applies changes. Returns whether the sessions have to reread the table.
    pub fn advance(&mut self, changes: PolicyChanges, policy_changes: u64) -> bool {
        let has_new_count = std::mem::replace(&mut self.policy_changes, policy_changes) != policy_changes;
        if changes == PolicyChanges::default() {
            return has_new_count;
        }

        let change =
            Change { removes_policies: !changes.removed_policies.is_empty(), message: encode(changes.clone()) };
        self.set.apply(changes);
        self.number += 1;
        self.complete.take();
        self.recent_bytes += change.message.len();
        self.recent.push_back(change);
        while self.recent.len() > MAX_RECENT || self.recent_bytes > MAX_RECENT_BYTES {
            self.recent_bytes -= self.recent.pop_front().map_or(0, |oldest| oldest.message.len());
        }

        true
    }

    /// The changes since this table version; `None` if the history no longer has all of them.
    fn since(&self, number: u64) -> Option<impl Iterator<Item = &Change>> {
        let first = self.recent.len().checked_sub(usize::try_from(self.number - number).ok()?)?;
        Some(self.recent.range(first..))
    }
}

fn encode(changes: PolicyChanges) -> Bytes {
    NetworkRules { policy_changes: Some(changes), ..NetworkRules::default() }.encode_to_vec().into()
}

/// Tracks what a session has sent to its agent.
pub(super) struct AgentPolicies {
    tables: PolicyTables,
    /// The table version that the agent has.
    sent: Option<u64>,
    /// Whether the agent is waiting for `hasSentPods`, which confirms that it has received all earlier pod changes.
    must_confirm_pods: bool,
}

impl AgentPolicies {
    pub(super) fn new(tables: PolicyTables) -> AgentPolicies {
        AgentPolicies { tables, sent: None, must_confirm_pods: false }
    }

    /// The messages that must precede the pods that the session has received from the cache. They contain all policies
    /// that the cache has seen by now. This waits only if a policy has just changed.
    pub(super) async fn before_pods(&mut self) -> Vec<Bytes> {
        let wanted = self.tables.change_listener.policy_changes();
        // The sender is dropped only when the server shuts down.
        if self.tables.table.wait_for(|table| table.policy_changes >= wanted).await.is_err() {
            std::future::pending::<()>().await;
        }
        self.messages()
    }

    /// Waits for the next messages. The caller must give priority to pending pod changes. Cancel safe.
    pub(super) async fn next(&mut self) -> Vec<Bytes> {
        if self.must_confirm_pods {
            // Once a task has used up its tokio coop budget, all queues appear empty, although pod changes may be
            // waiting.
            tokio::task::coop::consume_budget().await;
            self.must_confirm_pods = false;
            return vec![encode(PolicyChanges { has_sent_pods: true, ..PolicyChanges::default() })];
        }

        if self.tables.table.changed().await.is_err() {
            std::future::pending::<()>().await;
        }

        self.messages()
    }

    fn messages(&mut self) -> Vec<Bytes> {
        let table = self.tables.table.borrow_and_update();

        let Some(changes) = self.sent.replace(table.number).and_then(|sent| table.since(sent)) else {
            self.must_confirm_pods = true;
            return vec![table.complete.get_or_init(|| encode(table.set.complete())).clone()];
        };

        let mut messages = Vec::new();
        for change in changes {
            self.must_confirm_pods |= change.removes_policies;
            messages.push(change.message.clone());
        }
        messages
    }
}
