//! Kubernetes API changes that are newer than the .proto files in the `k8s-rs-pb` crate. When upgrading that crate,
//! delete the changes that its files contain.

use super::{Definition, Failure, FieldDefinition};

/// The Kubernetes minor version that these changes update to.
pub const MINOR: u32 = 36;

/// A package that minipod does not serve. The messages in `PROMOTED` have also graduated to the `STABLE` package.
pub const BETA: &str = "api.admissionregistration.v1beta1";
const STABLE: &str = "api.admissionregistration.v1";
const PROMOTED: &str = "ApplyConfiguration JSONPatch MutatingAdmissionPolicy MutatingAdmissionPolicyBinding \
    MutatingAdmissionPolicyBindingList MutatingAdmissionPolicyBindingSpec MutatingAdmissionPolicyList \
    MutatingAdmissionPolicySpec Mutation";

/// A removed message. Fields of this type are removed too.
const REMOVED: &str = "api.core.v1.WorkloadReference";

/// New messages with their descriptions.
const MESSAGES: [(&str, &str); 6] = [
    ("api.core.v1.ImageVolumeStatus", "The image that a volume shows."),
    ("api.core.v1.NodeAllocatableResourceClaimStatus", "The share of a node's own resources that a claim has got."),
    ("api.core.v1.PodSchedulingGroup", "The group with which a pod is scheduled."),
    ("api.core.v1.VolumeStatus", "The state of a mounted volume, by the type of the volume."),
    ("api.resource.v1.NodeAllocatableResourceMapping", "How much of a resource of the node a device takes."),
    ("apimachinery.pkg.apis.meta.v1.ShardInfo", "The part of all objects that a list has."),
];

/// New fields. A line without indentation names a message. Each line below it has a field's name, number, shape and
/// type, and after a colon its description. A type that begins with a capital letter is in the same package. A `list`
/// is replaced as a whole, and the elements of a `set` are merged.
const FIELDS: &str = "\
api.core.v1.ImageVolumeStatus
  imageRef 1 one string: The name of the image with its digest.
api.core.v1.NodeAllocatableResourceClaimStatus
  resourceClaimName 1 one string: The name of the ResourceClaim.
  containers 2 set string: The containers that use the claim.
  resources 3 map apimachinery.pkg.api.resource.Quantity: The amount of each resource.
api.core.v1.PodSchedulingGroup
  podGroupName 1 one string: The name of a PodGroup in the pod's namespace.
api.core.v1.PodSpec
  schedulingGroup 43 one PodSchedulingGroup: The group with which the pod is scheduled. Alpha.
api.core.v1.PodStatus
  nodeAllocatableResourceClaimStatuses 21 list NodeAllocatableResourceClaimStatus: Resources through claims. Alpha.
api.core.v1.ResourceHealth
  message 6 one string: The reason for the device's health, for people.
api.core.v1.VolumeMountStatus
  volumeStatus 5 one VolumeStatus: The state of the volume. Alpha.
api.core.v1.VolumeStatus
  image 1 one ImageVolumeStatus: Set for a volume of the type image.
api.resource.v1.Device
  nodeAllocatableResourceMappings 13 map NodeAllocatableResourceMapping: The node's resources that it takes. Alpha.
api.resource.v1.DeviceAttribute
  ints 6 list int64: The value, if it is a list of numbers. Alpha.
  bools 7 list bool: The value, if it is a list of booleans. Alpha.
  strings 8 list string: The value, if it is a list of strings. Alpha.
  versions 9 list string: The value, if it is a list of semantic versions. Alpha.
api.resource.v1.NodeAllocatableResourceMapping
  capacityKey 1 one string: The capacity of the device whose use counts. Without it, the number of devices counts.
  allocationMultiplier 2 one apimachinery.pkg.api.resource.Quantity: The factor for that count.
api.storage.v1.CSIDriverSpec
  preventPodSchedulingIfMissing 11 one bool: Keeps the driver's pods from nodes that lack the driver. Alpha.
apimachinery.pkg.apis.meta.v1.ListMeta
  shardInfo 5 one ShardInfo: Set if the list has only a part of all objects. Alpha.
apimachinery.pkg.apis.meta.v1.ListOptions
  shardSelector 15 one string: Asks for a part of all objects. Alpha.
apimachinery.pkg.apis.meta.v1.ShardInfo
  selector 1 one string: The selector of the request.
";

/// Updates the messages from `k8s-rs-pb` to Kubernetes version `MINOR`.
pub fn apply(upstream: Vec<Definition>) -> Result<Vec<Definition>, Failure> {
    let mut messages: Vec<Definition> = upstream.into_iter().filter_map(carry_over).collect();
    for (name, comment) in MESSAGES {
        messages.push(Definition { name: name.to_owned(), comment: comment.to_owned(), fields: Vec::new() });
    }

    let mut owner = "";
    for line in FIELDS.lines() {
        let Some(words) = line.strip_prefix("  ") else {
            owner = line;
            continue;
        };

        let field = read_field(owner, words).ok_or_else(|| format!("found {line:?}: want NAME 1 SHAPE TYPE: TEXT"))?;
        let message = messages.iter_mut().find(|message| message.name == owner);
        let message = message.ok_or_else(|| format!("there is no message {owner}"))?;
        if message.fields.iter().any(|known| known.name == field.name || known.number == field.number) {
            return Err(format!("{owner} already has the name or the number in {line:?}").into());
        }
        message.fields.push(field);
    }

    Ok(messages)
}

/// The message as of version `MINOR`, or `None` if minipod does not serve it.
fn carry_over(mut message: Definition) -> Option<Definition> {
    if let Some(name) = message.name.strip_prefix(BETA) {
        if !PROMOTED.split_whitespace().any(|promoted| name.strip_prefix('.') == Some(promoted)) {
            return None;
        }
        message.name = message.name.replace(BETA, STABLE);
        for field in &mut message.fields {
            field.value = field.value.replace(BETA, STABLE);
        }
    }

    message.fields.retain(|field| field.value != REMOVED);
    (message.name != REMOVED).then_some(message)
}

fn read_field(owner: &str, line: &'static str) -> Option<FieldDefinition> {
    let (words, description) = line.split_once(": ")?;
    let words: Vec<&'static str> = words.split(' ').collect();
    let [name, number, shape, value] = words[..] else { return None };
    let (shape, marker) = match shape {
        "one" | "map" => (shape, ""),
        "list" => ("list", "+listType=atomic"),
        "set" => ("list", "+listType=set"),
        _ => return None,
    };

    let package = owner.rsplit_once('.')?.0;
    let value = if value.starts_with(char::is_uppercase) { format!("{package}.{value}") } else { value.to_owned() };
    let comment = format!("{description}\n{marker}");
    Some(FieldDefinition { name: name.to_owned(), number: number.parse().ok()?, shape, value, comment })
}
