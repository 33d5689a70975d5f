//! Watches the storage objects that volume scheduling needs, such as PersistentVolumes and StorageClasses, for the
//! scheduler's in-memory [`Inventory`] of them.

use minipod_client::cache::{Delta, Deltas, Reflector};
use minipod_client::{Client, Query};
use minipod_proto::v1::{Document, Object, ObjectMeta};
use minipod_proto::{Kind, Resource};
use minipod_volume_binding::Inventory;

/// A JSON-encoded object (`Document`) of the kind whose discriminant is `INDEX`. A reflector derives the kind from the
/// type.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Watched<const INDEX: usize> {
    #[prost(message, required, tag = "1")]
    pub document: Document,
}

/// A change to one object.
pub(crate) struct Change {
    pub kind: Kind,
    pub key: String,
    /// `None` if the object is deleted.
    pub document: Option<Document>,
}

/// One watch for each kind.
pub(crate) struct StorageWatch(
    Deltas<Watched<{ Inventory::KINDS[0] as usize }>>,
    Deltas<Watched<{ Inventory::KINDS[1] as usize }>>,
    Deltas<Watched<{ Inventory::KINDS[2] as usize }>>,
    Deltas<Watched<{ Inventory::KINDS[3] as usize }>>,
    Deltas<Watched<{ Inventory::KINDS[4] as usize }>>,
);

impl StorageWatch {
    pub(crate) fn start(client: &Client) -> StorageWatch {
        StorageWatch(watch(client), watch(client), watch(client), watch(client), watch(client))
    }

    /// The next change; `None` at the end of one kind's list. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Change> {
        tokio::select! {
            Some(delta) = self.0.next() => change(&delta),
            Some(delta) = self.1.next() => change(&delta),
            Some(delta) = self.2.next() => change(&delta),
            Some(delta) = self.3.next() => change(&delta),
            Some(delta) = self.4.next() => change(&delta),
            else => std::future::pending().await,
        }
    }

    /// Handles changes until the initial lists are complete.
    pub(crate) async fn process_initial_lists(&mut self, mut handle: impl FnMut(Change)) {
        for _ in Inventory::KINDS {
            while let Some(change) = self.next().await {
                handle(change);
            }
        }
    }
}

fn watch<const INDEX: usize>(client: &Client) -> Deltas<Watched<INDEX>> {
    Reflector::new(client, Query::all()).start_deltas_only()
}

fn change<const INDEX: usize>(delta: &Delta<Watched<INDEX>>) -> Option<Change> {
    let object = delta.object()?;
    let document = (!matches!(delta, Delta::Deleted(_))).then(|| object.document.clone());
    Some(Change { kind: Watched::<INDEX>::KIND, key: object.key(), document })
}

impl<const INDEX: usize> Resource for Watched<INDEX> {
    const KIND: Kind = Kind::ALL[INDEX];

    fn meta(&self) -> &ObjectMeta {
        self.document.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.document.meta_mut()
    }

    fn set_type(&mut self) {}
}

impl<const INDEX: usize> TryFrom<Object> for Watched<INDEX> {
    type Error = Object;

    fn try_from(object: Object) -> Result<Self, Object> {
        if object.kind_of() != Some(Self::KIND) {
            return Err(object);
        }
        Document::try_from(object).map(|document| Watched { document })
    }
}

impl<const INDEX: usize> From<Watched<INDEX>> for Object {
    fn from(watched: Watched<INDEX>) -> Object {
        watched.document.into()
    }
}
