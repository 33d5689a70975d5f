//! Turns an object in Kubernetes' protobuf encoding into JSON. kubectl and other Go clients send some request bodies in
//! this encoding.
//!
//! The body begins with `k8s\0`. An envelope follows, with apiVersion and kind in field 1, and the object in field 2.

use minipod_proto::api_level::MINOR;
use minipod_proto::base64;
use minipod_proto::v1::{MicroTime, Time};
use prost::encoding::decode_varint;
use serde_json::{Map, Value as Json};

use crate::table::{Field, Message, Shape, Type};

const MAGIC: &[u8] = b"k8s\0";
/// Maximum number of values in a body. It limits memory use: an empty message takes two bytes in protobuf, but about a
/// hundred when decoded.
const MAX_VALUES: usize = 500_000;
/// Maximum nesting of messages. The schema in a CustomResourceDefinition can contain itself.
const MAX_DEPTH: usize = minipod_proto::manifest::MAX_DEPTH;

/// A field's value in protobuf's wire format.
#[derive(Clone, Copy)]
enum Wire<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// The JSON form of an encoded object, with apiVersion and kind.
///
/// # Errors
/// When the bytes are malformed, or have a kind or a field that the supported Kubernetes version does not know.
pub fn to_json(body: &[u8]) -> Result<Json, String> {
    let envelope = body.strip_prefix(MAGIC).ok_or("it does not begin with k8s\\0")?;
    let names = bytes_at(envelope, 1)?;
    let api_version = text(bytes_at(names, 1)?)?;
    let kind = text(bytes_at(names, 2)?)?;
    let message = Message::of_kind(api_version, kind).ok_or("its apiVersion and kind are not known")?;
    let mut object = Map::from_iter([("apiVersion".to_owned(), api_version.into()), ("kind".to_owned(), kind.into())]);
    Decoder { values_left: MAX_VALUES, depth: 0 }.fill(&mut object, message, bytes_at(envelope, 2)?)?;

    let mut object = object.into();
    // Go encodes a non-pointer field even if it is not set, with its zero value.
    crate::defaults::remove_unset(message, &mut object);
    Ok(object)
}

struct Decoder {
    values_left: usize,
    depth: usize,
}

impl Decoder {
    fn fill(&mut self, object: &mut Map<String, Json>, message: &Message, mut bytes: &[u8]) -> Result<(), String> {
        while let Some((number, wire)) = next_field(&mut bytes)? {
            match message.fields.iter().find(|field| field.number == number) {
                Some(field) => self.add(object, field, wire).map_err(|why| format!("{}: {why}", field.name))?,
                // A newer client sends zero values for fields that the supported Kubernetes version does not know. They
                // carry no information.
                None if matches!(wire, Wire::Number(0) | Wire::Bytes([])) => {}
                None => return Err(format!("Kubernetes 1.{MINOR} has no field {number} in {}", message.name)),
            }
        }

        Ok(())
    }

    fn add(&mut self, object: &mut Map<String, Json>, field: &Field, wire: Wire) -> Result<(), String> {
        if let Some(inner) = field.inline().and_then(Message::named) {
            return self.fill(object, inner, wire.bytes()?);
        }

        match field.shape {
            Shape::One => {
                let value = self.value(field, wire)?;
                if !value.is_null() {
                    object.insert(field.name.to_owned(), value);
                }
            }
            Shape::List => {
                let list = object.entry(field.name).or_insert_with(|| Json::Array(Vec::new()));
                list.as_array_mut().ok_or("it comes twice")?.push(self.value(field, wire)?);
            }
            Shape::Map => {
                let key = text(bytes_at(wire.bytes()?, 1)?)?;
                let value = bytes_at(wire.bytes()?, 2)?;
                let map = object.entry(field.name).or_insert_with(|| Map::new().into());
                map.as_object_mut().ok_or("it comes twice")?.insert(key.into(), self.value(field, Wire::Bytes(value))?);
            }
        }

        Ok(())
    }

    fn count(&mut self) -> Result<(), String> {
        self.values_left = self.values_left.checked_sub(1).ok_or_else(|| format!("more than {MAX_VALUES} values"))?;
        Ok(())
    }

