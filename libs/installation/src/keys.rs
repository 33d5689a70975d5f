//! Keeps the machine's directory of release keys in line with the cluster's keys.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;

use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_fs::{FileError, file_error, ignore_absence};
use minipod_release::{KeySet, PublicKey};

use crate::Installation;

/// The temporary file has the process id in its name, so only the threads of one daemon must take turns.
static WRITING: Mutex<()> = Mutex::new(());

impl Installation {
    /// The keys in the machine's directory.
    #[must_use]
    pub fn keys(&self) -> KeySet {
        KeySet::from_files(&self.key_files())
    }

    fn key_files(&self) -> BTreeMap<String, String> {
        let entries = fs::read_dir(&self.keys_dir).into_iter().flatten().flatten();
        let read = |entry: fs::DirEntry| {
            let text = String::from_utf8_lossy(&fs::read(entry.path()).ok()?).into_owned();
            Some((entry.file_name().into_string().ok()?, text))
        };

        entries.filter_map(read).collect()
    }

    /// Saves what the machine lacks, and deletes each file of a removed key. Writes nothing if nothing differs.
    pub(crate) fn merge_keys(&self, of_cluster: KeySet) -> Result<(), FileError> {
        let _writing = minipod_component_base::lock(&WRITING);
        let files = self.key_files();
        let mut keys = KeySet::from_files(&files);
        let known = keys.to_files();
        keys.merge(of_cluster);

        let wanted = keys.to_files();
        for (name, text) in wanted.iter().filter(|(name, _)| !known.contains_key(*name)) {
            let path = self.keys_dir.join(name);
            let draft = self.keys_dir.join(format!("{}.new", std::process::id()));

            fs::create_dir_all(&self.keys_dir).map_err(file_error("create", &self.keys_dir))?;
            replace(&path, &draft, text.as_bytes(), ReadableBy::Umask, Fsync::ContentAndName)
                .map_err(file_error("write", &path))?;
        }

        for (name, text) in files.iter().filter(|(name, _)| !wanted.contains_key(*name)) {
            if PublicKey::from_pem(text).is_ok_and(|key| keys.is_removed(&key)) {
                let path = self.keys_dir.join(name);
                ignore_absence(fs::remove_file(&path)).map_err(file_error("remove", &path))?;
            }
        }

        Ok(())
    }
}
