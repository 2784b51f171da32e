//! The connection settings of one server, as entered in a form.

use dm_config::db::{DbConfig, Password, raw::Db};
use dm_model::error::{Report, Retry};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::{
    code::{BAD_URL, refusal},
    url::{DatabaseUrl, TLS_FILES},
};

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-').remove(b'.');

/// Empty fields are unset. `Debug` hides the secrets.
#[derive(Debug, Clone, Default)]
pub struct Login {
    /// `host` or `host:port`.
    pub address: String,
    pub user: String,
    pub password: Password,
    /// As `ssl-mode` in a URL.
    pub tls_mode: String,
    pub ca_pem: String,
    pub cert_pem: String,
    pub key_pem: Password,
}

impl Login {
    /// Takes over a submitted form. Forms never show secrets, so an empty one keeps its value,
    /// unless it would then be sent to another server or account.
    pub fn update(&mut self, mut typed: Self) {
        // A pasted URL may contain a password, and the address is shown again.
        if typed.address.contains(['@', '/', '?']) {
            typed.address.clear();
        }

        if (&typed.address, &typed.user) == (&self.address, &self.user) {
            if typed.password.0.is_empty() {
                typed.password = self.password.clone();
            }
            if typed.key_pem.0.is_empty() && typed.cert_pem == self.cert_pem {
                typed.key_pem = self.key_pem.clone();
            }
        }

        *self = typed;
    }

    /// The settings for a connection, with the password as it was entered.
    ///
    /// # Errors
    /// [`BAD_URL`], or the TLS settings contradict each other.
    pub fn config(&self) -> Result<DbConfig, Report> {
        let invalid = |problem: &str| refusal(BAD_URL, format!("the connection {problem}"));
        let url = DatabaseUrl::parse(&self.url(0, "")).map_err(invalid)?;
        let setting = |(key, value): &(&str, Value)| match self.pem(key) {
            "" => ((*key).to_owned(), value.clone()),
            pem => (format!("{key}-bytes"), json!(pem.as_bytes())),
        };

        let security: Value = url.security.iter().map(setting).collect();
        let db = json!({
            "host": url.host,
            "user": url.user,
            "password": self.password.0,
            "ssl-mode": url.disables_tls.then_some("DISABLED"),
            "security": security,
        });

        let db: Db = serde_json::from_value(db).map_err(|_| invalid("has invalid settings"))?;
        db.resolve("connection", url.port, None, None)
            .map_err(|error| Report::of(&error, Retry::Never))
    }

    /// The URL without the password. It names the TLS files after `server_idx`.
    pub(super) fn url(&self, server_idx: usize, database: &str) -> String {
        let encode = |text: &str| utf8_percent_encode(text, ENCODED).to_string();
        let mode =
            (!self.tls_mode.is_empty()).then(|| format!("ssl-mode={}", encode(&self.tls_mode)));
        let files = TLS_FILES.into_iter().filter(|key| !self.pem(key).is_empty());
        let query: Vec<_> = mode
            .into_iter()
            .chain(files.map(|key| format!("{key}={key}-{}.pem", server_idx + 1)))
            .collect();

        let url = format!(
            "mysql://{}@{}/{}?{}",
            encode(&self.user),
            self.address,
            encode(database),
            query.join("&")
        );

        url.trim_end_matches(['/', '?']).to_owned()
    }

    pub(super) fn pem(&self, key: &str) -> &str {
        match key {
            "ssl-ca" => &self.ca_pem,
            "ssl-cert" => &self.cert_pem,
            "ssl-key" => &self.key_pem.0,
            _ => "",
        }
    }
}
