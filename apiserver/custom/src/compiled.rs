//! Caches the compiled patterns and CEL rules of a CustomResourceDefinition's schema.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use regex::Regex;

use crate::cel::{Expression, pattern};

/// Compiled patterns and rules, keyed by source text. Each is compiled on first use.
#[derive(Debug, Default)]
pub struct Compiled {
    patterns: Memo<Regex>,
    rules: Memo<Expression>,
}

type Memo<T> = Mutex<HashMap<String, Result<Arc<T>, String>>>;

impl Compiled {
    pub fn pattern(&self, source: &str) -> Result<Arc<Regex>, String> {
        remembered(&self.patterns, source, pattern::compile_for_schema)
    }

    pub fn rule(&self, source: &str) -> Result<Arc<Expression>, String> {
        remembered(&self.rules, source, Expression::compile)
    }
}

fn remembered<T>(memo: &Memo<T>, source: &str, compile: impl Fn(&str) -> Result<T, String>) -> Result<Arc<T>, String> {
    let mut known = memo.lock().unwrap_or_else(PoisonError::into_inner);
    known.entry(source.to_owned()).or_insert_with(|| compile(source).map(Arc::new)).clone()
}
