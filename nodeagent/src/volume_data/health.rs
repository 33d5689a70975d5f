//! Schedules the verifications of this node's *disks* (the btrfs images of replicated volumes and of their standby
//! copies), and remembers the results. A disk is verified in each pass of the scrubber, before it becomes a volume, and
//! when it shows new symptoms. The API server fetches the results, and sends a damaged standby copy again.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, TryLockError};
use std::time::{Duration, Instant};

use minipod_component_base::lock;
use minipod_fs::{FileError, file_error};
use minipod_proto::v1::Time;
use minipod_proto::volume_work::{CopyName, DiskHealth};
use minipod_scrub::{Area, Pass, ScrubError, ScrubTarget, Scrubber};

use super::copies::PARTIAL_DISK_PREFIX;
use super::damaged_files;
use super::disk_use::{ClaimName, Content, DiskUse, links};
use super::symptoms::{ImageFile, Symptoms};
use super::verify::{Damage, verify};
use crate::volumes::disk::BtrfsDisk;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long `minictl scrub` waits for a damaged standby copy to be replaced. That begins within ten seconds.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);
/// A scheduled pass leaves out a younger disk, which is still being filled.
const MIN_AGE: Duration = Duration::from_mins(1);
/// The frequent passes that follow damage leave out the disks that were intact within this time. Besides its reads,
/// each scrub makes btrfs write a few hundred kilobytes.
const RECENT_SECONDS: i64 = 86_400;
/// The name of a volume's file becomes part of the record of its PersistentVolumeClaim.
const MAX_NAME_CHARS: usize = 150;

/// Verifies the disks in one `claims` directory.
#[derive(Debug)]
pub(super) struct DiskMonitor {
    claims: PathBuf,
    scrubber: Arc<Scrubber>,
    /// By mount point.
    disks: Mutex<HashMap<PathBuf, Arc<MonitoredDisk>>>,
}

#[derive(Debug)]
struct MonitoredDisk {
    disk: BtrfsDisk,
    /// btrfs runs one scrub at a time for each file system.
    turn: Mutex<()>,
    /// The requests that wait for their turn. The running scrub has no rate limit meanwhile.
    waiting: AtomicUsize,
    state: Mutex<DiskState>,
}

#[derive(Debug, Default)]
struct DiskState {
    claim: Option<ClaimName>,
    last_result: Option<LastResult>,
    /// The symptoms that have already caused a verification.
    known_symptoms: Symptoms,
    /// The damage of a standby copy that has been deleted, until its successor is complete.
    replaced_damage: Option<String>,
}

#[derive(Debug, Clone)]
enum LastResult {
    Intact(Time),
    /// The text follows the name of the image file and its [`DiskUse`].
    Damaged(String),
}

impl DiskMonitor {
    pub fn new(claims: PathBuf, scrubber: Arc<Scrubber>) -> DiskMonitor {
        DiskMonitor { claims, scrubber, disks: Mutex::default() }
    }

    /// Returns the result of the last verification. New symptoms start another one in the background.
    pub fn check(self: &Arc<Self>, disk: &BtrfsDisk, claim: &CopyName) -> Result<Option<DiskHealth>, FileError> {
        let symptoms = Symptoms::of(disk).map_err(file_error("examine", &disk.file()))?;
        if symptoms.is_unmounted && symptoms.file == ImageFile::Deleted {
            return Ok(None);
        }

        let monitored = self.monitored(disk, Some(claim));
        let earlier_symptoms = std::mem::replace(&mut lock(&monitored.state).known_symptoms, symptoms);
        if symptoms != earlier_symptoms && symptoms != Symptoms::default() && monitored.damage().is_none() {
            self.verify_in_background(Arc::clone(&monitored));
        }

        let last_result = lock(&monitored.state).last_result.clone();
        Ok(last_result.map(|result| match result {
            LastResult::Intact(time) => DiskHealth::Intact { verified_at_ms: time.unix_ms() },
            LastResult::Damaged(damage) => {
                let message = format!("{} {} {damage}", disk.file().display(), self.use_of(&monitored));
                DiskHealth::Damaged { message }
            }
        }))
    }

    /// Verifies a disk at full speed, and returns whether it is intact. `stop` only ends the wait for an earlier
    /// verification: a failover cannot wait for the result, but needs it afterwards.
    pub fn verify_now(&self, disk: &BtrfsDisk, claim: &CopyName, stop: &AtomicBool) -> Result<bool, FileError> {
        match self.verify_and_report(&self.monitored(disk, Some(claim)), stop)? {
            Some(result) => Ok(matches!(result, LastResult::Intact(_))),
            None => Err(file_error("verify", &disk.file())(io::ErrorKind::NotFound.into())),
        }
    }

