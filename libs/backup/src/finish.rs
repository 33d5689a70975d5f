//! Completes a backup: checks its volume snapshots, then writes the final snapshot that holds the manifest, which
//! describes the backup and its PVCs.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Cursor, Read},
    sync::Arc,
};

use crate::{
    catalog::{BLOBS_MISSING, Catalog, SNAPSHOT_MISSING, Snapshots},
    error::{Context, Error, Unless},
    files::SNAPSHOTS,
    format::{
        id::Id,
        node::{Node, Type},
        snapshot::Snapshot,
    },
    image_blobs::SavedBlobs,
    maintenance::walk::{SnapshotWalker, TreeIntegrity},
    manifest::{ClaimCopy, FORMAT, MANIFEST_FILE, Manifest},
    reader::{BlobSource, Reader},
    repository::Repository,
    save::{chunker::Stream, tree_builder::TreeBuilder, writer::Writer},
};

type NamedFile = (String, Box<dyn Read + Send>);

impl Repository {
    /// Completes a backup by writing a snapshot with these files and `manifest.json` in its root. Reads the files
    /// sequentially and returns the manifest as written.
    ///
    /// Each volume snapshot is first checked against the stored index. If one is incomplete, all PVCs in its
    /// consistency group move to [`Manifest::missing`].
    pub fn finish(&self, manifest: &Manifest, files: Vec<(String, Box<dyn Read + Send>)>) -> Result<Manifest, Error> {
        let finish = || {
            check_names(&files)?;
            let manifest = Manifest { first_sequence: None, ..manifest.clone() };
            self.write_manifest(&Catalog::load(&self.files)?, manifest, None, files, Vec::new())
        };
        finish().context(format_args!("finish backup {}", manifest.name))
    }

    /// Like [`Repository::finish`], for an existing backup, which keeps its files and its position in the backup list.
    pub fn amend(&self, manifest: &Manifest) -> Result<Manifest, Error> {
        self.amend_with_blobs(manifest, SavedBlobs::default())
    }

    /// Like [`Repository::amend`], but also adds these container image blobs to the backup. No prune may have run since
    /// they were saved.
    pub fn amend_with_blobs(&self, manifest: &Manifest, blobs: SavedBlobs) -> Result<Manifest, Error> {
        let amend = || {
            let catalog = Catalog::load(&self.files)?;
            let old = catalog.visible(&manifest.name).filter(|old| old.is_readable());
            let old = old.ok_or_else(|| Error::new("the repository has no readable backup of this name"))?;
            let manifest = Manifest {
                first_sequence: Some(old.manifest.sort_order()),
                objects_format: old.manifest.objects_format,
                ..manifest.clone()
            };
            let written = self.write_manifest(&catalog, manifest, old.top, Vec::new(), blobs.files);
            if written.as_ref().is_err_and(Error::is_damage) {
                // Record the damage, so that the backup list shows that retrying is pointless.
                self.verify_packs(BTreeSet::new())?;
            }
            written
        };
        amend().context(format_args!("add to backup {}", manifest.name))
    }

    /// The snapshot also includes the files in the `base` directory, and those in `stored`, whose content is already
    /// saved.
    fn write_manifest(
        &self,
        catalog: &Catalog,
        mut manifest: Manifest,
        base: Option<Id>,
        mut files: Vec<NamedFile>,
        stored: Vec<Node>,
    ) -> Result<Manifest, Error> {
        let reader = Reader::reliable(&self.files)?;
        let mut walk = SnapshotWalker::new(&reader);
        let mut damaged_groups = BTreeMap::new();
        for claim in &manifest.claims {
            if let Some(damage) = find_damage(claim, &catalog.snapshots, &reader, &mut walk)? {
                damaged_groups
                    .insert(claim.group, format!("the copy of PVC {} has failed its check: {damage}", claim.name));
            }
        }
        let last = catalog.manifests.last().map_or(0, |stored| stored.manifest.sequence);
        finalize_manifest(&mut manifest, last.saturating_add(1), &damaged_groups);
        let json = manifest.encode()?;
        files.push((MANIFEST_FILE.to_owned(), Box::new(Cursor::new(json.clone()))));
        let top = self.store_files(&reader, base, files, stored)?;

        // The damage may affect older backups too, and the new blobs may have healed some.
        let suspects = reader.suspects();
        let is_sound = damaged_groups.is_empty()
            && suspects.is_empty()
            && walk.used_blobs.misfiled.is_empty()
            && reader.index.listings().records.is_empty();
        drop(reader);
        if !is_sound {
            self.verify_packs(suspects)?;
        }
        if SnapshotWalker::new(&Reader::reliable(&self.files)?).check_tree(top)? != TreeIntegrity::Intact {
            return Err(Error::damage(BLOBS_MISSING));
        }
        self.files.write_json(SNAPSHOTS, &Snapshot::of_manifest(top, &manifest.name, json))?;
        Ok(manifest)
    }

