//! Brings the boot record up to date.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use minipod_fs::{FileError, file_error};
use minipod_proto::Resource;
use minipod_proto::boot_record::{LABEL, RecordScope};
use minipod_proto::v1::{GatewayChanges, ObjectMeta, Pod, Routes};
use prost::Message;

use super::{BootRecord, GATEWAY, POD_PREFIX, ROUTES, RecordedPod, decide, is_secret, pod_file};
use crate::api::sources::Sources;
use crate::manifest::Uid;
use crate::report::chain;

/// What the node has from its API server.
pub struct RecordInputs<'a> {
    /// What the node may keep.
    pub scope: RecordScope,
    /// The pods that are to run.
    pub pods: Vec<(Uid, Arc<Pod>)>,
    /// The objects that they refer to.
    pub sources: &'a Sources,
    /// All routes to other nodes.
    pub routes: Option<Routes>,
    /// The gateway's whole table, unless that is empty.
    pub gateway: Option<GatewayChanges>,
}

/// Changes whenever a file does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileState {
    inode: u64,
    bytes: u64,
    changed: (i64, i64),
}

impl FileState {
    fn of(path: &Path) -> Option<FileState> {
        let found = fs::metadata(path).ok()?;
        Some(FileState { inode: found.ino(), bytes: found.len(), changed: (found.ctime(), found.ctime_nsec()) })
    }
}

impl BootRecord {
    /// Writes what has changed. Returns the number of bytes that it has written.
    ///
    /// # Errors
    /// The first failure. What it concerns is missing from the record, and the rest is up to date.
    pub fn save(&mut self, inputs: &RecordInputs<'_>) -> Result<usize, FileError> {
        let mut wanted = BTreeSet::new();
        if inputs.scope == RecordScope::Off || inputs.pods.is_empty() {
            self.seen.clear();
            return self.files.retain(&wanted).map(|()| 0);
        }

        // Pods that have gone come first, because they need no room on the disk.
        let pod_files = BTreeSet::from_iter(inputs.pods.iter().map(|(uid, _)| pod_file(uid)));
        for name in self.files.names().iter().filter(|name| name.starts_with(POD_PREFIX) && !pod_files.contains(*name))
        {
            self.files.remove(name)?;
        }
        // A pod must never be on the disk without its NetworkPolicies and its address.
        if let Err(error) = self.sync_network_files() {
            return self.files.retain(&wanted).and(Err(error));
        }

        let mut files = Vec::from_iter(inputs.routes.iter().map(|routes| (ROUTES.to_owned(), routes.encode_to_vec())));
        if let Some(table) = &inputs.gateway
            && self.allow_secrets(inputs.scope).is_ok()
        {
            files.push((GATEWAY.to_owned(), table.encode_to_vec()));
        }
        for (uid, pod) in &inputs.pods {
            let recorded = self.record_pod(pod, inputs);
            wanted.extend(recorded.sources.iter().cloned());
            files.push((pod_file(uid), recorded.encode_to_vec()));
        }

        let mut outcome = Ok(());
        for (name, content) in files {
            outcome = outcome.and(self.files.write(&name, &content));
            wanted.insert(name);
        }

        self.seen.retain(|path, _| path.exists());
        self.files.retain(&wanted).and(outcome).map(|()| std::mem::take(&mut self.files.written_bytes))
    }

    /// Removes a pod durably.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn forget(&mut self, uid: &Uid) -> Result<(), FileError> {
        self.files.remove(&pod_file(uid)).and_then(|()| self.files.sync())
    }

    /// Makes the next [`BootRecord::save`] read all files again, and replace those that are damaged.
    pub fn distrust(&mut self) {
        self.files.distrust();
    }

    /// Saves the pod's sources, unless it has to wait anyway.
    fn record_pod(&mut self, pod: &Pod, inputs: &RecordInputs<'_>) -> RecordedPod {
        let saved = match decide::wait_reason(pod, &inputs.sources.of_pod(pod)) {
            Some(reason) => Err(reason),
            None => inputs.sources.files_of(pod).iter().map(|file| self.save_source(file, inputs.scope)).collect(),
        };

        match saved {
            Ok(sources) => RecordedPod { pod: Some(pod.clone()), sources, wait_reason: String::new() },
            Err(wait_reason) => {
                let ObjectMeta { name, namespace, uid, .. } = pod.meta().clone();
                let metadata = Some(ObjectMeta { name, namespace, uid, ..ObjectMeta::default() });
                RecordedPod { pod: Some(Pod { metadata, ..Pod::default() }), sources: Vec::new(), wait_reason }
            }
        }
    }

    /// Copies a source from the run directory. Returns the name of its file.
    fn save_source(&mut self, file: &Path, scope: RecordScope) -> Result<String, String> {
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if is_secret(&name) {
            self.allow_secrets(scope)?;
        }

        let state = FileState::of(file);
        if !self.files.has(&name) || self.seen.get(file) != state.as_ref() {
            let copied = fs::read(file).map_err(file_error("read", file));
            let copied = copied.and_then(|content| self.files.write(&name, &content));
            copied.map_err(|error| format!("its configuration was not saved: {}", chain(&error)))?;
            self.seen.extend(state.map(|state| (file.to_owned(), state)));
        }
        Ok(name)
    }

    fn allow_secrets(&mut self, scope: RecordScope) -> Result<(), String> {
        if scope != RecordScope::All {
            return Err(format!("it needs a Secret, which this node keeps only with the label {LABEL}=all"));
        }
        self.files.ensure_key().map_err(|error| format!("its Secrets could not be sealed: {error}"))
    }

    /// The network writes these files without a sync, because that would slow down each pod's start.
    fn sync_network_files(&mut self) -> Result<(), FileError> {
        let paths = &self.paths;
        let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
        let addresses = Vec::from_iter(entries(&paths.data().join("ipam")).flat_map(|range| entries(&range)));
        let others = [paths.network_policies(), paths.network_rules(), paths.pod_cidr(), paths.pods_data()];

        let mut dirs = BTreeSet::<PathBuf>::new();
        for path in addresses.into_iter().chain(others) {
            let Some(state) = FileState::of(&path).filter(|state| self.seen.get(&path) != Some(state)) else {
                continue;
            };
            sync(&path)?;
            if self.seen.insert(path.clone(), state).is_none_or(|before| before.inode != state.inode) {
                dirs.extend(path.parent().map(Path::to_owned));
            }
        }
        dirs.iter().try_for_each(|dir| sync(dir))
    }
}

fn sync(path: &Path) -> Result<(), FileError> {
    minipod_fs::ignore_absence(File::open(path).and_then(|file| file.sync_all())).map_err(file_error("sync", path))
}