    /// Runs `receive`, which gives a standby copy its next snapshot, and creates its disk if necessary.
    pub fn track_receive<E>(&self, disk: &BtrfsDisk, receive: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let monitored = self.monitored(disk, None);
        if !disk.file().exists() {
            let damage = monitored.damage().or_else(|| disk.is_mounted().then(|| Damage::Deleted.to_string()));
            let mut state = lock(&monitored.state);
            state.replaced_damage = damage;
            state.last_result = None;
        }

        receive()?;

        let replaced_damage = lock(&monitored.state).replaced_damage.take();
        if let Some(damage) = replaced_damage {
            let pass = Pass::unlimited();
            pass.repaired(&disk.file(), format!("{} {damage}", self.use_of(&monitored)), "the volume");
            self.scrubber.report(Area::StandbyCopies, &pass);
        }

        Ok(())
    }

    /// Renews the reports of damage, because a disk may have been deleted or have another use now.
    pub fn refresh_findings(&self) {
        if lock(&self.disks).values().any(|monitored| monitored.damage().is_some()) {
            self.scrubber.request(Area::StandbyCopies);
        }
    }

    fn monitored(&self, disk: &BtrfsDisk, claim: Option<&CopyName>) -> Arc<MonitoredDisk> {
        let mut disks = lock(&self.disks);
        if !disks.contains_key(&disk.top) {
            disks.retain(|top, other| top.exists() || Arc::strong_count(other) > 1);
        }

        let monitored = disks.entry(disk.top.clone()).or_insert_with(|| Arc::new(MonitoredDisk::new(disk)));
        if let Some(claim) = claim {
            lock(&monitored.state).claim = Some(claim.into());
        }

        Arc::clone(monitored)
    }

    fn use_of(&self, monitored: &MonitoredDisk) -> DiskUse {
        let claim = lock(&monitored.state).claim.clone();

        DiskUse::of(&self.claims, &monitored.disk, claim)
    }

    fn verify_in_background(self: &Arc<Self>, monitored: Arc<MonitoredDisk>) {
        // Pods that keep reading a damaged block keep changing the symptoms.
        if monitored.waiting.load(Ordering::Relaxed) > 0 {
            return;
        }

        let monitor = Arc::clone(self);
        let started = std::thread::Builder::new().name("verify-disk".to_owned()).spawn(move || {
            if let Err(error) = monitor.verify_and_report(&monitored, &AtomicBool::new(false)) {
                tracing::warn!(error = crate::report::chain(&error), "a disk with symptoms is not verified");
            }
        });
        if let Err(error) = started {
            tracing::warn!(%error, "start the verification of a disk");
        }
    }

    fn verify_and_report(&self, monitored: &MonitoredDisk, stop: &AtomicBool) -> Result<Option<LastResult>, FileError> {
        let Some(_turn) = monitored.demand_turn(stop) else {
            return Err(file_error("verify", &monitored.disk.file())(io::ErrorKind::Interrupted.into()));
        };

        let pass = Pass::unlimited();
        let result = self.verify(monitored, &pass)?;
        self.record_damage(monitored, &pass);
        self.scrubber.report(Area::StandbyCopies, &pass);

        Ok(result)
    }

    /// The caller has the disk's turn. Returns `None` if the disk is being created or deleted.
    fn verify(&self, monitored: &MonitoredDisk, pass: &Pass) -> Result<Option<LastResult>, FileError> {
        let disk = &monitored.disk;
        let rate_limit = || if monitored.waiting.load(Ordering::Relaxed) > 0 { None } else { pass.rate_limit() };
        let verified = verify(disk, &rate_limit).map_err(file_error("verify", &disk.file()))?;
        let Some(verification) = verified else { return Ok(None) };
        pass.count(verification.read_bytes);

        let disk_use = self.use_of(monitored);
        if let Some(repair) = verification.repair {
            pass.repaired(&disk.file(), format!("{disk_use} {repair}"), "its mounted file system");
        }

        let result = match (verification.damage, &disk_use.content) {
            (Some(Damage::Deleted), Content::StandbyCopy) if !disk.is_mounted() => return Ok(None),
            (Some(damage @ Damage::Blocks), Content::Volume(dir)) => {
                LastResult::Damaged(with_file_names(damage, &damaged_files::find(disk, dir, pass)))
            }
            (Some(damage), _) => LastResult::Damaged(damage.to_string()),
            // It can neither receive changes nor be promoted. A read-only volume is a failure to write instead.
            (None, Content::StandbyCopy) if disk.is_read_only() => LastResult::Damaged(Damage::ReadOnly.to_string()),
            (None, _) => LastResult::Intact(minipod_clock::now().into()),
        };
        lock(&monitored.state).last_result = Some(result.clone());

        Ok(Some(result))
    }

