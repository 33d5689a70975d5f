//! The OpenAPI string formats that Kubernetes validates in custom resources.

use std::net::Ipv6Addr;

use minipod_proto::{base64, names, v1::Time};

use crate::cel;

/// Whether a string matches a format. An unknown format matches every string.
pub fn has_format(format: &str, text: &str) -> bool {
    match format.replace('-', "").as_str() {
        "bsonobjectid" => is_hex(text, &[24]),
        "byte" => !text.is_empty() && base64::decode(text).is_some(),
        "cidr" => is_cidr(text),
        "creditcard" => is_card_number(&digits(text)),
        "date" => is_date(text),
        "datetime" => is_date_time(&text.to_ascii_lowercase()),
        "duration" => cel::is_duration(text),
        "email" => is_email(text),
        "hexcolor" => is_hex(text.strip_prefix('#').unwrap_or(text), &[3, 6]),
        "hostname" => is_hostname(text),
        "ipv4" => is_ipv4(text) || text.contains('.') && text.parse::<Ipv6Addr>().is_ok(),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "isbn" => is_isbn(text, 10) || is_isbn(text, 13),
        "isbn10" => is_isbn(text, 10),
        "isbn13" => is_isbn(text, 13),
        "k8slongname" => names::dns_subdomain(text).is_ok(),
        "k8sshortname" => names::dns_label(text).is_ok(),
        "mac" => is_mac(text),
        "rgbcolor" => is_rgb_color(text),
        "ssn" => text.split(['-', ' ']).map(str::len).eq([3, 2, 4]) && digits(text).len() == 9,
        "uri" => cel::is_url(text),
        "uuid" => uuid_digits(text).is_some(),
        "uuid3" => uuid_digits(text).is_some_and(|hex| hex[12] == b'3'),
        "uuid4" => uuid_digits(text).is_some_and(|hex| hex[12] == b'4' && b"89ab".contains(&hex[16])),
        "uuid5" => uuid_digits(text).is_some_and(|hex| hex[12] == b'5' && b"89ab".contains(&hex[16])),
        _ => true,
    }
}

