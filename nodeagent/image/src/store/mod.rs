//! The image store: opening it, and finding, listing, saving and removing images. `store/load.rs` adds images.
//!
//! Each image has a *record*, a JSON file with its names, config and layers. The layers are unpacked directories, which
//! images share. A *load* adds the images of an archive. A *pull* downloads an image from a registry and then loads it.

mod cluster_names;
mod health;
mod load;
mod records;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use minipod_cluster_images::ImageTable;
use minipod_component_base::clock::{boot_ms, wall_ms};
use minipod_component_base::lock;
use minipod_fs::replace::Fsync;
use minipod_fs::{ignore_disk_failure, is_disk_failure};
use minipod_scrub::Scrubber;
use minipod_scrub::protected::ProtectedFile;
use tokio::sync::Semaphore;

pub(super) use self::cluster_names::ClusterName;
use self::health::DamagedLayers;
pub use self::health::LayerHealth;
use self::records::read_records;
use super::access::{LayerAccess, PodCredentials};
use super::error::io_error;
use super::layers::{Layers, RemovedLayers};
use super::save::{self, ImageToSave};
use super::view::ImageView;
use super::{Digest, ImageError, ImageRecord, Reference, ResolvedUser, user};

/// Maximum number of archives that the store unpacks at the same time, each in a thread of its own. Additional archives
/// wait without a thread. The limit is larger than one, so that a small image need not wait for a large one.
const LOADS_AT_A_TIME: usize = 4;
/// How long an image that was pulled ahead waits for its pod.
const RESERVATION_MS: u64 = 3_600_000;

/// Limits for loading an archive. They protect against decompression bombs. Each field is a maximum.
#[derive(Debug, Clone)]
pub struct Limits {
    /// The archive's size in bytes, as received.
    pub archive_bytes: u64,
    /// The total unpacked size of an archive's layers in bytes.
    pub unpacked_bytes: u64,
    /// The total number of entries in an archive's layers, including implicitly created parent directories.
    pub entries: u64,
    /// Unpacked bytes per compressed byte of an archive's layers. Checked only after `ratio_free_bytes` unpacked bytes.
    pub ratio: u64,
    /// Up to this many unpacked bytes any ratio is allowed. gzip and zstd compress zeros by more than `ratio`, and
    /// legitimate images contain large files of zeros: the login logs lastlog and faillog grow with the largest user
    /// id.
    pub ratio_free_bytes: u64,
    /// The size in bytes of one manifest, config or index, and of all headers of one tar entry.
    pub metadata_bytes: u64,
    /// Bytes of memory for the paths and mtimes of a layer's directories, which are held until the layer is completely
    /// unpacked.
    pub directory_bytes: usize,
    /// Layers per image. overlayfs allows 500, but only about 200 paths fit into the mount options.
    pub layers: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            // The largest images in common use (PyTorch for ROCm) are about 32 GiB.
            archive_bytes: 64 << 30,
            unpacked_bytes: 128 << 30,
            entries: 2_000_000,
            ratio: 200,
            ratio_free_bytes: 4 << 30,
            metadata_bytes: 4 << 20,
            directory_bytes: 64 << 20,
            layers: 128,
        }
    }
}

/// How to open a store.
#[derive(Debug, Clone)]
pub struct StoreOptions {
    /// Limits for each load.
    pub limits: Limits,
    /// Whether a load is flushed to disk before it is acknowledged, so that a power failure leaves no incomplete layer.
    /// Tests turn this off.
    pub durable: bool,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self { limits: Limits::default(), durable: true }
    }
}

/// The kind of an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LoadKind {
    /// The store detects the kind: an oci-layout, a docker-archive, or else a plain root file system.
    #[default]
    Auto,
    /// A plain root file system, even if its files look like another kind.
    Rootfs,
}

/// Layers that a pull does not fetch, because they are on the node and the pulling pod may use them.
#[derive(Debug, Clone, Default)]
pub struct ReusedLayers {
    pub(super) layers: HashSet<Digest>,
    /// True if only pods with the pulling pod's credentials may use some of these layers.
    pub(super) need_same_credentials: bool,
}

