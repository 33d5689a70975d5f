//! The cluster's level in the datastore, and the check that keeps an API server from writing at a level that its
//! release does not support. See docs/design/levels.md.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use minipod_proto::v1::LevelRange;
use minipod_release::levels::parse_level;
pub use minipod_release::levels::{FIRST_LEVEL, Levels, UNSUPPORTED_LEVEL};

use crate::{KeyWrite, Storage, StoreError, keys};

/// The cluster's stored level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredLevel {
    /// The level.
    pub level: i32,
    /// The revision of the key; 0 without one.
    pub revision: i64,
}

impl Default for StoredLevel {
    fn default() -> StoredLevel {
        StoredLevel { level: FIRST_LEVEL, revision: 0 }
    }
}

impl StoredLevel {
    /// Reads the key's value. `None` if it is damaged.
    #[must_use]
    pub fn decode(value: &[u8], revision: i64) -> Option<StoredLevel> {
        Some(StoredLevel { level: parse_level(value)?, revision })
    }
}

/// The write that sets the cluster's level.
#[must_use]
pub fn write(level: i32) -> KeyWrite {
    KeyWrite::Put(keys::LEVEL.into(), level.to_string().into_bytes())
}

/// The levels of a daemon that has reported this range, or none.
#[must_use]
pub fn from_api(reported: Option<LevelRange>) -> Levels {
    reported.map_or(Levels::OF_EARLY_RELEASES, |LevelRange { lowest, highest }| Levels { lowest, highest })
}

/// The range that a daemon with these levels reports.
#[must_use]
pub fn to_api(levels: Levels) -> LevelRange {
    LevelRange { lowest: levels.lowest, highest: levels.highest }
}

/// Lets writes pass only while the server supports the cluster's level.
pub(crate) struct LevelGate {
    supported: Levels,
    /// The result of the last check; `None` before the first one.
    last_check: Mutex<Option<Result<(), StoreError>>>,
}

impl LevelGate {
    fn last_check(&self) -> MutexGuard<'_, Option<Result<(), StoreError>>> {
        self.last_check.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check(&self, stored: Result<StoredLevel, StoreError>) -> Result<StoredLevel, StoreError> {
        let checked = stored.and_then(|stored| {
            self.supported.check(stored.level).map_err(|error| StoreError::Level(error.to_string()))?;
            Ok(stored)
        });

        let before = self.last_check().replace(checked.clone().map(drop));
        if let Err(error) = &checked
            && !matches!(before, Some(Err(_)))
        {
            tracing::error!(%error, "the cluster's level is not supported; pods run on");
        }
        checked
    }
}

impl Storage {
    /// Refuses all writes unless the cluster is at one of these levels. A new cluster begins at the highest one.
    #[must_use]
    pub fn with_levels(self, supported: Levels) -> Storage {
        Storage { level_gate: Some(Arc::new(LevelGate { supported, last_check: Mutex::default() })), ..self }
    }

    /// Reads the cluster's level. The result decides about all writes until the next call.
    ///
    /// # Errors
    /// [`StoreError::Level`] if this server does not support the level, and all errors of reads.
    pub async fn level(&self) -> Result<StoredLevel, StoreError> {
        let stored = match self.get(keys::LEVEL).await?.0 {
            Some(item) => StoredLevel::decode(&item.value, item.revision).ok_or_else(|| damaged(&item.value)),
            None => Ok(StoredLevel::default()),
        };

        match &self.level_gate {
            Some(gate) => gate.check(stored),
            None => stored,
        }
    }

    /// The levels at which this server writes; `None` if it writes at any.
    pub fn supported_levels(&self) -> Option<Levels> {
        self.level_gate.as_ref().map(|gate| gate.supported)
    }

    /// The same datastore without the check of the level. Only for the migration, which guards the level's key itself.
    #[must_use]
    pub fn at_any_level(&self) -> Storage {
        Storage { level_gate: None, ..self.clone() }
    }

    pub(crate) fn level_of_new_cluster(&self) -> i32 {
        self.level_gate.as_ref().map_or(FIRST_LEVEL, |gate| gate.supported.highest)
    }

    /// Fails if the last check has found an unsupported level. The first write makes that check itself, because the
    /// server's tasks start before its cache.
    pub(crate) async fn require_supported_level(&self) -> Result<(), StoreError> {
        let Some(gate) = &self.level_gate else { return Ok(()) };
        let last_check = gate.last_check().clone();

        match last_check {
            Some(result) => result,
            // Boxed, so that it does not enlarge the future of every write.
            None => Box::pin(self.check_before_first_write()).await,
        }
    }

    async fn check_before_first_write(&self) -> Result<(), StoreError> {
        // A new cluster gets its level with its id, which it can only do while the datastore is empty.
        self.cluster().await?;
        self.level().await.map(drop)
    }
}

fn damaged(value: &[u8]) -> StoreError {
    let shown = value[..value.len().min(32)].escape_ascii();
    StoreError::Level(format!(
        "the key {} has the value \"{shown}\", which is no level: restore a snapshot",
        keys::LEVEL
    ))
}
