//! Garbage collection: decides which images the node agent removes from a full disk. Pure functions.
//!
//! The rules are the kubelet's. When disk usage reaches the high threshold, the agent removes the least recently used
//! images until usage is down to the low threshold. The agent keeps images that a pod uses, and images that were used
//! or loaded recently.

use super::Digest;

/// The configured thresholds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GcPolicy {
    /// The agent begins to remove images when this percentage of the disk is used. 100 turns this off.
    pub high_percent: u64,
    /// The agent stops removing images when disk usage is down to this percentage.
    pub low_percent: u64,
    /// The agent does not remove an image for disk space if it was used within this many milliseconds.
    pub min_age_ms: u64,
    /// An image that was unused for more than this many milliseconds is removed even if the disk has enough free space.
    /// 0: no limit.
    pub max_age_ms: u64,
}

/// What garbage collection needs to know about an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GcCandidate {
    /// The image's id.
    pub id: Digest,
    /// The size of its layers in bytes. Other images may share some of them.
    pub bytes: u64,
    /// When a pod last used the image or the image was loaded, as Unix time in milliseconds.
    pub last_used_ms: u64,
    /// Whether a pod uses it now.
    pub in_use: bool,
    /// Whether it has a name.
    pub named: bool,
}

/// The images to remove, in order. `total` and `free` are the disk's size and free space in bytes. `known_since_ms` is
/// the time when the image store began to track image usage. With `has_disk_pressure` the thresholds are ignored: the
/// result has every image that was unused for at least `min_age_ms`.
#[must_use]
pub fn plan(
    policy: &GcPolicy,
    (total, free): (u64, u64),
    images: &[GcCandidate],
    (known_since_ms, now_ms): (u64, u64),
    has_disk_pressure: bool,
) -> Vec<Digest> {
    let mut unused: Vec<&GcCandidate> = images.iter().filter(|image| !image.in_use).collect();
    unused.sort_by_key(|image| (image.last_used_ms, &image.id));
    let idle_ms = |image: &GcCandidate| now_ms.saturating_sub(image.last_used_ms);
    let mut excess_bytes = bytes_to_free(policy, total, free, has_disk_pressure);
    let mut to_remove = Vec::new();

    for image in unused {
        // A pod may have used the image until `known_since_ms` without the store's knowledge.
        let surely_idle_ms = idle_ms(image).min(now_ms.saturating_sub(known_since_ms));
        let too_old = policy.max_age_ms > 0 && surely_idle_ms > policy.max_age_ms;
        if too_old || (excess_bytes > 0 && idle_ms(image) >= policy.min_age_ms) {
            excess_bytes = excess_bytes.saturating_sub(image.bytes);
            to_remove.push(image.id.clone());
        }
    }

    to_remove
}

/// The images that `minictl image prune` removes: unused ones without a name, or with `all` every unused one.
#[must_use]
pub fn prune(images: &[GcCandidate], all: bool) -> Vec<Digest> {
    images.iter().filter(|image| !image.in_use && (all || !image.named)).map(|image| image.id.clone()).collect()
}

fn bytes_to_free(policy: &GcPolicy, total: u64, free: u64, has_disk_pressure: bool) -> u64 {
    if has_disk_pressure {
        return u64::MAX;
    }
    let share = |percent: u64| u128::from(total) * u128::from(percent.min(100)) / 100;
    let used = u128::from(total.saturating_sub(free));
    if total == 0 || policy.high_percent >= 100 || used < share(policy.high_percent) {
        return 0;
    }
    u64::try_from(used.saturating_sub(share(policy.low_percent))).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(number: u8, bytes: u64, last_used_ms: u64, in_use: bool) -> GcCandidate {
        GcCandidate { id: Digest::from_hash(&[number; 32]), bytes, last_used_ms, in_use, named: true }
    }

    #[test]
    fn least_recently_used_images_are_removed_until_enough_space_is_free() {
        let policy = GcPolicy { high_percent: 85, low_percent: 80, min_age_ms: 100, max_age_ms: 0 };
        let images = [
            image(1, 10, 500, false),
            image(2, 40, 300, false),
            image(3, 40, 400, false),
            image(4, 900, 1, true),
            image(5, 90, 950, false),
        ];

        // Each case is a disk of 1000 bytes: its free bytes, whether the node has disk pressure, and the removed
        // images.
        for (free, pressed, want) in [
            (151, false, &[][..]),
            // 150 free means 85 % used, so 50 more bytes must be freed to reach 80 %.
            (150, false, &[2, 3]),
            (165, true, &[2, 3, 1]),
            (160, false, &[]),
            (100, false, &[2, 3, 1]),
            (0, false, &[2, 3, 1]),
        ] {
            let removed: Vec<Digest> = want.iter().map(|number| Digest::from_hash(&[*number; 32])).collect();
            assert_eq!(plan(&policy, (1000, free), &images, (0, 1000), pressed), removed, "{free} free");
        }

        let never = GcPolicy { high_percent: 100, ..policy };
        assert!(plan(&never, (1000, 0), &images, (0, 1000), false).is_empty());
        assert!(
            plan(&policy, (0, 0), &images, (0, 1000), false).is_empty(),
            "a disk that cannot be measured is not full"
        );
    }

    #[test]
    fn images_past_the_max_age_are_removed_despite_free_space() {
        let policy = GcPolicy { high_percent: 85, low_percent: 80, min_age_ms: 100, max_age_ms: 500 };
        let images = [image(1, 10, 500, false), image(2, 10, 499, false), image(3, 10, 1, true)];
        let removed = |known_since_ms| plan(&policy, (1000, 900), &images, (known_since_ms, 1000), false);
        assert_eq!(removed(499), [Digest::from_hash(&[2; 32])]);
        assert_eq!(removed(500), [], "a pod may have used it until then");
    }
}
