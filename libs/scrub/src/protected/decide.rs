//! Decides which version of a protected file is right. Modification times and inodes are no evidence: restoring or
//! copying a directory changes them, and so does a file system check.

use super::copy;

/// What the owner of a file allows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rules {
    pub is_valid: fn(&[u8]) -> bool,
    pub is_editable: bool,
    pub is_deletable: bool,
}

/// The result of reading one file.
pub(super) enum Stored {
    Missing,
    Unreadable,
    Bytes(Vec<u8>),
}

impl Stored {
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            Self::Missing | Self::Unreadable => None,
        }
    }

    fn is_missing(&self) -> bool {
        matches!(self, Self::Missing)
    }

    /// Whether the file is missing, empty or all zeros.
    pub fn is_blank(&self) -> bool {
        self.is_missing() || self.bytes().is_some_and(|bytes| bytes.iter().all(|byte| *byte == 0))
    }

    /// Describes a file that is known to be wrong.
    fn damage(&self) -> &'static str {
        match self {
            Self::Missing => "is missing",
            Self::Unreadable => "cannot be read",
            Self::Bytes(bytes) if bytes.is_empty() => "is empty",
            Self::Bytes(_) => "is corrupt",
        }
    }
}

/// All versions of a file.
pub(super) struct Found {
    pub file: Stored,
    pub copy: Stored,
    /// The content of an unfinished write.
    pub staged: Option<Vec<u8>>,
    /// What this process has last read or written. Only a scrub uses it.
    pub memory: Option<Vec<u8>>,
}

/// What to do, with the right content.
pub(super) enum Decision<'a> {
    Intact(&'a [u8]),
    /// There is no trace of the file.
    Absent,
    /// The file was deleted on purpose.
    Deleted,
    /// A write was interrupted after it had replaced the copy.
    FinishWrite(&'a [u8]),
    /// The file is new or was edited, and needs a copy.
    Adopt {
        content: &'a [u8],
        replaced: Option<&'a [u8]>,
    },
    RepairCopy {
        content: &'a [u8],
        damage: &'static str,
    },
    RepairFile {
        content: &'a [u8],
        damage: &'static str,
        is_from_memory: bool,
    },
    /// No version is intact.
    Lost {
        damage: &'static str,
    },
}

pub(super) fn decide(rules: Rules, found: &Found) -> Decision<'_> {
    let file = found.file.bytes();
    let copy = found.copy.bytes().and_then(copy::decode);
    if let Some(content) = copy {
        if file == copy {
            return Decision::Intact(content);
        }
        if found.staged.as_deref() == copy {
            return Decision::FinishWrite(content);
        }
    }

    let known = copy.or(found.memory.as_deref());
    if found.file.is_missing() && found.copy.is_missing() && known.is_none() {
        return Decision::Absent;
    }
    if found.file.is_missing() && rules.is_deletable {
        return Decision::Deleted;
    }

    let damage = found.file.damage();
    let valid = file.filter(|content| (rules.is_valid)(content));
    match (valid, known) {
        (None, None) => Decision::Lost { damage },
        (Some(content), None) if found.copy.is_missing() => Decision::Adopt { content, replaced: None },
        (Some(content), None) if found.copy.bytes().is_some_and(|copy| copy::contradicts(copy, content)) => {
            Decision::Lost { damage }
        }
        (Some(content), None) => Decision::RepairCopy { content, damage: found.copy.damage() },
        (_, Some(content)) if file == known => Decision::RepairCopy { content, damage: found.copy.damage() },
        // Deleting the copy is how an administrator confirms an edit that resembles damage.
        (Some(content), Some(known))
            if rules.is_editable && (found.copy.is_missing() || !resembles_damage(known, content)) =>
        {
            Decision::Adopt { content, replaced: Some(known) }
        }
        (_, Some(content)) => Decision::RepairFile { content, damage, is_from_memory: copy.is_none() },
    }
}

/// Whether `changed` is what a truncation, a bad byte or a bad block leaves of `original`. The owner's check does not
/// always reject a bad block, because some files, such as a machine's id, have no structure.
fn resembles_damage(original: &[u8], changed: &[u8]) -> bool {
    let differing_bytes = original.iter().zip(changed).filter(|(old, new)| old != new).count();
    let has_bad_byte = original.len() == changed.len() && differing_bytes == 1;
    let has_bad_block = is_text(original) && !is_text(changed);

    original.starts_with(changed) || has_bad_byte || has_bad_block
}

fn is_text(content: &[u8]) -> bool {
    !content.contains(&0) && str::from_utf8(content).is_ok()
}
