//! HTTP requests and responses as plain values.

use dm_proto::error_text;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

/// A request with its complete body. Path and query are percent-encoded.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub method: &'a str,
    pub path: &'a str,
    pub query: &'a str,
    pub body: &'a [u8],
}

/// A response. An empty body has no content type.
pub struct Response {
    pub status: u16,
    pub content_type: Option<&'static str>,
    pub body: String,
}

impl Request<'_> {
    /// The decoded path parameters, if method and path match. `template` has the form
    /// `/tasks/{name}`.
    pub(crate) fn matches(&self, method: &str, template: &str) -> Option<Vec<(String, String)>> {
        if self.method != method || self.path.split('/').count() != template.split('/').count() {
            return None;
        }

        let mut parameters = Vec::new();
        for (given, expected) in self.path.split('/').zip(template.split('/')) {
            match parameter_name(expected) {
                Some(name) => parameters.push((name.to_owned(), decode(given))),
                None if given == expected => {}
                None => return None,
            }
        }

        Some(parameters)
    }

    pub(crate) fn query_pairs(&self) -> Vec<(String, String)> {
        let query = self.query.replace('+', " ");
        let pairs = query
            .split('&')
            .filter(|it| !it.is_empty())
            .map(|it| it.split_once('=').unwrap_or((it, "")));
        pairs.map(|(name, value)| (decode(name), decode(value))).collect()
    }

    /// An empty body counts as `{}`. The content type is ignored, because scripts for DM use plain
    /// `curl -d`.
    pub(crate) fn json(&self) -> Result<Value, String> {
        if self.body.trim_ascii().is_empty() {
            return Ok(json!({}));
        }
        serde_json::from_slice(self.body).map_err(|error| format!("the body is not JSON: {error}"))
    }

    pub(crate) fn unknown_operation(&self) -> String {
        format!("there is no operation {} {}; see /api/v1/docs", self.method, self.path)
    }
}

impl Response {
    /// DM's `{error_msg, error_code}` for an error text. The code is 0 if the text has none.
    pub fn error(status: u16, text: &str) -> Self {
        Self::json(
            status,
            &json!({"error_msg": text, "error_code": error_text::code(text).unwrap_or(0)}),
        )
    }

    pub(crate) fn empty(status: u16) -> Self {
        Self { status, content_type: None, body: String::new() }
    }

    pub(crate) fn json(status: u16, body: &Value) -> Self {
        Self::json_text(status, format!("{body:#}"))
    }

    pub(crate) fn json_text(status: u16, body: String) -> Self {
        Self { status, content_type: Some("application/json"), body: body + "\n" }
    }

    pub(crate) fn html(body: String) -> Self {
        Self { status: 200, content_type: Some("text/html; charset=utf-8"), body }
    }
}

/// `name` for the path segment `{name}`.
pub(crate) fn parameter_name(segment: &str) -> Option<&str> {
    segment.strip_prefix('{')?.strip_suffix('}')
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
