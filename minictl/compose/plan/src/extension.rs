//! Reads `x-minipod`, the Compose extension key for minipod features that Docker does not have.

use std::{collections::BTreeMap, num::NonZero, str::FromStr};

use minipod_compose_file::{FileLocation, Located, UntypedValue};
use minipod_proto::{
    data_kinds::{MAX_KEEP, PlanSpec},
    names::{dns_subdomain, label_value},
    problem::near,
    publishing::Publication,
    quantity::Quantity,
    sleep::{self, Depth},
};

use crate::diagnostics::Diagnostics;

/// `x-minipod` of a service.
#[derive(Default)]
pub(crate) struct ServiceExtension {
    pub hosts: Vec<Located<String>>,
    pub port: Option<u16>,
    pub path: Option<String>,
    /// The idle timeout, and whether the idle service is paused (`Freeze`) or scaled to zero (`Stop`).
    pub sleep: Option<(Located<String>, Depth)>,
    pub one_off: Option<bool>,
    pub rollback: Option<bool>,
    pub node: Option<Located<String>>,
    /// The selector for the nodes that publish its ports.
    pub publish_on: Option<Located<String>>,
}

/// `x-minipod` of a volume.
#[derive(Default, Clone)]
pub(crate) struct VolumeExtension {
    pub size: Option<String>,
    pub class: Option<String>,
}

/// `x-minipod.data` of a project.
pub(crate) struct DataExtension {
    /// New mounts are uploaded even if the project directory is on a node.
    pub upload: bool,
    /// The host paths outside the project directory that backups include.
    pub backup: Vec<Located<String>>,
}

/// `x-minipod` of a project.
pub(crate) struct ProjectExtension {
    pub data: DataExtension,
    pub backup: Option<(FileLocation, PlanSpec)>,
    /// The defaults for all PersistentVolumeClaims.
    pub volumes: VolumeExtension,
    /// The selector for the nodes that publish the ports without an address, unless their service has its own.
    pub publish_on: Option<String>,
}

pub(crate) type UntypedEntry = Located<UntypedValue>;

/// Reads a map with known keys. An invalid value is reported and then treated as absent.
pub(crate) struct SectionReader<'a> {
    key: String,
    entries: &'a [(String, UntypedEntry)],
    diagnostics: &'a mut Diagnostics,
}

impl<'a> SectionReader<'a> {
    pub fn open(
        section: Option<&'a UntypedEntry>,
        key: String,
        known: &[&str],
        diagnostics: &'a mut Diagnostics,
    ) -> Self {
        let entries = match section {
            Some(Located { value: UntypedValue::Map(entries), .. }) => entries.as_slice(),
            None | Some(Located { value: UntypedValue::Null, .. }) => &[],
            Some(other) => {
                diagnostics.refuse(&other.location, &key, format!("want a map with keys of {}", known.join(", ")));
                &[]
            }
        };

        for (name, entry) in entries.iter().filter(|(name, _)| !known.contains(&name.as_str())) {
            let advice = match near(name, known.iter().copied()) {
                Some(meant) => format!("did you mean {meant}?"),
                None => format!("want one of {}", known.join(", ")),
            };
            diagnostics.refuse(&entry.location, format!("{key}.{name}"), format!("unknown key, {advice}"));
        }

        Self { key, entries, diagnostics }
    }

