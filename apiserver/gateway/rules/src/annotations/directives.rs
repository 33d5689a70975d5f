//! Parses an ingress-nginx snippet annotation into nginx configuration directives.

use std::{iter::Peekable, str::Chars};

use super::reader::Parsed;
use crate::text::quoted;

/// The maximum snippet size. Its rules are repeated for each of the Ingress's hosts.
const SNIPPET_BYTES: usize = 16 << 10;

/// A directive name with its arguments and an optional block.
pub(super) struct Directive {
    words: Vec<String>,
    pub block: Option<Vec<Directive>>,
}

impl Directive {
    pub fn words(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).collect()
    }

    pub fn problem(&self, advice: &str) -> String {
        format!("{}: {advice}", quoted(&self.words.join(" ")))
    }
}

/// The error gives the position and a suggested fix.
pub(super) fn parse(text: &str) -> Parsed<Vec<Directive>> {
    if text.len() > SNIPPET_BYTES {
        return Err(format!("its end: write at most {SNIPPET_BYTES} bytes"));
    }
    block(&mut text.chars().peekable(), false)
}

fn block(text: &mut Peekable<Chars<'_>>, is_inner: bool) -> Parsed<Vec<Directive>> {
    let mut all = Vec::new();
    let mut words = Vec::new();
    loop {
        let Some(sign) = text.next() else {
            return if words.is_empty() && !is_inner { Ok(all) } else { Err("its end: add ; or }".to_owned()) };
        };
        match sign {
            ' ' | '\t' | '\r' | '\n' => {}
            '#' => while text.next_if(|next| *next != '\n').is_some() {},
            '}' if is_inner && words.is_empty() => return Ok(all),
            ';' if !words.is_empty() => all.push(Directive { words: std::mem::take(&mut words), block: None }),
            '{' if !is_inner && words.first().is_some_and(|name| name == "location") => {
                all.push(Directive { words: std::mem::take(&mut words), block: Some(block(text, true)?) });
            }
            '{' if words == ["access_by_lua_block"] => {
                words.push(std::iter::from_fn(|| text.next_if(|next| *next != '}')).collect());
                text.next().ok_or("its end: add }")?;
                all.push(Directive { words: std::mem::take(&mut words), block: None });
            }
            ';' | '{' | '}' => {
                words.push(sign.into());
                let advice = "end each directive with one semicolon, and write no other block than a plain location";
                return Err(Directive { words, block: None }.problem(advice));
            }
            first => words.push(word(first, text)),
        }
    }
}

fn word(first: char, text: &mut Peekable<Chars<'_>>) -> String {
    let is_quoted = matches!(first, '"' | '\'');
    let mut word = String::new();
    let mut next = if is_quoted { text.next() } else { Some(first) };
    while let Some(sign) = next.filter(|sign| !is_quoted || *sign != first) {
        match text.next_if(|_| sign == '\\') {
            Some(escaped @ ('"' | '\'' | '\\')) => word.push(escaped),
            Some(other) => word.extend([sign, other]),
            None => word.push(sign),
        }
        next = text.next_if(|next| is_quoted || !matches!(next, ' ' | '\t' | '\r' | '\n' | ';' | '{'));
    }

    word
}