fn is_hex(text: &str, lengths: &[usize]) -> bool {
    lengths.contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether a string is an unsigned number no greater than `most`.
fn is_number(text: &str, most: u32) -> bool {
    !text.starts_with('+') && text.parse::<u32>().is_ok_and(|number| number <= most)
}

fn digits(text: &str) -> Vec<u32> {
    text.chars().filter_map(|it| it.to_digit(10)).collect()
}

/// Kubernetes allows leading zeros.
fn is_ipv4(text: &str) -> bool {
    text.split('.').count() == 4 && text.split('.').all(|part| is_number(part, 255))
}

fn is_cidr(text: &str) -> bool {
    text.split_once('/').is_some_and(|(address, bits)| {
        is_ipv4(address) && is_number(bits, 32) || address.parse::<Ipv6Addr>().is_ok() && is_number(bits, 128)
    })
}

fn is_date(text: &str) -> bool {
    format!("{text}T00:00:00Z").parse::<Time>().is_ok()
}

/// `text` is in lower case.
fn is_date_time(text: &str) -> bool {
    let has_numbers = |text: &str, limits: &[u32]| {
        text.split(':').count() == limits.len()
            && text.split(':').zip(limits).all(|(part, most)| part.len() == 2 && is_number(part, *most))
    };

    let Some((date, time)) = text.split_once('t') else { return false };
    let with_offset = || time.rsplit_once(['+', '-']).filter(|(_, offset)| has_numbers(offset, &[99, 99]));
    let Some(time) = time.strip_suffix('z').or_else(|| Some(with_offset()?.0)) else { return false };
    let (time, fraction) = time.split_once(['.', ',']).unwrap_or((time, "0"));
    let is_fraction = !fraction.is_empty() && fraction.bytes().all(|byte| byte.is_ascii_digit());
    is_date(date) && has_numbers(time, &[23, 59, 59]) && is_fraction
}

/// An address, alone or as in `Anna <anna@example.com>`.
fn is_email(text: &str) -> bool {
    let is_atom = |atom: &str| {
        !atom.is_empty() && !atom.contains(|it: char| it.is_ascii_control() || " ()<>[]:;@\\,\"".contains(it))
    };
    let text = text.trim();
    let text = text.strip_suffix(')').and_then(|rest| rest.rsplit_once('(')).map_or(text, |(rest, _)| rest.trim());
    let address = text.strip_suffix('>').and_then(|rest| rest.rsplit_once('<')).map_or(text, |(_, address)| address);
    let is_enclosed = |part: &str, open, close| part.len() > 2 && part.starts_with(open) && part.ends_with(close);
    address.rsplit_once('@').is_some_and(|(user, domain)| {
        (user.split('.').all(is_atom) || is_enclosed(user, '"', '"'))
            && (domain.split('.').all(is_atom) || is_enclosed(domain, '[', ']'))
    })
}

fn is_hostname(text: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-$+<=>^`|~".contains(it) || !it.is_ascii();
    let is_label =
        |label: &str| (1..=63).contains(&label.len()) && label.chars().all(is_allowed) && !label.starts_with('-');
    let has_right_end = text.rsplit_once('.').is_none_or(|(rest, last)| {
        last.len() > 1 && last.chars().all(char::is_alphabetic) && rest.split('.').all(|label| !label.ends_with('-'))
    });
    text.len() <= 255 && text.split('.').all(is_label) && has_right_end
}

fn is_mac(text: &str) -> bool {
    [(':', 2), ('-', 2), ('.', 4)].into_iter().any(|(separator, length)| {
        let digits = text.split(separator).count() * length;
        [12, 16, 40].contains(&digits) && text.split(separator).all(|group| is_hex(group, &[length]))
    })
}

fn is_rgb_color(text: &str) -> bool {
    let parts = text.strip_prefix("rgb(").and_then(|rest| rest.strip_suffix(')'));
    parts.is_some_and(|parts| parts.split(',').count() == 3 && parts.split(',').all(|one| is_number(one.trim(), 255)))
}

/// The 32 digits of a UUID, in lower case. Each of its dashes may be left out.
fn uuid_digits(text: &str) -> Option<Vec<u8>> {
    let mut rest = text;
    let mut hex = String::new();
    for length in [8, 4, 4, 4] {
        let (group, tail) = rest.split_at_checked(length)?;
        hex.push_str(group);
        rest = tail.strip_prefix('-').unwrap_or(tail);
    }
    hex.push_str(rest);
    is_hex(&hex, &[32]).then(|| hex.to_ascii_lowercase().into_bytes())
}

fn is_isbn(text: &str, length: usize) -> bool {
    let signs = text.chars().filter(|it| *it != '-' && !it.is_whitespace()).enumerate();
    let values =
        signs.map(|(index, it)| if it == 'X' && index == 9 && length == 10 { Some(10) } else { it.to_digit(10) });
    let Some(values) = values.collect::<Option<Vec<u32>>>().filter(|values| values.len() == length) else {
        return false;
    };

    match length {
        10 => (1..).zip(values).map(|(weight, value)| weight * value).sum::<u32>().is_multiple_of(11),
        _ => [1, 3].iter().cycle().zip(values).map(|(weight, value)| weight * value).sum::<u32>().is_multiple_of(10),
    }
}

/// The Luhn checksum.
fn is_card_number(digits: &[u32]) -> bool {
    let weighted = digits.iter().rev().zip([1, 2].iter().cycle()).map(|(digit, weight)| digit * weight);
    (13..=16).contains(&digits.len()) && weighted.map(|it| it / 10 + it % 10).sum::<u32>().is_multiple_of(10)
}