    fn value(&mut self, field: &Field, wire: Wire) -> Result<Json, String> {
        self.count()?;
        Ok(match field.value {
            Type::String => text(wire.bytes()?)?.into(),
            Type::Bytes => base64::encode(wire.bytes()?).into(),
            Type::Bool => (wire.number()? != 0).into(),
            Type::Int32 | Type::Int64 => wire.number()?.into(),
            Type::Double => float(f64::from_bits(wire.number()?.cast_unsigned())),
            Type::Time | Type::MicroTime | Type::Json if wire.bytes()?.is_empty() => Json::Null,
            Type::Time => time(wire.bytes()?)?.to_string().into(),
            Type::MicroTime => MicroTime::from(time(wire.bytes()?)?).to_string().into(),
            Type::Quantity => text(bytes_at(wire.bytes()?, 1)?)?.into(),
            // Field 1 is the type: 0 means the number in field 2, anything else means the string in field 3.
            Type::IntOrString if number_at(wire.bytes()?, 1)? == 0 => number_at(wire.bytes()?, 2)?.into(),
            Type::IntOrString => text(bytes_at(wire.bytes()?, 3)?)?.into(),
            Type::Json => serde_json::from_slice(bytes_at(wire.bytes()?, 1)?).map_err(|error| error.to_string())?,
            Type::Strings => {
                let mut bytes = wire.bytes()?;
                let mut strings = Vec::new();
                while let Some((_, wire)) = next_field(&mut bytes)? {
                    self.count()?;
                    strings.push(text(wire.bytes()?)?);
                }
                strings.into()
            }
            Type::Message(_) if self.depth == MAX_DEPTH => return Err(format!("nested more than {MAX_DEPTH} deep")),
            Type::Message(name) => {
                let message = Message::named(name).ok_or(name)?;
                let mut object = Map::new();
                self.depth += 1;
                self.fill(&mut object, message, wire.bytes()?)?;
                self.depth -= 1;
                json_form(message, object)
            }
        })
    }
}

/// The JSON of a decoded message. The messages in a CustomResourceDefinition's schema need special cases, because their
/// JSON differs from their protobuf structure.
fn json_form(message: &Message, mut object: Map<String, Json>) -> Json {
    match message.short_name() {
        "JSONSchemaProps" | "ValidationRule" => {
            object.retain(|name, value| {
                matches!(name.as_str(), "default" | "example") || (value != "" && value != false)
            });
            object.into()
        }
        "JSONSchemaPropsOrArray" | "JSONSchemaPropsOrBool" | "JSONSchemaPropsOrStringArray" => {
            object.swap_remove("schema").or_else(|| object.into_values().next()).unwrap_or_default()
        }
        _ => object.into(),
    }
}

/// Converts a number to JSON as Go does: a whole number has no decimal point.
fn float(number: f64) -> Json {
    serde_json::from_str(&number.to_string()).unwrap_or_default()
}

impl<'a> Wire<'a> {
    fn bytes(self) -> Result<&'a [u8], String> {
        if let Wire::Bytes(bytes) = self { Ok(bytes) } else { Err("found a number, want text or a message".into()) }
    }

    fn number(self) -> Result<i64, String> {
        if let Wire::Number(number) = self {
            Ok(number.cast_signed())
        } else {
            Err("found bytes, want a number".into())
        }
    }
}

/// Reads the next field from an encoded message.
fn next_field<'a>(bytes: &mut &'a [u8]) -> Result<Option<(u32, Wire<'a>)>, String> {
    if bytes.is_empty() {
        return Ok(None);
    }

    let varint = |bytes: &mut &[u8]| decode_varint(bytes).map_err(|_| "a number is broken");
    let key = varint(bytes)?;
    let number = u32::try_from(key >> 3).map_err(|_| "the number of a field is too large")?;
    let wire = match key & 7 {
        0 => Wire::Number(varint(bytes)?),
        1 => {
            let fixed = bytes.split_off(..8).and_then(|fixed| fixed.try_into().ok());
            Wire::Number(u64::from_le_bytes(fixed.ok_or("a number is broken")?))
        }
        2 => {
            let content = usize::try_from(varint(bytes)?).ok().and_then(|length| bytes.split_off(..length));
            Wire::Bytes(content.ok_or("a field is longer than its message")?)
        }
        other => return Err(format!("field {number} has the wire type {other}, want 0, 1 or 2")),
    };
    Ok(Some((number, wire)))
}

/// The last value of a field in an encoded message.
fn field_at(mut bytes: &[u8], wanted: u32) -> Result<Option<Wire<'_>>, String> {
    let mut found = None;
    while let Some((number, wire)) = next_field(&mut bytes)? {
        found = if number == wanted { Some(wire) } else { found };
    }
    Ok(found)
}

