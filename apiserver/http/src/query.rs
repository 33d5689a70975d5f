//! URL query parameters.

use std::str::FromStr;

use crate::HttpError;

/// The names and values of a query, decoded.
#[derive(Debug, Clone, Default)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Decodes the part of a URL after the `?`.
    #[must_use]
    pub fn parse(text: &str) -> Query {
        Query(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    /// All values of a parameter.
    pub fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// The first value of a parameter; empty if there is none.
    #[must_use]
    pub fn text(&self, name: &str) -> &str {
        self.all(name).next().unwrap_or_default()
    }

    /// Whether a boolean parameter is true. As in Kubernetes, every value except `0` and `false` means true. An absent
    /// parameter is false.
    #[must_use]
    pub fn is_on(&self, name: &str) -> bool {
        self.all(name).next().is_some_and(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
    }

    /// The value of a parameter; `None` if it is absent or empty. `wanted` describes valid values for the error.
    ///
    /// # Errors
    /// When the value cannot be parsed.
    pub fn parsed<T: FromStr>(&self, name: &str, wanted: &str) -> Result<Option<T>, HttpError> {
        let text = Some(self.text(name)).filter(|text| !text.is_empty());
        text.map(|text| text.parse().map_err(|_| HttpError::found(name, text, wanted))).transpose()
    }

    /// The value of a parameter that is a count or a revision; `None` if it is absent or empty.
    ///
    /// # Errors
    /// When the value is negative or is not a whole number.
    pub fn number(&self, name: &str) -> Result<Option<i64>, HttpError> {
        let number = self.parsed::<u64>(name, "a whole number that is not negative")?;
        Ok(number.map(|number| i64::try_from(number).unwrap_or(i64::MAX)))
    }

    /// Whether the request must change nothing.
    ///
    /// # Errors
    /// When `dryRun` has a value other than `All`.
    pub fn is_dry_run(&self) -> Result<bool, HttpError> {
        self.all("dryRun").try_fold(false, |_, value| match value {
            "All" => Ok(true),
            other => Err(HttpError::found("dryRun", other, "All")),
        })
    }
}