/// The caller's information about an archive to load.
#[derive(Debug, Clone, Default)]
pub struct LoadOptions {
    /// The archive's kind.
    pub kind: LoadKind,
    /// Replaces the names in the archive. A plain root file system needs this name. `None` or empty: the images keep
    /// the names in the archive.
    pub name: Option<String>,
    /// The reference that the image was pulled by, with its digest if it has one. Used instead of `name`.
    pub pulled: Option<Reference>,
    /// The pod's credentials that the registry accepted. `None` if the registry accepted the node's own or required
    /// none.
    pub pod_credentials: Option<PodCredentials>,
    /// The layers that the pull did not fetch.
    pub reused_layers: ReusedLayers,
    /// `ENTRYPOINT` for a plain root file system.
    pub entrypoint: Vec<String>,
    /// Environment for a plain root file system, `NAME=value`. Empty: only a default PATH.
    pub env: Vec<String>,
    /// The list of cluster images, which the cluster stores and distributes without a registry. A locally loaded image
    /// overrides the cluster image of the same name until that one changes.
    pub cluster_images: Arc<ImageTable>,
    /// The disk space that new layers may take. Bytes are counted before they are written.
    pub room_bytes: Option<u64>,
}

/// All images of this node. Share it by [`Arc`]; every method may be called from any thread. Methods that are not
/// `async` block on the disk, so call [`ImageStore::load`] and [`ImageStore::remove`] in `spawn_blocking`. Look-ups are
/// quick.
#[derive(Debug)]
pub struct ImageStore {
    root: PathBuf,
    options: StoreOptions,
    /// The node's name, for the commands in findings.
    node: String,
    scrubber: Arc<Scrubber>,
    layers: Layers,
    damaged_layers: Mutex<DamagedLayers>,
    /// Locked while a layer is repaired, or is judged to be damaged or intact again.
    repair_lock: Mutex<()>,
    images: RwLock<BTreeMap<Digest, Arc<ImageRecord>>>,
    /// Locked while records change. Nothing slow may happen under this lock: starting pods wait for it, and so does the
    /// removal of images from a full disk.
    records_lock: Mutex<()>,
    load_slots: Arc<Semaphore>,
    /// By image id: when a pod last requested the image or the image was loaded, on the clock of
    /// [`ImageStore::now_ms`]. These times are not written to disk.
    last_used: Mutex<HashMap<Digest, u64>>,
    /// By image id: when its reservation ends, see [`ImageStore::reserve`].
    reservations: Mutex<HashMap<Digest, u64>>,
    /// The last result of [`ImageStore::resolve_user`]. Containers that start together often have the same image.
    last_user: Mutex<Option<LastUser>>,
    /// The time when the store was opened, on the wall clock and on the boot clock (`CLOCK_BOOTTIME`). The store does
    /// not know when images were used before that time.
    opened_wall_ms: u64,
    opened_boot_ms: u64,
    /// The lock on the directory, held as long as the store is open.
    lock: File,
}

impl Drop for ImageStore {
    fn drop(&mut self) {
        // Unlock explicitly: a forked child holds a copy of the descriptor until it execs, which would keep the lock
        // alive after this one is closed.
        let _ = self.lock.unlock();
    }
}

/// A user, resolved with the files of these layers.
#[derive(Debug)]
struct LastUser {
    layers: Vec<Digest>,
    text: String,
    resolved: ResolvedUser,
}

impl ImageStore {
    /// Opens the store below `data_dir`, creating it if needed. Removes the leftovers of a crash, and reads the
    /// records.
    ///
    /// # Errors
    /// When the directory cannot be used, or another process has locked it ([`ImageError::Locked`]).
    pub fn open(data_dir: &Path, options: StoreOptions) -> Result<Arc<Self>, ImageError> {
        Self::open_on_node(data_dir, options, "NODE", Scrubber::load(None))
    }

