//! `mysql://user:password@host:port/database?ssl-mode=…`, after "Connecting to the Server Using
//! URI-Like Strings or Key-Value Pairs" in the MySQL manual.
//!
//! Unlike in RFC 3986, the login ends at the last `@`, so that a pasted password may contain `@`,
//! `/`, `?` and `#`. Errors quote no part of the URL: in a malformed one, any part may be the
//! password.

use dm_config::{
    SourceConfig,
    db::{DbConfig, ExternalPassword, Password, addresses},
};
use percent_encoding::percent_decode_str;

pub(crate) const TLS_FILES: [&str; 3] = ["ssl-ca", "ssl-cert", "ssl-key"];

/// A server and the login to it. `Debug` hides the password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseUrl {
    pub user: String,
    /// `None` if the URL has none; `user:@host` is an empty password.
    pub password: Option<Password>,
    /// The parameter `password-env` or `password-file`.
    pub external_password: Option<ExternalPassword>,
    pub(crate) enable_cleartext_plugin: bool,
    pub(crate) accept_invoker_functions: bool,
    pub(crate) accept_unencrypted_tables: bool,
    /// Without the brackets of an IPv6 address. Several addresses stay as they were written.
    pub host: String,
    pub port: u16,
    /// A name, or in a source URL a wildcard pattern.
    pub database: Option<String>,
    pub(crate) security: Security,
    /// `ssl-mode=DISABLED`.
    pub(crate) disables_tls: bool,
}

/// The keys and values of `security` in a source or task file.
type Security = Vec<(&'static str, serde_json::Value)>;

impl DatabaseUrl {
    /// The error continues the sentence "the URL …".
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let rest = ["mysql://", "mariadb://", "tidb://"]
            .iter()
            .find_map(|scheme| text.strip_prefix(scheme));
        let (login, rest) = rest
            .ok_or("does not begin with mysql://")?
            .rsplit_once('@')
            .ok_or("has no user@host")?;

        // Otherwise the part of such a password after an `@` would be taken for the host, and
        // printed.
        if ["?password=", "&password="].iter().any(|parameter| login.contains(parameter)) {
            return Err("has the password as a parameter, not as user:password@host");
        }

        let (user, password) =
            login.split_once(':').map_or((login, None), |(user, password)| (user, Some(password)));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (address, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match addresses::parse(address, SourceConfig::DEFAULT_PORT)?[..] {
            [only] => only,
            _ => (address, SourceConfig::DEFAULT_PORT),
        };

        if user.is_empty() {
            return Err("has no user");
        }

        let mut url = Self {
            user: decode(user)?,
            password: password.map(decode).transpose()?.map(Password),
            host: host.to_owned(),
            port,
            database: Some(decode(database.trim_end_matches('/'))?).filter(|name| !name.is_empty()),
            external_password: None,
            enable_cleartext_plugin: false,
            accept_invoker_functions: false,
            accept_unencrypted_tables: false,
            security: Security::new(),
            disables_tls: false,
        };
        url.set_parameters(query)?;

        Ok(url)
    }

    fn set_parameters(&mut self, query: &str) -> Result<(), &'static str> {
        let mut tls = Vec::new();
        for parameter in query.split_terminator('&') {
            let pair = parameter.split_once('=').filter(|(_, value)| !value.is_empty());
            match pair.ok_or("has a parameter without a value")? {
                ("password-env" | "password-file", _)
                    if self.password.is_some() || self.external_password.is_some() =>
                {
                    return Err("has more than one of a password, password-env and password-file");
                }
                ("password-env", name) => {
                    self.external_password = Some(ExternalPassword::Env(decode(name)?))
                }
                ("password-file", path) => {
                    self.external_password = Some(ExternalPassword::File(decode(path)?))
                }
                ("enable-cleartext-plugin", value) => {
                    self.enable_cleartext_plugin = value
                        .parse()
                        .map_err(|_| "needs true or false for enable-cleartext-plugin")?;
                }
                ("accept-invoker-functions", value) => {
                    self.accept_invoker_functions = value
                        .parse()
                        .map_err(|_| "needs true or false for accept-invoker-functions")?;
                }
                ("accept-unencrypted-tables", value) => {
                    self.accept_unencrypted_tables = value
                        .parse()
                        .map_err(|_| "needs true or false for accept-unencrypted-tables")?;
                }
                other => tls.push(other),
            }
        }

        self.security = security(&tls)?;
        let mode = tls.iter().rfind(|(key, _)| *key == "ssl-mode");
        self.disables_tls = mode.is_some_and(|(_, mode)| mode.eq_ignore_ascii_case("DISABLED"));

        Ok(())
    }

    /// `host:port`.
    pub fn address(&self) -> String {
        DbConfig { host: self.host.clone(), port: self.port, ..DbConfig::default() }.address()
    }
}

fn decode(text: &str) -> Result<String, &'static str> {
    percent_decode_str(text)
        .decode_utf8()
        .map(Into::into)
        .map_err(|_| "has a `%` that must be written as %25")
}

fn security(parameters: &[(&str, &str)]) -> Result<Security, &'static str> {
    let mut security = Security::new();
    let mut mode = None;
    for &(key, value) in parameters {
        match TLS_FILES.into_iter().find(|known| *known == key) {
            Some(key) if security.iter().any(|(given, _)| *given == key) => {
                return Err("repeats a parameter");
            }
            Some(key) => security.push((key, decode(value)?.into())),
            None if key == "ssl-mode" => mode = Some(value.to_uppercase().replace('-', "_")),
            None => {
                return Err("has a parameter other than ssl-mode, ssl-ca, ssl-cert, ssl-key, \
                            password-env, password-file, enable-cleartext-plugin, \
                            accept-invoker-functions and accept-unencrypted-tables");
            }
        }
    }

    let [has_ca, has_cert, has_key] =
        TLS_FILES.map(|file| security.iter().any(|(key, _)| *key == file));
    if has_cert != has_key {
        return Err("needs ssl-cert and ssl-key together");
    }

    match mode.as_deref() {
        Some("DISABLED") if !security.is_empty() => {
            return Err("has TLS files and ssl-mode=DISABLED");
        }
        Some("VERIFY_CA") if !has_ca => return Err("needs ssl-ca for ssl-mode=VERIFY_CA"),
        Some("REQUIRED") if !has_ca => security.push(("ssl-skip-verify", true.into())),
        Some("VERIFY_IDENTITY") => security.push(("ssl-verify-identity", true.into())),
        None | Some("DISABLED" | "PREFERRED" | "REQUIRED" | "VERIFY_CA") => {}
        Some(_) => {
            return Err("has an ssl-mode other than DISABLED, PREFERRED, REQUIRED, VERIFY_CA and \
                 VERIFY_IDENTITY");
        }
    }

    Ok(security)
}