    fn entry(&self, name: &str) -> Option<&'a UntypedEntry> {
        let (_, entry) = self.entries.iter().find(|(key, _)| key == name)?;
        (entry.value != UntypedValue::Null).then_some(entry)
    }

    fn checked(
        &mut self,
        name: &str,
        entry: &UntypedEntry,
        wanted: &str,
        is_valid: fn(&str) -> bool,
    ) -> Option<Located<String>> {
        let key = format!("{}.{name}", self.key);
        let UntypedValue::Text(text) = &entry.value else {
            self.diagnostics.refuse(&entry.location, key, format!("want {wanted}"));
            return None;
        };

        let text =
            Located { value: text.clone(), location: entry.location.clone(), from_variable: entry.from_variable };
        if !is_valid(&text.value) {
            self.diagnostics.want(&text, key, wanted);
            return None;
        }
        Some(text)
    }

    pub fn text(&mut self, name: &str, wanted: &str, is_valid: fn(&str) -> bool) -> Option<Located<String>> {
        self.checked(name, self.entry(name)?, wanted, is_valid)
    }

    fn parsed<T: FromStr>(&mut self, name: &str, wanted: &str) -> Option<T> {
        self.text(name, wanted, |text| text.parse::<T>().is_ok())?.value.parse().ok()
    }

    fn count(&mut self, name: &str) -> Option<u32> {
        let is_valid = |text: &str| text.parse().is_ok_and(|count: u32| (1..=MAX_KEEP).contains(&count));
        self.text(name, &format!("a number from 1 to {MAX_KEEP}"), is_valid)?.value.parse().ok()
    }

    fn node_selector(&mut self, name: &str) -> Option<Located<String>> {
        let wanted = "a node selector such as minipod.dev/public=false, or '*' for all nodes";
        self.text(name, wanted, |text| Publication::parse(Some(text), None).is_ok())
    }

    /// Rejects each of `names` that appears without the key `needed`.
    fn only_beside(&mut self, needed: &str, names: &[&str]) {
        for name in names {
            if let (Some(entry), None) = (self.entry(name), self.entry(needed)) {
                self.diagnostics.refuse(
                    &entry.location,
                    format!("{}.{name}", self.key),
                    format!("want `{needed}` beside it"),
                );
            }
        }
    }
}

pub(crate) fn is_subdomain(text: &str) -> bool {
    dns_subdomain(text).is_ok()
}

fn is_sleep_time(text: &str) -> bool {
    sleep::Settings::read(&BTreeMap::from([(sleep::AFTER.to_owned(), text.to_owned())])).is_ok()
}

fn is_plain_path(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#*".contains(&byte))
        && minipod_routing::path::normalise(text).is_ok_and(|normal| normal == text)
}

/// Checks only the general form. The API server validates the schedule's fields.
pub(crate) fn is_schedule(text: &str) -> bool {
    text.starts_with('@') || text.split_whitespace().count() == 5
}

impl ServiceExtension {
    pub fn read(section: Option<&UntypedEntry>, key: String, diagnostics: &mut Diagnostics) -> Self {
        let known =
            ["host", "port", "path", "sleep", "sleep_depth", "one_off", "rollback", "node", "publish_on", "update"];
        let mut reader = SectionReader::open(section, key, &known, diagnostics);
        reader.only_beside("host", &["port", "path"]);
        reader.only_beside("sleep", &["sleep_depth"]);
        let hosts = match reader.entry("host") {
            Some(Located { value: UntypedValue::List(hosts), .. }) => hosts.iter().collect(),
            single => Vec::from_iter(single),
        };

        let wanted_host = "a host name in lower case, such as shop.example.org";
        let is_host = |text: &str| is_subdomain(text.strip_prefix("*.").unwrap_or(text));
        let depth = reader.text("sleep_depth", "Freeze or Stop", |text| matches!(text, "Freeze" | "Stop"));
        let depth = if depth.is_some_and(|depth| depth.value == "Stop") { Depth::Stop } else { Depth::Freeze };
        Self {
            hosts: hosts.into_iter().filter_map(|host| reader.checked("host", host, wanted_host, is_host)).collect(),
            port: reader.parsed("port", "the container's port, from 1 to 65535").map(NonZero::<u16>::get),
            path: reader.text("path", "a path such as /api", is_plain_path).map(|path| path.value),
            sleep: reader.text("sleep", "a time from 1s to 7d, such as 10m", is_sleep_time).map(|after| (after, depth)),
            one_off: reader.parsed("one_off", "true or false"),
            rollback: reader.parsed("rollback", "true or false"),
            node: reader.text("node", "the name of a node", |text| !text.is_empty() && label_value(text).is_ok()),
            publish_on: reader.node_selector("publish_on"),
        }
    }
}

