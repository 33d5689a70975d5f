//! The CEL types that the type checker infers. `Dyn` represents any type that it cannot determine.

use std::fmt;

use serde_json::Value as Json;

use crate::json::field_schema;

#[derive(Clone, Debug)]
pub(crate) enum Type<'a> {
    Dyn,
    /// The elements of an empty list.
    Nothing,
    Scalar(Scalar),
    List(Box<Type<'a>>),
    /// A map with values of this type.
    Map(Box<Type<'a>>),
    Optional(Box<Type<'a>>),
    Object {
        schema: &'a Json,
        role: Role,
    },
    /// A message that a MutatingAdmissionPolicy constructs, with its type name. All nested types of `Object` share one
    /// name here.
    Message(&'static str),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Scalar {
    Bool,
    Int,
    UInt,
    Double,
    String,
    Bytes,
    Duration,
    Timestamp,
}

/// Resources and their metadata have some fields that their schema need not list.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Role {
    Plain,
    Resource,
    Metadata,
}

pub(crate) const BOOL: Type = Type::Scalar(Scalar::Bool);
pub(crate) const INT: Type = Type::Scalar(Scalar::Int);
pub(crate) const STRING: Type = Type::Scalar(Scalar::String);

impl Scalar {
    pub(crate) fn is_number(self) -> bool {
        matches!(self, Scalar::Int | Scalar::UInt | Scalar::Double)
    }

    pub(crate) fn is_time(self) -> bool {
        matches!(self, Scalar::Duration | Scalar::Timestamp)
    }
}

impl<'a> Type<'a> {
    /// The type of the values that an OpenAPI schema describes.
    pub(crate) fn of(schema: &'a Json, is_resource: bool) -> Type<'a> {
        let others = &schema["additionalProperties"];
        Type::Scalar(match (schema["type"].as_str().unwrap_or_default(), schema["format"].as_str()) {
            _ if schema["x-kubernetes-int-or-string"] == true => return Type::Dyn,
            ("array", _) => return Type::List(Type::of(&schema["items"], false).into()),
            ("object", _) if others.is_object() => return Type::Map(Type::of(others, false).into()),
            ("object", _) if *others != true => {
                let is_resource = is_resource || schema["x-kubernetes-embedded-resource"] == true;
                return Type::Object { schema, role: if is_resource { Role::Resource } else { Role::Plain } };
            }
            ("string", Some("byte")) => Scalar::Bytes,
            ("string", Some("duration")) => Scalar::Duration,
            ("string", Some("date" | "date-time")) => Scalar::Timestamp,
            ("string", _) => Scalar::String,
            ("boolean", _) => Scalar::Bool,
            ("integer", _) => Scalar::Int,
            ("number", _) => Scalar::Double,
            _ => return Type::Dyn,
        })
    }

    /// The type of `value.name`.
    pub(crate) fn field(&self, name: &str) -> Result<Type<'a>, String> {
        match self {
            Type::Dyn | Type::Nothing | Type::Message(_) => Ok(Type::Dyn),
            Type::Map(values) => Ok((**values).clone()),
            Type::Optional(inner) => Ok(inner.field(name)?.optional()),
            Type::Object { schema, role } => match (role, name) {
                (Role::Resource, "apiVersion" | "kind") | (Role::Metadata, "name" | "generateName") => Ok(STRING),
                (Role::Resource, "metadata") => {
                    Ok(Type::Object { schema: &schema["properties"]["metadata"], role: Role::Metadata })
                }
                _ => field_schema(schema, name)
                    .map(|field| Type::of(field, false))
                    .ok_or_else(|| format!("undefined field '{name}'")),
            },
            Type::Scalar(_) | Type::List(_) => Err(format!("type '{self}' does not support field selection")),
        }
    }

    /// The type of `value[key]`.
    pub(crate) fn element(&self) -> Type<'a> {
        match self {
            Type::List(inner) | Type::Map(inner) if inner.name().is_some() => (**inner).clone(),
            Type::Optional(inner) => inner.element().optional(),
            _ => Type::Dyn,
        }
    }

    pub(crate) fn optional(self) -> Type<'a> {
        if matches!(self, Type::Optional(_)) { self } else { Type::Optional(self.into()) }
    }

    /// The type of the value within an optional value.
    pub(crate) fn content(&self) -> Type<'a> {
        if let Type::Optional(inner) = self { (**inner).clone() } else { Type::Dyn }
    }

    /// A type that holds the values of both types.
    pub(crate) fn join(self, other: Type<'a>) -> Type<'a> {
        match (self, other) {
            (Type::Nothing, one) | (one, Type::Nothing) => one,
            (Type::Scalar(one), Type::Scalar(other)) if one == other => Type::Scalar(one),
            (Type::Message(one), Type::Message(other)) if one == other => Type::Message(one),
            (Type::List(one), Type::List(other)) => Type::List(one.join(*other).into()),
            (Type::Map(one), Type::Map(other)) => Type::Map(one.join(*other).into()),
            (Type::Optional(one), Type::Optional(other)) => Type::Optional(one.join(*other).into()),
            (Type::Object { schema, role }, Type::Object { schema: other, .. }) if std::ptr::eq(schema, other) => {
                Type::Object { schema, role }
            }
            _ => Type::Dyn,
        }
    }

    /// The name without the type's parameter; `None` if the type is not known.
    pub(crate) fn name(&self) -> Option<&'static str> {
        Some(match self {
            Type::Dyn | Type::Nothing => return None,
            Type::Scalar(Scalar::Bool) => "bool",
            Type::Scalar(Scalar::Int) => "int",
            Type::Scalar(Scalar::UInt) => "uint",
            Type::Scalar(Scalar::Double) => "double",
            Type::Scalar(Scalar::String) => "string",
            Type::Scalar(Scalar::Bytes) => "bytes",
            Type::Scalar(Scalar::Duration) => "duration",
            Type::Scalar(Scalar::Timestamp) => "timestamp",
            Type::List(_) => "list",
            Type::Map(_) => "map",
            Type::Optional(_) => "optional_type",
            Type::Object { .. } => "object",
            Type::Message(name) => name,
        })
    }

    /// Whether a value of this type may have one of the types with these names.
    pub(crate) fn may_be(&self, names: &[&str]) -> bool {
        self.name().is_none_or(|name| names.contains(&name))
    }
}

impl fmt::Display for Type<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name().unwrap_or("dyn"))?;
        match self {
            Type::List(inner) | Type::Optional(inner) => write!(f, "({inner})"),
            _ => Ok(()),
        }
    }
}
