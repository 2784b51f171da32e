//! The console's addresses. Names are query parameters, because a browser would normalise a task
//! named `..` in a path.

use std::fmt;

/// The fields of a query string or a submitted form, in their order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Params(Vec<(String, String)>);

impl Params {
    /// Decodes `application/x-www-form-urlencoded`. Invalid UTF-8 is replaced.
    pub fn parse(encoded: &[u8]) -> Self {
        Self(form_urlencoded::parse(encoded).into_owned().collect())
    }

    /// The first value of a field; empty if it is absent.
    pub fn get(&self, name: &str) -> &str {
        self.iter().find(|(key, _)| *key == name).map_or("", |(_, value)| value)
    }

    /// Whether a field has a non-empty value.
    pub fn has(&self, name: &str) -> bool {
        !self.get(name).is_empty()
    }

    /// All names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Replaces a field. An empty value removes it.
    pub fn set(&mut self, name: &str, value: &str) {
        self.0.retain(|(key, _)| key != name);
        if !value.is_empty() {
            self.0.push((name.to_owned(), value.to_owned()));
        }
    }
}

/// An address below `/dashboard/`. The default is the overview.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Url {
    /// The path after `/dashboard/`.
    pub page: String,
    pub params: Params,
}

impl Url {
    /// A page without parameters.
    pub fn new(page: &str) -> Self {
        Self { page: page.to_owned(), params: Params::default() }
    }

    /// A tab of a task's page; the empty tab is the summary.
    pub fn task(name: &str, tab: &str) -> Self {
        Self::new("task").with("name", name).with("tab", tab)
    }

    /// Parses a path with its query. Returns `None` unless it is in the console, so the result is a
    /// safe redirect.
    pub fn parse(text: &str) -> Option<Self> {
        let (path, query) = text.split_once('?').unwrap_or((text, ""));
        let page = path.strip_prefix("/dashboard/")?;
        let is_plain = page.bytes().all(|byte| byte.is_ascii_lowercase() || b"/-".contains(&byte));
        is_plain.then(|| Self { page: page.to_owned(), params: Params::parse(query.as_bytes()) })
    }

    /// A copy with a parameter replaced, or removed if `value` is empty.
    pub fn with(&self, name: &str, value: &str) -> Self {
        let mut url = self.clone();
        url.params.set(name, value);
        url
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(self.params.iter())
            .finish();
        write!(f, "/dashboard/{}{}{query}", self.page, if query.is_empty() { "" } else { "?" })
    }
}
