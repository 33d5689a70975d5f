//! The constant defaults that a PodSpec gets both in a Pod and in a template. [`crate::defaults`] sets them in Pods,
//! and `minipod-kube-schema` sets them in the JSON of templates.
//!
//! A change here alters template hashes, so workloads would replace their pods on upgrade.

use crate::v1;

/// The default of one field.
#[derive(Debug, Clone, Copy)]
pub struct FieldDefault {
    /// The name of the message in `core.v1`, such as `PodSpec`.
    pub message: &'static str,
    /// The name of the field in JSON.
    pub field: &'static str,
    /// The value as JSON text.
    pub json: &'static str,
}

pub(crate) trait SetDefaults {
    /// Sets the constant defaults of the message's own fields.
    fn set_defaults(&mut self);
}

impl<T: SetDefaults> SetDefaults for Option<T> {
    fn set_defaults(&mut self) {
        self.iter_mut().for_each(T::set_defaults);
    }
}

/// Generates [`ALL`] and the implementations of `SetDefaults` from one table, so that a Pod needs no conversion to
/// JSON.
macro_rules! defaults {
    ($($type:ident $message:literal { $($member:ident $field:literal = $value:literal),* $(,)? })*) => {
        /// All the defaults.
        pub const ALL: &[FieldDefault] =
            &[$($(FieldDefault { message: $message, field: $field, json: stringify!($value) },)*)*];

        $(impl SetDefaults for v1::$type {
            fn set_defaults(&mut self) {
                $(self.$member.set_if_unset($value);)*
            }
        })*
    };
}

defaults! {
    PodSpec "PodSpec" {
        restart_policy "restartPolicy" = "Always",
        dns_policy "dnsPolicy" = "ClusterFirst",
        scheduler_name "schedulerName" = "default-scheduler",
        termination_grace_period_seconds "terminationGracePeriodSeconds" = 30,
    }
    Container "Container" {
        termination_message_path "terminationMessagePath" = "/dev/termination-log",
        termination_message_policy "terminationMessagePolicy" = "File",
    }
    EphemeralContainer "EphemeralContainer" {
        termination_message_path "terminationMessagePath" = "/dev/termination-log",
        termination_message_policy "terminationMessagePolicy" = "File",
    }
    ContainerPort "ContainerPort" { protocol "protocol" = "TCP" }
    Probe "Probe" {
        timeout_seconds "timeoutSeconds" = 1,
        period_seconds "periodSeconds" = 10,
        success_threshold "successThreshold" = 1,
        failure_threshold "failureThreshold" = 3,
    }
    HttpGetAction "HTTPGetAction" { path "path" = "/", scheme "scheme" = "HTTP" }
    GrpcAction "GRPCAction" { service "service" = "" }
    ObjectFieldSelector "ObjectFieldSelector" { api_version "apiVersion" = "v1" }
    ResourceFieldSelector "ResourceFieldSelector" { divisor "divisor" = "0" }
    ServiceAccountTokenProjection "ServiceAccountTokenProjection" { expiration_seconds "expirationSeconds" = 3600 }
    // 420 is the file mode 0644. JSON has no octal numbers.
    ConfigMapVolumeSource "ConfigMapVolumeSource" { default_mode "defaultMode" = 420 }
    SecretVolumeSource "SecretVolumeSource" { default_mode "defaultMode" = 420 }
    DownwardApiVolumeSource "DownwardAPIVolumeSource" { default_mode "defaultMode" = 420 }
    ProjectedVolumeSource "ProjectedVolumeSource" { default_mode "defaultMode" = 420 }
}

/// A field that is unset when it is empty, 0 or `None`.
pub(crate) trait SetIfUnset<Value> {
    fn set_if_unset(&mut self, value: Value);
}

impl SetIfUnset<&str> for String {
    fn set_if_unset(&mut self, value: &str) {
        if self.is_empty() {
            value.clone_into(self);
        }
    }
}

impl SetIfUnset<i32> for i32 {
    fn set_if_unset(&mut self, value: i32) {
        if *self == 0 {
            *self = value;
        }
    }
}

impl<T: From<Value>, Value> SetIfUnset<Value> for Option<T> {
    fn set_if_unset(&mut self, value: Value) {
        self.get_or_insert_with(|| value.into());
    }
}
