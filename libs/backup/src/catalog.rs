//! Lists the backups in a restic repository, and reads the files stored with them. A backup consists of one snapshot
//! per volume, plus a final snapshot with the *manifest* that describes the backup.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write,
};

use crate::{
    error::{Context, Error},
    files::{RepositoryFiles, SNAPSHOTS},
    format::{id::Id, snapshot::Snapshot},
    maintenance::damage_record::DamageRecord,
    manifest::{MANIFEST_FILE, Manifest},
    migrate,
    reader::{BlobSource, ReloadingReader},
    repository::Repository,
};

/// Enough for 50,000 volumes.
const MAX_MANIFEST_BYTES: u64 = 16 << 20;
pub(crate) const SNAPSHOT_MISSING: &str = "its snapshot is gone or cannot be read";
pub(crate) const BLOBS_MISSING: &str = "some of its blocks are missing or damaged";

/// All snapshot files, including those of other tools. A damaged file maps to `None`.
pub(crate) struct Snapshots(pub BTreeMap<Id, Option<Snapshot>>);

impl Snapshots {
    pub(crate) fn load(files: &RepositoryFiles) -> Result<Snapshots, Error> {
        files.read_all(SNAPSHOTS, |_| true).map(Snapshots)
    }

    /// The root ("top") tree of the snapshot with this id, as recorded in a manifest.
    pub(crate) fn top(&self, id: &str) -> Option<Id> {
        let id = Id::parse(id)?;
        let renamed = || self.0.values().flatten().find(|snapshot| snapshot.original == Some(id));
        self.0.get(&id).and_then(Option::as_ref).or_else(renamed).map(|snapshot| snapshot.tree)
    }
}

/// Like [`Snapshots::top`], but usually needs only one read.
pub(crate) fn find_top(files: &RepositoryFiles, id: &str) -> Result<Option<Id>, Error> {
    let Some(parsed) = Id::parse(id) else { return Ok(None) };
    match files.read_json::<Snapshot>(SNAPSHOTS, parsed)? {
        Some(snapshot) => Ok(Some(snapshot.tree)),
        None => Ok(Snapshots::load(files)?.top(id)),
    }
}

/// A manifest snapshot, or a damaged snapshot that may have been one.
pub(crate) struct StoredManifest {
    pub id: Id,
    /// The root tree, or `None` if the snapshot file is damaged.
    pub top: Option<Id>,
    /// If the manifest is unreadable, only `name` and `damage` are set.
    pub manifest: Manifest,
}

impl StoredManifest {
    pub(crate) fn is_readable(&self) -> bool {
        self.manifest.damage.is_none()
    }

    pub(crate) fn claim_snapshots(&self) -> impl Iterator<Item = Id> {
        self.manifest.claims.iter().filter_map(|claim| Id::parse(&claim.snapshot))
    }
}

pub(crate) struct Catalog {
    pub snapshots: Snapshots,
    /// In write order. The last manifest with a given name supersedes (hides) the earlier ones.
    pub manifests: Vec<StoredManifest>,
}

impl Catalog {
    pub(crate) fn load(files: &RepositoryFiles) -> Result<Catalog, Error> {
        let snapshots = Snapshots::load(files)?;
        let blobs = ReloadingReader::new(files);
        let unreadable = |name, why| Manifest { name, damage: Some(why), ..Manifest::default() };
        let mut manifests = Vec::new();
        for (&id, snapshot) in &snapshots.0 {
            let Some(snapshot) = snapshot.as_ref().filter(|snapshot| !snapshot.is_of_claim()) else { continue };
            let Some(name) = snapshot.backup().map(str::to_owned) else { continue };
            let json = match manifest_json(snapshot, &blobs) {
                Err(error) if !error.is_damage() => return Err(error),
                json => json,
            };
            let manifest = match json.and_then(|json| migrate::read_manifest(&json)) {
                Ok(manifest) => Manifest { name, ..manifest },
                Err(error) => unreadable(name, error.to_string()),
            };
            manifests.push(StoredManifest { id, top: Some(snapshot.tree), manifest });
        }

        let named: BTreeSet<Id> = manifests.iter().flat_map(StoredManifest::claim_snapshots).collect();
        for (&id, _) in snapshots.0.iter().filter(|(id, snapshot)| snapshot.is_none() && !named.contains(id)) {
            let manifest = unreadable(format!("unreadable-{id:.8}"), format!("the file {SNAPSHOTS}/{id} is damaged"));
            manifests.push(StoredManifest { id, top: None, manifest });
        }

        manifests.sort_by_key(|it| (it.manifest.sequence, snapshots.0[&it.id].as_ref().map(|snapshot| snapshot.time)));
        Ok(Catalog { snapshots, manifests })
    }

    pub(crate) fn visible(&self, name: &str) -> Option<&StoredManifest> {
        self.manifests.iter().rfind(|stored| stored.manifest.name == name)
    }
}

fn manifest_json(snapshot: &Snapshot, blobs: &ReloadingReader) -> Result<Vec<u8>, Error> {
    if let Some(json) = &snapshot.description {
        return Ok(json.clone().into_bytes());
    }

    // `restic tag` and `restic copy` drop the description.
    let file = blobs.child(Some(snapshot.tree), MANIFEST_FILE)?;
    if file.size > MAX_MANIFEST_BYTES {
        return Err(Error::damage("the manifest is larger than 16 MiB"));
    }

    let mut json = Vec::new();
    blobs.copy_file(&file, &mut json).map(|()| json)
}

impl Repository {
    /// Lists the backups and their known damage, oldest first. If several share a name, only the latest is listed.
    ///
    /// A damaged snapshot file that no manifest references may have been a manifest. It is listed as `unreadable-ID`.
    pub fn backups(&self) -> Result<Vec<Manifest>, Error> {
        let Catalog { snapshots, manifests } = Catalog::load(&self.files).context("list the backups")?;
        let record = DamageRecord::load(&self.files).context("list the backups")?;
        let damage = |top: Option<Id>| match top {
            None => Some(SNAPSHOT_MISSING.to_owned()),
            Some(top) => record.damaged.contains(&top).then(|| BLOBS_MISSING.to_owned()),
        };

        let mut names = BTreeSet::new();
        let mut backups = Vec::new();
        for StoredManifest { top, mut manifest, .. } in manifests.into_iter().rev() {
            if names.insert(manifest.name.clone()) {
                manifest.damage = manifest.damage.or_else(|| damage(top));
                manifest.claims.iter_mut().for_each(|claim| claim.damage = damage(snapshots.top(&claim.snapshot)));
                backups.push(manifest);
            }
        }

        backups.reverse();
        backups.sort_by_key(|manifest| (manifest.sort_order(), manifest.time_ms));
        Ok(backups)
    }

    /// Reads one of the files that [`finish`](Repository::finish) has saved.
    pub fn read_file(&self, backup: &str, file: &str, into: &mut dyn Write) -> Result<(), Error> {
        let mut read = || {
            let top = Catalog::load(&self.files)?.visible(backup).map(|stored| stored.top);
            let top = top.ok_or_else(|| Error::new("the repository has no complete backup of this name"))?;
            let blobs = ReloadingReader::new(&self.files);
            blobs.copy_file(&blobs.child(top, file)?, into)
        };
        read().context(format_args!("read {file} of backup {backup}"))
    }
}