    /// Stores the files and returns the id of their tree.
    fn store_files(
        &self,
        reader: &Reader,
        base: Option<Id>,
        files: Vec<NamedFile>,
        stored: Vec<Node>,
    ) -> Result<Id, Error> {
        let mut writer = Writer::new(self, &reader.index, Arc::default(), Arc::default());
        let mut nodes = BTreeMap::new();
        if let Some(base) = base {
            let mut old = reader.nodes(base)?;
            while let Some(node) = old.next::<Node>()? {
                nodes.insert(node.name(), node);
            }
        }

        nodes.extend(stored.into_iter().map(|node| (node.name(), node)));
        for (name, content) in files {
            let mut node = Node::private(&name, Type::File);
            writer.store_file(&mut node, Stream::new(content), format!("/{name}").as_bytes())?;
            nodes.insert(name.into_bytes(), node);
        }

        let mut tree_builder = TreeBuilder::new(self.files.may_compress);
        nodes.into_values().try_for_each(|node| tree_builder.add(0, node, &mut writer))?;
        let top = tree_builder.finish(&mut writer)?;
        writer.finish().map(|_| top)
    }
}

fn check_names(files: &[NamedFile]) -> Result<(), Error> {
    for (position, (name, _)) in files.iter().enumerate() {
        let is_repeated = files[..position].iter().any(|(other, _)| other == name);
        if is_repeated || matches!(&**name, "" | "." | ".." | MANIFEST_FILE) || name.contains('/') {
            return Err(Error::new(format!("the file {name:?} needs a name of its own, without a directory")));
        }
    }
    Ok(())
}

/// Returns the reason why a volume copy cannot be restored, if any.
fn find_damage(
    claim: &ClaimCopy,
    snapshots: &Snapshots,
    reader: &Reader,
    walk: &mut SnapshotWalker,
) -> Result<Option<&'static str>, Error> {
    let Some(top) = snapshots.top(&claim.snapshot) else { return Ok(Some(SNAPSHOT_MISSING)) };
    if walk.check_tree(top)? != TreeIntegrity::Intact {
        return Ok(Some(BLOBS_MISSING));
    }
    let volume = reader.volume(top, &claim.name).unless(Error::is_damage)?;
    Ok(volume.and_then(|node| node.subtree).is_none().then_some("its snapshot does not have its volume"))
}

/// `damaged_groups` maps each failed consistency group to the reason.
fn finalize_manifest(manifest: &mut Manifest, sequence: u64, damaged_groups: &BTreeMap<u32, String>) {
    manifest.format = manifest.format.max(FORMAT);
    manifest.sequence = sequence;
    manifest.damage = None;
    for claim in manifest.claims.extract_if(.., |claim| damaged_groups.contains_key(&claim.group)) {
        let sentence = format!("PVC {} is not saved, because {}", claim.name, damaged_groups[&claim.group]);
        manifest.left_out.push(sentence.clone());
        manifest.reasons.insert(claim.name.clone(), sentence);
        if !manifest.missing.contains(&claim.name) {
            manifest.missing.push(claim.name);
        }
    }

    for claim in &mut manifest.claims {
        claim.damage = None;
        if claim.sequence == 0 {
            claim.sequence = sequence;
        }
    }
}
