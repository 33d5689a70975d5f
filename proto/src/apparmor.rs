//! AppArmor profiles in pod annotations, which is how pods specified them before Kubernetes 1.30 added the
//! appArmorProfile field. Kubernetes still reads both.

use crate::v1::AppArmorProfile;

/// Prefix of the annotation's key. The container's name follows.
pub const ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Error message that lists the valid values of the annotation.
pub const WANTED: &str = "want runtime/default, unconfined or localhost/PROFILE";

/// Converts an annotation's value to a value of the field appArmorProfile.
///
/// # Errors
/// The value is invalid. The error lists the valid values.
pub fn from_annotation(value: &str) -> Result<AppArmorProfile, &'static str> {
    let (kind, profile) = match value {
        "runtime/default" => ("RuntimeDefault", ""),
        "unconfined" => ("Unconfined", ""),
        _ => ("Localhost", value.strip_prefix("localhost/").filter(|profile| !profile.is_empty()).ok_or(WANTED)?),
    };
    Ok(AppArmorProfile { r#type: kind.to_owned(), localhost_profile: profile.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apparmor_annotations_are_converted_to_fields() {
        for (value, wanted) in [
            ("runtime/default", Some(("RuntimeDefault", ""))),
            ("unconfined", Some(("Unconfined", ""))),
            ("localhost/a", Some(("Localhost", "a"))),
            ("localhost//usr/bin/x", Some(("Localhost", "/usr/bin/x"))),
            ("localhost/", None),
            ("localhost", None),
            ("docker/default", None),
            ("", None),
        ] {
            let read = from_annotation(value).ok();
            let read = read.as_ref().map(|read| (read.r#type.as_str(), read.localhost_profile.as_str()));
            assert_eq!(read, wanted, "{value}");
        }
    }
}
