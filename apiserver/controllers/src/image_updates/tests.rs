//! A property test of the settings and their schedule. Whole updates are tested with the Deployment and Sidecar
//! controllers.

use fastrand::Rng;
use minipod_api_types::image_updates::{BACKUP_TO, MIN_AGE, SCHEDULE, SETTINGS, TIME_ZONE, UpdateSettings};
use minipod_proto::{
    guarded_rollouts::path_of,
    v1::{ObjectMeta, Time},
};

use super::schedule;

const YEAR_S: i64 = 365 * 86_400;
const FRAGMENTS: [&str; 12] = ["", " ", "-", ".", "/", "*", "0", "d", "µ", "\n", "999", "99999999999999999999"];

fn random_settings(rng: &mut Rng) -> UpdateSettings {
    UpdateSettings {
        schedule: format!("{} {} * * {}", rng.u8(..60), rng.u8(..24), rng.u8(..7)),
        time_zone: ["", "UTC", "Europe/Berlin"][rng.usize(..3)].to_owned(),
        min_age_s: rng.i64(0..=YEAR_S) >> rng.u8(..26),
        destination: format!("nas-{}", rng.u8(..)),
    }
}

fn annotated(settings: &UpdateSettings) -> ObjectMeta {
    let age_s = settings.min_age_s;
    let annotations = [
        (SCHEDULE.to_owned(), settings.schedule.clone()),
        (TIME_ZONE.to_owned(), settings.time_zone.clone()),
        (MIN_AGE.to_owned(), format!("{}d{}h{}s", age_s / 86_400, age_s / 3_600 % 24, age_s % 3_600)),
        (BACKUP_TO.to_owned(), settings.destination.clone()),
    ];
    ObjectMeta { annotations: annotations.into(), ..ObjectMeta::default() }
}

#[test]
fn random_settings_round_trip_and_a_damaged_one_is_named_or_stays_in_range() {
    for seed in 0..1_000 {
        let mut rng = Rng::with_seed(seed);
        let now = Time::from_unix(1_800_000_000 + rng.i64(0..YEAR_S), 0);
        let settings = random_settings(&mut rng);
        let mut meta = annotated(&settings);
        meta.uid = seed.to_string();
        assert!(schedule::next_run(&settings, &meta, now).is_some(), "seed {seed}");
        assert_eq!(UpdateSettings::parse(&meta.annotations), Ok(Some(settings)), "seed {seed}");

        let name = SETTINGS[rng.usize(..SETTINGS.len())];
        let value = meta.annotations.get_mut(name).expect("a setting");
        let start = rng.usize(..=value.len());
        let end = rng.usize(start..=value.len());
        value.replace_range(start..end, FRAGMENTS[rng.usize(..FRAGMENTS.len())]);

        match UpdateSettings::parse(&meta.annotations) {
            Err(problem) => assert_eq!(problem.path, path_of(name), "seed {seed}"),
            Ok(parsed) => {
                let parsed = parsed.expect("there is a schedule");
                let next = schedule::next_run(&parsed, &meta, now);
                assert!(next.is_none_or(|next| next.seconds > now.seconds), "seed {seed}");
                assert!(schedule::poll_period(&parsed, &meta, now).contains(&now.seconds), "seed {seed}");
                assert!((0..=YEAR_S).contains(&parsed.min_age_s), "seed {seed}");
                assert!(!parsed.destination.contains([' ', '/', '*', '\n']), "seed {seed}");
            }
        }
    }
}
