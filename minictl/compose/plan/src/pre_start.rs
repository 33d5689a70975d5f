//! Translates a Compose service's `pre_start` steps into init containers. A step has the service's settings and mounts,
//! except for those that it overrides.

use minipod_compose_file::{ComposeService, Located, StartStep};
use minipod_proto::v1::Container;

use crate::{
    draft::{PodDraft, PodMember, ProjectDraft},
    local::PinnedImages,
    names::label_of,
    process, security,
};

/// Adds the steps of a service whose finished container is `main`.
pub(crate) fn add_all(
    draft: &mut ProjectDraft,
    member: &PodMember,
    images: &PinnedImages,
    main: &Container,
    pod: &mut PodDraft,
) {
    let has_replicas = member.service.replicas.as_ref().is_some_and(|replicas| replicas.value > 1);

    for (position, step) in member.service.pre_start.iter().enumerate() {
        if has_replicas && !step.value.per_replica {
            let message = "each replica would run this step, perhaps at the same time. Add `per_replica: true`, or \
                           move the step to a service that this one awaits with service_completed_successfully";
            draft.diagnostics.refuse(&step.location, member.key("pre_start"), message);
        }

        let name = label_of(&[&member.id, "pre-start", &position.to_string()]);
        let service = overridden(member.service, step);
        let mut container = process::step_container(draft, member, &service, name, images, pod);

        let mut context = main.security_context.clone().unwrap_or_default();
        context.privileged = context.privileged.or(step.value.privileged.then_some(true));
        security::set_user(service.user.as_ref(), &container.name, &mut context, pod);
        container.security_context = Some(context);

        container.volume_mounts.clone_from(&main.volume_mounts);
        container.resources.clone_from(&main.resources);
        pod.spec.init_containers.push(container);
    }
}

fn overridden(service: &ComposeService, step: &Located<StartStep>) -> ComposeService {
    let own = step.value.clone();
    let mut merged = service.clone();

    if own.image.is_some() {
        merged.image = own.image;
        merged.build = None;
    }
    merged.command = own.command;
    merged.entrypoint = own.entrypoint;
    merged.user = own.user.or(merged.user);
    merged.working_dir = own.working_dir.or(merged.working_dir);
    merged.environment.extend(own.environment);

    merged
}