fn bytes_at(bytes: &[u8], number: u32) -> Result<&[u8], String> {
    field_at(bytes, number)?.map_or(Ok(&[]), Wire::bytes)
}

fn number_at(bytes: &[u8], number: u32) -> Result<i64, String> {
    field_at(bytes, number)?.map_or(Ok(0), Wire::number)
}

fn text(bytes: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(bytes).map_err(|_| "a text is not UTF-8".into())
}

fn time(bytes: &[u8]) -> Result<Time, String> {
    /// The range of Unix times for the years 1 to 9999, which RFC 3339 can represent.
    const SECONDS: std::ops::Range<i64> = -62_135_596_800..253_402_300_800;
    let seconds = number_at(bytes, 1)?;
    let nanos = i32::try_from(number_at(bytes, 2)?).unwrap_or(-1);
    let is_valid = SECONDS.contains(&seconds) && (0..1_000_000_000).contains(&nanos);
    is_valid.then(|| Time::from_unix(seconds, nanos)).ok_or_else(|| "a time is not in the years 1 to 9999".into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn bytes(number: u8, parts: &[&[u8]]) -> Vec<u8> {
        let mut field = Vec::new();
        prost::encoding::bytes::encode(number.into(), &parts.concat(), &mut field);
        field
    }

    fn number(number: u8, value: i64) -> Vec<u8> {
        let mut field = Vec::new();
        prost::encoding::int64::encode(number.into(), &value, &mut field);
        field
    }

    fn body(kind: &str, fields: &[&[u8]]) -> Vec<u8> {
        let (version, kind) = kind.rsplit_once('/').unwrap_or(("v1", kind));
        [MAGIC, &bytes(1, &[&bytes(1, &[version.as_bytes()]), &bytes(2, &[kind.as_bytes()])]), &bytes(2, fields)]
            .concat()
    }

    /// A pod with the field numbers of `api/core/v1/generated.proto`.
    fn pod() -> Vec<u8> {
        let label = bytes(11, &[&bytes(1, &[b"app"]), &bytes(2, &[b""])]);
        let meta = bytes(1, &[&bytes(1, &[b"web"]), &bytes(2, &[]), &number(7, 0), &bytes(8, &[]), &label]);
        let deleted = bytes(1, &[&bytes(9, &[&number(1, 86_400)])]);
        let limits = bytes(8, &[&bytes(1, &[&bytes(1, &[b"cpu"]), &bytes(2, &[&bytes(1, &[b"1"])])])]);
        let port = bytes(1, &[&number(1, 1), &number(2, 0), &bytes(3, &[b"http"])]);
        let probe = bytes(10, &[&bytes(1, &[&bytes(3, &[&port])]), &number(2, 0)]);
        let container = bytes(2, &[&bytes(1, &[b"app"]), &bytes(4, &[b""]), &limits, &probe]);
        let volume = bytes(1, &[&bytes(1, &[b"data"]), &bytes(2, &[&bytes(2, &[])])]);
        let spec = bytes(2, &[&volume, &container, &number(4, 0), &number(11, 0), &number(25, -5), &number(200, 0)]);
        body("Pod", &[&deleted, &meta, &spec])
    }

    #[test]
    fn a_pod_gets_its_json_form() {
        let container = json!({"name": "app", "args": [""], "resources": {"limits": {"cpu": "1"}},
            "livenessProbe": {"tcpSocket": {"port": "http"}}});
        let spec = json!({"volumes": [{"name": "data", "emptyDir": {}}], "containers": [container],
            "terminationGracePeriodSeconds": 0, "priority": -5});
        let metadata = json!({"name": "web", "labels": {"app": ""}});
        assert_eq!(to_json(&pod()), Ok(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})));
    }

    #[test]
    fn a_zero_in_a_request_is_a_value() {
        let options = [number(1, 0), number(3, 0)].concat();
        let eviction = bytes(2, &[&options]);
        let token = bytes(2, &[&number(4, 0)]);
        for (kind, fields, pointer, want) in [
            ("DeleteOptions", &options, "/gracePeriodSeconds", json!(0)),
            ("apps/v1/DeleteOptions", &options, "/orphanDependents", json!(false)),
            ("policy/v1/Eviction", &eviction, "/deleteOptions/gracePeriodSeconds", json!(0)),
            ("autoscaling/v1/HorizontalPodAutoscaler", &bytes(2, &[&number(2, 0)]), "/spec/minReplicas", json!(0)),
            ("authentication.k8s.io/v1/TokenRequest", &token, "/spec/expirationSeconds", json!(0)),
        ] {
            assert_eq!(to_json(&body(kind, &[fields])).expect(kind).pointer(pointer), Some(&want), "{kind}");
            assert_eq!(to_json(&body(kind, &[])).expect(kind).pointer(pointer), None, "{kind}");
        }
    }

    #[test]
    fn the_newest_fields_have_their_json_form() {
        let mutation = bytes(4, &[&bytes(2, &[b"JSONPatch"]), &bytes(4, &[&bytes(1, &[b"[]"])])]);
        let variable = bytes(3, &[&bytes(1, &[b"a"]), &bytes(2, &[b"1"])]);
        let image = bytes(5, &[&bytes(1, &[&bytes(1, &[b"a@sha256:0"])])]);
        let numbers = bytes(2, &[&bytes(1, &[b"a"]), &bytes(2, &[&number(6, 0), &number(6, 2)])]);
        let factor = bytes(13, &[&bytes(1, &[b"cpu"]), &bytes(2, &[&bytes(2, &[&bytes(1, &[b"2"])])])]);

        for (kind, fields, pointer, want) in [
            (
                "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy",
                bytes(2, &[&variable, &mutation, &bytes(7, &[])]),
                "/spec",
                json!({"variables": [{"name": "a", "expression": "1"}],
                    "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": "[]"}}]}),
            ),
            (
                "admissionregistration.k8s.io/v1/MutatingAdmissionPolicyBinding",
                bytes(2, &[&bytes(1, &[b"a"]), &bytes(2, &[&bytes(1, &[b"b"])])]),
                "/spec",
                json!({"policyName": "a", "paramRef": {"name": "b"}}),
            ),
            ("Pod", bytes(2, &[&bytes(43, &[&bytes(1, &[b"a"])])]), "/spec/schedulingGroup/podGroupName", json!("a")),
            (
                "Pod",
                bytes(3, &[&bytes(8, &[&bytes(12, &[&image])])]),
                "/status/containerStatuses/0/volumeMounts/0/volumeStatus/image/imageRef",
                json!("a@sha256:0"),
            ),
            (
                "resource.k8s.io/v1/ResourceSlice",
                bytes(2, &[&bytes(6, &[&numbers, &factor])]),
                "/spec/devices/0",
                json!({"attributes": {"a": {"ints": [0, 2]}},
                    "nodeAllocatableResourceMappings": {"cpu": {"allocationMultiplier": "2"}}}),
            ),
            (
                "storage.k8s.io/v1/CSIDriver",
                bytes(2, &[&number(11, 0)]),
                "/spec/preventPodSchedulingIfMissing",
                json!(false),
            ),
        ] {
            assert_eq!(to_json(&body(kind, &[&fields])).expect(kind).pointer(pointer), Some(&want), "{kind}");
        }

        assert!(Message::of_kind("admissionregistration.k8s.io/v1beta1", "MutatingAdmissionPolicy").is_none());
    }

    #[test]
    fn invalid_bodies_are_reported() {
        let many = bytes(1, &[&bytes(14, &[]).repeat(MAX_VALUES)]);
        for (body, why) in [
            (b"{}".to_vec(), "does not begin"),
            (body("Pot", &[]), "not known"),
            (body("Pod", &[&bytes(2, &[&number(200, 1)])]), "spec: Kubernetes 1.36 has no field 200"),
            (body("Pod", &[&number(1, 1)]), "metadata: found a number"),
            (body("Pod", &[&bytes(1, &[&bytes(8, &[&number(1, i64::MAX)])])]), "years"),
            (body("Pod", &[&[0x0a, 9, 1]]), "longer"),
            (body("Pod", &[&many]), "more than"),
        ] {
            assert!(to_json(&body).is_err_and(|error| error.contains(why)), "{why}");
        }
    }

    #[test]
    fn changed_bytes_give_an_object_or_an_error() {
        let mut random = fastrand::Rng::with_seed(21);
        let mut errors = 0;
        for _ in 0..5_000 {
            let mut body = pod();
            let at = random.usize(..body.len());
            body[at] = random.u8(..);
            match to_json(&body) {
                Ok(object) => assert!(object["kind"].is_string(), "{object}"),
                Err(_) => errors += 1,
            }
        }

        assert!((1_000..4_900).contains(&errors), "{errors}");
    }
}