impl VolumeExtension {
    pub fn read(section: Option<&UntypedEntry>, key: String, diagnostics: &mut Diagnostics) -> Self {
        let mut reader = SectionReader::open(section, key, &["size", "class"], diagnostics);
        // In Compose, 500m means megabytes, but in a Kubernetes quantity it means thousandths.
        let is_size = |text: &str| text.parse::<Quantity>().is_ok_and(|size| size.value_ceil() >= 1_000_000);
        Self {
            size: reader.text("size", "a size such as 500Mi or 20Gi", is_size).map(|size| size.value),
            class: reader.text("class", "the name of a StorageClass", is_subdomain).map(|class| class.value),
        }
    }
}

impl DataExtension {
    fn read(section: Option<&UntypedEntry>, diagnostics: &mut Diagnostics) -> Self {
        let mut reader = SectionReader::open(section, "x-minipod.data".to_owned(), &["upload", "backup"], diagnostics);
        let paths = match reader.entry("backup") {
            Some(Located { value: UntypedValue::List(paths), .. }) => paths.iter().collect(),
            single => Vec::from_iter(single),
        };

        let wanted = "a mounted path such as /srv/media, ../shared or ~/photos";
        let is_path = |text: &str| text.starts_with(['/', '.', '~']);
        Self {
            upload: reader.parsed("upload", "true or false").unwrap_or(false),
            backup: paths.into_iter().filter_map(|path| reader.checked("backup", path, wanted, is_path)).collect(),
        }
    }
}

impl ProjectExtension {
    pub fn read(section: Option<&UntypedEntry>, diagnostics: &mut Diagnostics) -> Self {
        let known = ["backup", "data", "volumes", "publish_on", "update"];
        let mut reader = SectionReader::open(section, "x-minipod".to_owned(), &known, diagnostics);
        let publish_on = reader.node_selector("publish_on").map(|selector| selector.value);
        let backup = reader.entry("backup").cloned();
        let volumes = reader.entry("volumes").cloned();
        let data = reader.entry("data").cloned();
        Self {
            data: DataExtension::read(data.as_ref(), diagnostics),
            backup: backup.map(|backup| (backup.location.clone(), backup_plan(&backup, diagnostics))),
            volumes: VolumeExtension::read(volumes.as_ref(), "x-minipod.volumes".to_owned(), diagnostics),
            publish_on,
        }
    }
}

fn backup_plan(section: &UntypedEntry, diagnostics: &mut Diagnostics) -> PlanSpec {
    const KEY: &str = "x-minipod.backup";
    let known = ["destination", "schedule", "time_zone", "keep", "keep_daily", "keep_weekly", "keep_monthly"];
    let mut reader = SectionReader::open(Some(section), KEY.to_owned(), &known, diagnostics);
    if reader.entry("destination").is_none() || reader.entry("schedule").is_none() {
        let wanted = "want a destination and a schedule, as in {destination: nas, schedule: \"0 3 * * *\"}";
        reader.diagnostics.refuse(&section.location, KEY, wanted);
    }

    let destination = reader.text("destination", "the name of a backup destination", is_subdomain);
    let schedule = reader.text("schedule", "the five fields of cron, such as \"0 3 * * *\"", is_schedule);
    let zone = reader.text("time_zone", "a time zone such as Europe/Berlin", |text| !text.is_empty());
    PlanSpec {
        destination: destination.unwrap_or_default().value,
        schedule: schedule.unwrap_or_default().value,
        time_zone: zone.map(|zone| zone.value),
        keep: reader.count("keep"),
        keep_daily: reader.count("keep_daily"),
        keep_weekly: reader.count("keep_weekly"),
        keep_monthly: reader.count("keep_monthly"),
        ..PlanSpec::default()
    }
}