    fn record_damage(&self, monitored: &MonitoredDisk, pass: &Pass) {
        let Some(damage) = monitored.damage() else { return };
        let disk_use = self.use_of(monitored);

        let disk = &monitored.disk;
        if disk.file().exists() || disk.is_mounted() || disk_use.content != Content::StandbyCopy {
            pass.unrepaired(&disk.file(), format!("{disk_use} {damage}"), disk_use.remedy());
        }
    }

    /// All disks with complete data, including those whose image file is gone.
    fn list(&self) -> Vec<Arc<MonitoredDisk>> {
        let linked = links(&self.claims).into_iter().map(|(_, disk)| disk);
        let all = BtrfsDisk::all(&self.claims).into_iter().chain(linked);
        let by_path: BTreeMap<PathBuf, BtrfsDisk> = all.map(|disk| (disk.top.clone(), disk)).collect();

        let complete = by_path.values().filter(|disk| !disk.id().starts_with(PARTIAL_DISK_PREFIX));
        complete.map(|disk| self.monitored(disk, None)).collect()
    }

    fn wait_for_replacements(&self, disks: &[Arc<MonitoredDisk>]) {
        let started = Instant::now();
        for monitored in disks.iter().filter(|monitored| self.use_of(monitored).content == Content::StandbyCopy) {
            while monitored.damage().is_some() && started.elapsed() < REPLACEMENT_TIMEOUT {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
    }
}

impl ScrubTarget for DiskMonitor {
    fn area(&self) -> Area {
        Area::StandbyCopies
    }

    fn scrub(&self, pass: &Pass) -> Result<(), ScrubError> {
        let disks = self.list();
        let is_user_waiting = || pass.rate_limit().is_none();
        let follows_damage = disks.iter().any(|monitored| monitored.damage().is_some());

        let mut outcome = Ok(());
        for monitored in &disks {
            let is_new = monitored.is_new() && monitored.damage().is_none();
            if !is_user_waiting() && (is_new || (follows_damage && monitored.was_intact_recently())) {
                continue;
            }

            let _turn = lock(&monitored.turn);
            outcome = outcome.and(self.verify(monitored, pass).map(drop));
        }

        if is_user_waiting() {
            self.wait_for_replacements(&disks);
        }

        // This comes last, so that a copy that was replaced during the pass is not reported as damaged again.
        for monitored in &disks {
            self.record_damage(monitored, pass);
        }

        Ok(outcome?)
    }
}

impl MonitoredDisk {
    fn new(disk: &BtrfsDisk) -> MonitoredDisk {
        MonitoredDisk {
            disk: disk.clone(),
            turn: Mutex::default(),
            waiting: AtomicUsize::new(0),
            state: Mutex::default(),
        }
    }

    /// The damage that is known and not repaired yet.
    fn damage(&self) -> Option<String> {
        let state = lock(&self.state);
        match &state.last_result {
            Some(LastResult::Damaged(damage)) => Some(damage.clone()),
            _ => state.replaced_damage.clone(),
        }
    }

    fn is_new(&self) -> bool {
        let created = self.disk.file().metadata().and_then(|metadata| metadata.created());

        created.is_ok_and(|created| minipod_clock::now().duration_since(created).is_ok_and(|age| age < MIN_AGE))
    }

    fn was_intact_recently(&self) -> bool {
        let Some(LastResult::Intact(time)) = lock(&self.state).last_result else { return false };

        (0..RECENT_SECONDS).contains(&(Time::from(minipod_clock::now()).seconds - time.seconds))
    }

    /// Returns `None` if `stop` is set first.
    fn demand_turn(&self, stop: &AtomicBool) -> Option<MutexGuard<'_, ()>> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let turn = loop {
            match self.turn.try_lock() {
                Ok(turn) => break Some(turn),
                Err(TryLockError::Poisoned(poisoned)) => break Some(poisoned.into_inner()),
                Err(TryLockError::WouldBlock) if stop.load(Ordering::Relaxed) => break None,
                Err(TryLockError::WouldBlock) => std::thread::sleep(POLL_INTERVAL),
            }
        };
        self.waiting.fetch_sub(1, Ordering::Relaxed);

        turn
    }
}

fn with_file_names(damage: Damage, files: &[PathBuf]) -> String {
    if files.is_empty() {
        return damage.to_string();
    }

    let names: Vec<String> = files.iter().map(|file| quoted_name(file)).collect();
    format!("{damage}, in the volume's {} {}", if files.len() == 1 { "file" } else { "files" }, names.join(", "))
}

fn quoted_name(file: &Path) -> String {
    let name: String = file.to_string_lossy().chars().take(MAX_NAME_CHARS).collect();

    format!("{name:?}")
}
