//! Orders the builds of `compose up`, because one service's image can be another's build context. No I/O.

use std::collections::BTreeSet;

use minictl_core::error::CliError;
use minipod_compose::PlannedService;

/// The services to build, each after those that build its `service:` contexts. These are `wanted`, and those of their
/// contexts for which `needs_build` holds.
pub fn of<'a>(
    wanted: &[&'a PlannedService],
    all: &'a [PlannedService],
    needs_build: &dyn Fn(&PlannedService) -> bool,
) -> Result<Vec<&'a PlannedService>, CliError> {
    let mut ordered = Vec::new();
    let mut seen = BTreeSet::new();
    for &first in wanted {
        // Each service on the path waits for the next one.
        let mut path = Vec::from_iter(seen.insert(&first.image).then_some(first));
        while let Some(&service) = path.last() {
            let contexts = service.build.iter().flat_map(|build| build.value.additional_contexts.values());
            let mut next = None;
            for name in contexts.filter_map(|context| context.value.strip_prefix("service:")) {
                let refusal = |why: &str, hint: &str| {
                    CliError::failed(format!("the build of {} has the context {name:?}, {why}", service.name), hint)
                };
                let Some(named) = all.iter().find(|other| other.name == name) else {
                    return Err(refusal("which is no active service", "correct the name, or add its --profile"));
                };

                if path.iter().any(|open| open.image == named.image) {
                    return Err(refusal("which needs that build first", "remove one of the `additional_contexts`"));
                }

                let builds_it = |other: &&PlannedService| other.build.is_some() && other.image == named.image;
                if next.is_none() && seen.insert(&named.image) {
                    let other = || all.iter().find(builds_it).filter(|builder| needs_build(builder));
                    next = wanted.iter().copied().find(builds_it).or_else(other);
                }
            }

            match next {
                Some(builder) => path.push(builder),
                None => ordered.extend(path.pop()),
            }
        }
    }

    Ok(ordered)
}