    /// Like [`Self::open`], for a store that reports damage to the node's scrubber.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_on_node(
        data_dir: &Path,
        options: StoreOptions,
        node: &str,
        scrubber: Arc<Scrubber>,
    ) -> Result<Arc<Self>, ImageError> {
        for dir in ["images", "layers"] {
            let dir = data_dir.join(dir);
            std::fs::create_dir_all(&dir).map_err(io_error("create", &dir))?;
        }

        let lock = lock_dir(data_dir)?;
        let images = RwLock::new(read_records(&data_dir.join("images"))?);
        let root = data_dir.to_owned();
        let layers = Layers::new(root.join("layers"), options.durable);
        let load_slots = Arc::new(Semaphore::new(LOADS_AT_A_TIME));
        let (records_lock, last_used) = Default::default();
        let opened_wall_ms = wall_ms();
        let opened_boot_ms = boot_ms();
        let store = Self {
            root,
            options,
            node: node.to_owned(),
            scrubber,
            layers,
            damaged_layers: Mutex::default(),
            repair_lock: Mutex::default(),
            images,
            records_lock,
            load_slots,
            last_used,
            reservations: Mutex::default(),
            last_user: Mutex::default(),
            opened_wall_ms,
            opened_boot_ms,
            lock,
        };
        ignore_disk_failure(store.layers.remove_leftovers(&store.layers_of_images()))?;
        store.load_damaged_layers();
        Ok(Arc::new(store))
    }

    /// The image that a reference currently resolves to. A reference is a name, `name@digest` or an image id.
    #[must_use]
    pub fn get(&self, reference: &str) -> Option<ImageRecord> {
        self.find(reference).map(|record| ImageRecord::clone(&record))
    }

    fn find(&self, reference: &str) -> Option<Arc<ImageRecord>> {
        let images = self.images.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(id) = Digest::parse(reference) {
            return images.get(&id).cloned();
        }

        let reference = Reference::parse(reference).ok()?;
        if let Some(digest) = &reference.digest {
            // The digest alone selects the image, as in other container tools. A tag beside it is ignored.
            return images.values().find(|image| image.is_known_as(&reference.repository, digest)).cloned();
        }

        let name = reference.name()?;
        images.values().filter(|image| image.names.contains(&name)).max_by_key(|image| image.loaded_wall_ms).cloned()
    }

    /// All images, sorted by name.
    #[must_use]
    pub fn list(&self) -> Vec<ImageRecord> {
        let mut all: Vec<ImageRecord> = self.all().iter().map(|image| ImageRecord::clone(image)).collect();
        all.sort_by(|a, b| (&a.names, &a.id).cmp(&(&b.names, &b.id)));
        all
    }

    fn all(&self) -> Vec<Arc<ImageRecord>> {
        self.images.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// Removes a name from an image that has other names. Returns the image with only the removed name, or `None` when
    /// the reference is not such a name.
    ///
    /// # Errors
    /// When the record cannot be written.
    pub fn untag(&self, reference: &str) -> Result<Option<ImageRecord>, ImageError> {
        let _records_guard = lock(&self.records_lock);
        let name = Reference::parse(reference).ok().filter(|r| r.digest.is_none()).and_then(|r| r.name());
        let Some((name, found)) = name.zip(self.find(reference)) else { return Ok(None) };
        if found.names.len() < 2 || !found.names.contains(&name) {
            return Ok(None);
        }

        let mut record = ImageRecord::clone(&found);
        record.names.retain(|other| *other != name);
        record.pulled.remove(&name);
        record.name_origins.remove(&name);

        // When a repository loses its last name, the image's digests in that repository are deleted too.
        let remaining: HashSet<String> = record.repositories().collect();
        record.digests.retain(|repository, _| remaining.contains(repository));
        self.write_record(&record)?;
        Ok(Some(ImageRecord { names: vec![name], ..ImageRecord::clone(&found) }))
    }

    /// Removes a name from an image that has other names. Otherwise removes the image, and the layers that no other
    /// image has. Blocks.
    ///
    /// # Errors
    /// [`ImageError::InUse`] when this would remove the image and its id is in `in_use`.
    pub fn remove(&self, reference: &str, in_use: &HashSet<Digest>) -> Result<(), ImageError> {
        let found = self.find(reference).ok_or_else(|| ImageError::NotFound(reference.to_owned()))?;
        if self.untag(reference)?.is_some() {
            return Ok(());
        }
        if in_use.contains(&found.id) {
            return Err(ImageError::InUse(reference.to_owned()));
        }
        self.remove_unused(&found.id, u64::MAX).map(drop)
    }

    /// The image that a reference resolves to, for a pod that is about to use it. From now on the image counts as used,
    /// so garbage collection keeps it. All pods of an image share its record.
    #[must_use]
    pub fn get_for_use(&self, reference: &str) -> Option<Arc<ImageRecord>> {
        let mut last_used = lock(&self.last_used);
        // The lock of `last_used` covers both the lookup and marking the image as used. The removal of an image takes
        // the same lock, so it cannot happen in between.
        let found = self.find(reference)?;
        last_used.insert(found.id.clone(), self.now_ms());
        Some(found)
    }

    /// The current Unix time in milliseconds: the wall clock when the store was opened, plus the time since then on the
    /// boot clock. So a change of the wall clock does not change how long an image seems to have been unused.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.opened_wall_ms.saturating_add(boot_ms().saturating_sub(self.opened_boot_ms))
    }

    /// The time when the store was opened, as Unix time in milliseconds. The store does not know when images were used
    /// before that time.
    #[must_use]
    pub fn opened_wall_ms(&self) -> u64 {
        self.opened_wall_ms
    }

    /// The last time, on the clock of [`ImageStore::now_ms`], when a pod used an image or the image was loaded, as far
    /// as the store knows.
    #[must_use]
    pub fn last_used_ms(&self, image: &ImageRecord) -> u64 {
        let last_used = lock(&self.last_used);
        // An image without an entry in `last_used` was loaded before the store was opened. Its record may have a
        // timestamp after that, if the wall clock was ahead then.
        last_used.get(&image.id).copied().unwrap_or(image.loaded_wall_ms.min(self.opened_wall_ms))
    }

    /// Reserves an image for a pod that has not arrived yet. For an hour, garbage collection removes it only under disk
    /// pressure.
    pub fn reserve(&self, id: &Digest) {
        let now_ms = self.now_ms();
        let mut reservations = lock(&self.reservations);
        reservations.retain(|_, end_ms| *end_ms > now_ms);
        reservations.insert(id.clone(), now_ms + RESERVATION_MS);
    }

    /// Ends an image's reservation, because a pod uses it now.
    pub fn end_reservation(&self, id: &Digest) {
        lock(&self.reservations).remove(id);
    }

    /// The reserved images.
    #[must_use]
    pub fn reserved(&self) -> HashSet<Digest> {
        let now_ms = self.now_ms();
        lock(&self.reservations).iter().filter(|(_, end_ms)| **end_ms > now_ms).map(|(id, _)| id.clone()).collect()
    }

    /// Records that pods use these images now.
    pub fn mark_used(&self, in_use: &HashSet<Digest>) {
        let now_ms = self.now_ms();
        let mut last_used = lock(&self.last_used);
        for id in in_use {
            last_used.insert(id.clone(), now_ms);
        }
    }

    /// Removes an image that the caller saw unused at the time `seen_ms` (see [`ImageStore::now_ms`]). Returns the
    /// image and the bytes of the layers that were removed with it. Returns `None` and removes nothing if the image no
    /// longer exists, or was used or loaded again after `seen_ms`. Blocks.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn remove_unused(&self, id: &Digest, seen_ms: u64) -> Result<Option<(ImageRecord, u64)>, ImageError> {
        let record = {
            let _records_guard = lock(&self.records_lock);
            let Some(record) = self.hide(id, seen_ms) else { return Ok(None) };
            let file = self.record_file(id);
            if let Err(error) = file.remove() {
                let mut images = self.images.write().unwrap_or_else(PoisonError::into_inner);
                images.insert(id.clone(), record);
                return Err(io_error("remove", file.path())(error));
            }
            record
        };
        let removed = self.remove_layers(&record.layers)?;
        Ok(Some((ImageRecord::clone(&record), removed.bytes)))
    }

    /// Records that a registry still has this image under `name` with `digest`, and who may use it: pods that have the
    /// same credentials, or all pods if `pod_credentials` is `None`. Blocks on the disk only if the record changes.
    ///
    /// # Errors
    /// When the record cannot be written.
    pub fn record_access(
        &self,
        id: &Digest,
        (name, digest): (&Reference, &Digest),
        pod_credentials: Option<&PodCredentials>,
    ) -> Result<(), ImageError> {
        let updated_record = || {
            // If the image was removed meanwhile, the next pod that needs it pulls it.
            let mut record = ImageRecord::clone(&*self.find(id.as_str())?);
            // Empty permissions mean that all pods may use the image. A first entry would restrict it to some pods.
            let is_granted = !record.access.is_empty() && record.access.grant(id, &name.repository, pod_credentials);
            let before = record.pulled.clone();
            record.record_pulled(name, digest);
            (is_granted || record.pulled != before).then_some(record)
        };
        if updated_record().is_none() {
            return Ok(());
        }

        let _records_guard = lock(&self.records_lock);
        // Computed again under the lock, because the record may have changed since.
        updated_record().map_or(Ok(()), |record| self.write_record(&record))
    }

    /// Writes images as one archive that [`ImageStore::load`], skopeo and docker can read. The reference decides which
    /// names an image has in the archive: a name gives that name alone, `repository@digest` the names in that
    /// repository, an image id all names. Blocks.
    ///
    /// # Errors
    /// [`ImageError::NotFound`], [`ImageError::LayerDamaged`] for known damage, or an error while reading the layers or
    /// writing the archive. One cause is that somebody removed the image meanwhile.
    pub fn save(&self, references: &[impl AsRef<str>], out: &mut impl io::Write) -> Result<(), ImageError> {
        let mut found: Vec<(Arc<ImageRecord>, BTreeSet<String>)> = Vec::new();
        for reference in references.iter().map(AsRef::as_ref) {
            let record = self.find(reference).ok_or_else(|| ImageError::NotFound(reference.to_owned()))?;
            self.refuse_if_damaged(&record)?;
            let names = save::names_for(&record, reference);
            match found.iter_mut().find(|(other, _)| other.id == record.id) {
                Some((_, known)) => known.extend(names),
                None => found.push((record, names)),
            }
        }

        let saved: Vec<ImageToSave<'_>> = found
            .iter()
            .map(|(record, names)| {
                let layers = self.lower_dirs(record).into_iter().rev().collect();
                ImageToSave { record, names: names.iter().cloned().collect(), layers }
            })
            .collect();
        save::save(&saved, out)
    }

    /// The image's layers as lower directories for overlayfs, **uppermost first**, which is the order of `lowerdir=`. A
    /// layer that the image has several times is listed once, at its uppermost position: overlayfs refuses a directory
    /// that is listed twice, and the uppermost one hides the others.
    #[must_use]
    pub fn lower_dirs(&self, record: &ImageRecord) -> Vec<PathBuf> {
        let mut seen = HashSet::new();
        let layers = record.layers.iter().rev().filter(|layer| seen.insert(*layer));
        layers.map(|layer| self.layers.layer_dir(layer).join("fs")).collect()
    }

    /// Resolves `user` (`name|uid[:group|gid]`, empty: root) with the image's /etc/passwd and /etc/group.
    ///
    /// # Errors
    /// [`ImageError::User`] when a name is not in these files.
    pub fn resolve_user(&self, record: &ImageRecord, user: &str) -> Result<ResolvedUser, ImageError> {
        let is_same = |last: &&LastUser| last.layers == record.layers && last.text == user;
        if let Some(last) = lock(&self.last_user).as_ref().filter(is_same) {
            return Ok(last.resolved.clone());
        }
        let view = ImageView::open(&self.lower_dirs(record))?;
        let resolved = user::resolve(user, &view.read("/etc/passwd")?, &view.read("/etc/group")?)?;
        *lock(&self.last_user) =
            Some(LastUser { layers: record.layers.clone(), text: user.to_owned(), resolved: resolved.clone() });
        Ok(resolved)
    }

    // ------------------------------------------------------------------------------------------------------ files

    /// The unpacked layers. Pulls need them.
    pub(super) fn layers(&self) -> &Layers {
        &self.layers
    }

    /// Decides whether a pull from `repository` with `pod_credentials` may reuse a layer on this node. Returns which
    /// pods may use the layer in the pulled image. If several images have the layer, the widest permission applies.
    /// `None`: the pull has to fetch the layer.
    pub(super) fn layer_access(
        &self,
        layer: &Digest,
        repository: &str,
        pod_credentials: Option<&PodCredentials>,
    ) -> Option<LayerAccess> {
        let all = self.all();
        let with_layer = all.iter().filter(|image| image.layers.contains(layer));
        with_layer.filter_map(|image| image.access.layer_access(&image.id, repository, pod_credentials)).max()
    }

    /// The limits for loads.
    pub(super) fn limits(&self) -> &Limits {
        &self.options.limits
    }

    pub(super) fn is_durable(&self) -> bool {
        self.options.durable
    }

    /// How the store's small files are flushed.
    pub(super) fn fsync(&self) -> Fsync {
        if self.options.durable { Fsync::ContentAndName } else { Fsync::Nothing }
    }

    pub(super) fn records_dir(&self) -> PathBuf {
        self.root.join("images")
    }

    fn layers_of_images(&self) -> HashSet<Digest> {
        self.all().iter().flat_map(|image| image.layers.clone()).collect()
    }

    /// Moves each layer in `layers` that is no longer needed to the directory `to`.
    pub(super) fn move_unused_layers(&self, layers: &[Digest], to: &Path) -> Result<RemovedLayers, ImageError> {
        let moved = self.layers.move_unused_layers(layers, || self.layers_of_images(), to);
        self.forget_removed_layers();
        moved
    }

    /// Removes each layer in `layers` that is no longer needed.
    fn remove_layers(&self, layers: &[Digest]) -> Result<RemovedLayers, ImageError> {
        let work = self.layers.temporary_dir()?;
        let moved = self.move_unused_layers(layers, &work);
        minipod_fs::remove::tree(&work).map_err(io_error("remove", &work))?;
        moved
    }

    fn record_file(&self, id: &Digest) -> ProtectedFile {
        records::record_file(self.records_dir().join(format!("{}.json", id.hex()))).with_fsync(self.fsync())
    }

    fn write_record(&self, record: &ImageRecord) -> Result<(), ImageError> {
        let bytes = serde_json::to_vec(record).unwrap_or_default();
        let file = self.record_file(&record.id);
        file.write(&bytes).map_err(io_error("write", file.path()))?;

        let mut images = self.images.write().unwrap_or_else(PoisonError::into_inner);
        images.insert(record.id.clone(), Arc::new(record.clone()));
        Ok(())
    }

    /// Hides an image from all look-ups, unless it was used after `seen_ms`. Does not touch the disk, because pods that
    /// look for an image wait for these locks.
    fn hide(&self, id: &Digest, seen_ms: u64) -> Option<Arc<ImageRecord>> {
        let mut last_used = lock(&self.last_used);
        if last_used.get(id).is_some_and(|used_ms| *used_ms > seen_ms) {
            return None;
        }
        let record = self.images.write().unwrap_or_else(PoisonError::into_inner).remove(id)?;
        last_used.remove(id);
        Some(record)
    }
}

fn lock_dir(data_dir: &Path) -> Result<File, ImageError> {
    let path = data_dir.join("images").join(".lock");
    let opened = match File::options().create(true).truncate(false).write(true).open(&path) {
        Err(error) if is_disk_failure(&error) => File::open(&path),
        opened => opened,
    };

    let file = opened.map_err(io_error("open", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => Err(ImageError::Locked(data_dir.to_owned())),
        Err(std::fs::TryLockError::Error(source)) => Err(io_error("lock", &path)(source)),
    }
}
