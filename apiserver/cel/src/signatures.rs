//! The signatures of the CEL functions, for the type checker: their names, result types, and invalid arguments.

use kube_cel::cel::common::ast::operators;

use crate::types::{BOOL, INT, STRING, Scalar, Type};

const RETURN_BOOL: &str = "allowed bool contains containsCIDR containsIP endsWith errored hasValue ip.isCanonical isCIDR \
    isCIDRv4 isCIDRv6 isGlobalUnicast isGreaterThan isIP isIPv4 isIPv6 isInteger isLessThan isLinkLocalMulticast \
    isLinkLocalUnicast isLoopback isQuantity isSemver isSorted isURL isUnspecified matches sets.contains \
    sets.equivalent sets.intersects startsWith";
const RETURN_INT: &str = "asInteger compareTo family getDate getDayOfMonth getDayOfWeek getDayOfYear getFullYear \
    getHours getMilliseconds getMinutes getMonth getSeconds indexOf int lastIndexOf major minor patch prefixLength \
    sign size";
const RETURN_STRING: &str = "charAt error find format getEscapedPath getHost getHostname getPort getScheme join \
    jsonpatch.escapeKey lowerAscii reason replace string strings.quote substring trim upperAscii";
const RETURN_OTHERS: &str = "add asApproximateFloat bytes check cidr distinct double duration dyn fieldSelector findAll \
    first flatten getQuery group ip labelSelector last lists.range masked max min name namespace optional.none \
    optional.of optional.ofNonZeroValue optional.unwrap or orValue path quantity resource reverse semver \
    serviceAccount slice sort split sub subresource sum timestamp type uint unwrapOpt url validate value";
/// All functions with these prefixes count as known.
const FAMILIES: [&str; 3] = ["base64.", "format.", "math."];
const TAKE_STRING: &str = "charAt contains endsWith find findAll format lowerAscii matches replace split startsWith \
    substring trim upperAscii";

fn is_in(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

/// The result type of a call. For a method, the first argument is the receiver.
pub(crate) fn result<'a>(name: &str, arguments: &[Type<'a>]) -> Result<Type<'a>, String> {
    if !accepts(name, arguments) {
        let types: Vec<String> = arguments.iter().map(Type::to_string).collect();
        return Err(format!("found no matching overload for '{name}' applied to '({})'", types.join(", ")));
    }

    Ok(match (name, arguments) {
        (operators::CONDITIONAL, [_, one, other]) => one.clone().join(other.clone()),
        (operators::INDEX, [container, _]) => container.element(),
        (operators::OPT_INDEX, [container, _]) => container.element().optional(),
        (operators::NEGATE, [one]) => one.clone(),
        (_, [one, other]) if is_arithmetic(name) && !is_time(one) => one.clone().join(other.clone()),
        _ if is_arithmetic(name) => Type::Dyn,
        // The other operators are the logical ones and the comparisons.
        _ if name.starts_with(['_', '!', '@']) => BOOL,
        ("value", [one]) => one.content(),
        ("orValue", [one, other]) => one.content().join(other.clone()),
        ("double", _) => Type::Scalar(Scalar::Double),
        ("duration", _) => Type::Scalar(Scalar::Duration),
        ("timestamp", _) => Type::Scalar(Scalar::Timestamp),
        ("split" | "findAll", _) => Type::List(STRING.into()),
        _ if is_in(RETURN_BOOL, name) => BOOL,
        _ if is_in(RETURN_INT, name) => INT,
        _ if is_in(RETURN_STRING, name) => STRING,
        _ if is_in(RETURN_OTHERS, name) || FAMILIES.iter().any(|prefix| name.starts_with(prefix)) => Type::Dyn,
        _ => return Err(format!("undeclared reference to '{name}'")),
    })
}

fn is_arithmetic(name: &str) -> bool {
    [operators::ADD, operators::SUBSTRACT, operators::MULTIPLY, operators::DIVIDE, operators::MODULO].contains(&name)
}

fn is_time(one: &Type) -> bool {
    matches!(one, Type::Scalar(scalar) if scalar.is_time())
}

/// False only if the function certainly has no overload for these arguments.
fn accepts(name: &str, arguments: &[Type]) -> bool {
    use operators::{EQUALS, GREATER, GREATER_EQUALS, LESS, LESS_EQUALS, LOGICAL_AND, LOGICAL_NOT, LOGICAL_OR};
    match (name, arguments) {
        (LOGICAL_AND | LOGICAL_OR | LOGICAL_NOT, _) => arguments.iter().all(|one| one.may_be(&["bool"])),
        (operators::CONDITIONAL, [condition, ..]) => condition.may_be(&["bool"]),
        (operators::IN, [_, range]) => range.may_be(&["list", "map"]),
        (
            EQUALS | operators::NOT_EQUALS | LESS | LESS_EQUALS | GREATER | GREATER_EQUALS,
            [Type::Scalar(one), Type::Scalar(other)],
        ) => one == other || one.is_number() && other.is_number(),
        (_, [Type::Scalar(one), Type::Scalar(other)]) if is_arithmetic(name) => {
            one == other || one.is_time() && other.is_time()
        }
        ("size", [one]) => one.may_be(&["string", "bytes", "list", "map"]),
        (_, [target, ..]) if is_in(TAKE_STRING, name) => target.may_be(&["string"]),
        _ => true,
    }
}
