//! A connection description as it is written: the password plain or encrypted, TLS as paths or as
//! contents.
//!
//! Turning it into a [`DbConfig`] decrypts the password and needs the TLS contents. Paths name
//! files on the user's machine, so dmctl replaces them by the contents before it sends a config.

use std::{collections::BTreeMap, fmt};

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use serde::{Deserialize, Serialize};

use super::{DbConfig, ExternalPassword, Password, PrivateKey, TlsConfig};
use crate::{Error, SecretKey, secret, timezone::TimeZone};

/// `from` of a source, `target-database` of a task.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Db {
    /// The server's host name or IP address. A list such as `db1,db2:3307` names a source's primary
    /// and its replicas, or several tidb-servers of a target. Required.
    pub host: Option<String>,
    /// The server's TCP port. Default: 3306 for a source, 4000 for a target.
    pub port: Option<u16>,
    /// The account's user name. Default: `root`.
    pub user: Option<String>,
    /// Plain text, or the output of `dmctl encrypt`. Default: empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Instead of `password`: an environment variable of the masters and workers, which their
    /// `allowed-password-env` must allow. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_env: Option<String>,
    /// Instead of `password`: the absolute path of a file on the masters and workers, which is read
    /// for each new connection. Their `allowed-password-paths` must allow it. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_file: Option<String>,
    /// Allows `mysql_clear_password`, which IAM tokens, LDAP and PAM need. Requires TLS with a
    /// verified server certificate. Default: `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enable_cleartext_plugin: Option<bool>,
    /// Uses an account with EXECUTE on MariaDB even if a less privileged user can alter a SQL
    /// SECURITY INVOKER function, and can thereby run statements with this account. Default:
    /// `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept_invoker_functions: Option<bool>,
    /// For a target: accepts that tables which are encrypted on the source's disks are not, or not
    /// visibly, encrypted there. Default: `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept_unencrypted_tables: Option<bool>,
    /// Ignored: the server reports its packet size itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_allowed_packet: Option<i64>,
    /// Session variables for each connection. `time_zone`, `sql_mode`, `autocommit` and
    /// `character_set_client` cannot be overridden. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<BTreeMap<String, Option<String>>>,
    /// `PREFERRED` uses TLS if the server offers it, and a new task refuses a server on another
    /// host that does not. `DISABLED` never uses TLS, and `REQUIRED` always. Default: `PREFERRED`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssl_mode: Option<String>,
    /// Requires TLS, with these certificates and checks. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security: Option<Security>,
}

impl fmt::Debug for Db {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Db")
            .field("host", &self.host)
            .field("port", &self.port)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// TLS towards a database. Bytes win over base64, base64 over paths.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Security {
    /// The path, on dmctl's machine, of the CA certificate that verifies the server. Default: the
    /// public CAs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssl_ca: Option<String>,
    /// The path of the client certificate. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssl_cert: Option<String>,
    /// The path of the client certificate's private key. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssl_key: Option<String>,
    /// The server's certificate must have one of these common or alternative names. Default: any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cert_allowed_cn: Option<Vec<String>>,
    /// The server's certificate must be valid for `host`, as with MySQL's `VERIFY_IDENTITY`.
    /// Default: `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssl_verify_identity: Option<bool>,
    /// Not a key of DM: encrypts without verifying the server's certificate, as with `REQUIRED` of
    /// MySQL's clients. Default: `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssl_skip_verify: Option<bool>,
    /// `ssl-ca` as PEM text or a list of byte values. Overrides the other forms. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssl_ca_bytes: Option<Bytes>,
    /// `ssl-cert` as PEM text or a list of byte values. Overrides the other forms. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssl_cert_bytes: Option<Bytes>,
    /// `ssl-key` as PEM text or a list of byte values. Overrides the other forms. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssl_key_bytes: Option<Bytes>,
    /// The contents of `ssl-ca` in Base64. Overrides the path. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssl_ca_base64: Option<String>,
    /// The contents of `ssl-cert` in Base64. Overrides the path. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssl_cert_base64: Option<String>,
    /// The contents of `ssl-key` in Base64. Overrides the path. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssl_key_base64: Option<String>,
}

/// File contents in a config: PEM text, or a list of byte values as DM stores them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Bytes {
    List(Vec<u8>),
    Text(String),
}

impl Bytes {
    fn into_vec(self) -> Vec<u8> {
        match self {
            Self::List(bytes) => bytes,
            Self::Text(text) => text.into_bytes(),
        }
    }
}

impl Db {
    /// Checks and decrypts. `section` is the key in the file, for messages; `default_port` is used
    /// when there is none. A password that `key` does not decrypt is taken as plain text.
    pub fn resolve(
        &self,
        section: &'static str,
        default_port: u16,
        timezone: Option<&TimeZone>,
        key: Option<&SecretKey>,
    ) -> Result<DbConfig, Error> {
        let host = self
            .host
            .clone()
            .filter(|host| !host.is_empty())
            .ok_or_else(|| problem(section, "`host` is required"))?;
        let port = self.port.unwrap_or(default_port);
        let (host, port) = match super::addresses::parse(&host, port).as_deref() {
            Ok(&[(host, port)]) => (host.to_owned(), port),
            Err(text) if host.contains(',') => {
                return Err(problem(section, &format!("the list in `host` {text}")));
            }
            // A single host may be an IPv6 address without brackets.
            Ok(_) | Err(_) => (host.clone(), port),
        };

        let mut session: BTreeMap<String, String> = BTreeMap::new();
        for (name, value) in self.session.iter().flatten() {
            let value = value.clone().unwrap_or_default();
            if session.insert(name.to_lowercase(), value).is_some() {
                return Err(problem(
                    section,
                    &format!("the session variable `{}` is given twice", name.to_lowercase()),
                ));
            }
        }

        if let Some(timezone) = timezone {
            session.insert("time_zone".to_owned(), timezone.as_str().to_owned());
        }

        let (tls, disables_tls) = self.encryption(section)?;
        let given = self.password.clone().unwrap_or_default();
        let config = DbConfig {
            host,
            port,
            user: self
                .user
                .clone()
                .filter(|user| !user.is_empty())
                .unwrap_or_else(|| "root".to_owned()),
            password: Password(secret::decrypt_or_plain(key, &given)),
            external_password: self.external_password().map_err(|text| problem(section, text))?,
            enable_cleartext_plugin: self.enable_cleartext_plugin.unwrap_or(false),
            accept_invoker_functions: self.accept_invoker_functions.unwrap_or(false),
            accept_unencrypted_tables: self.accept_unencrypted_tables.unwrap_or(false),
            session,
            tls,
            disables_tls,
        };

        if config.enable_cleartext_plugin && !config.allows_cleartext() {
            return Err(Error::CleartextUnverified { key: section });
        }

        Ok(config)
    }

    /// [`DbConfig::tls`] and [`DbConfig::disables_tls`].
    fn encryption(&self, section: &'static str) -> Result<(Option<TlsConfig>, bool), Error> {
        let security = self.security.as_ref().map(|security| security.resolve(section));
        let mode = self.ssl_mode.as_deref().map(str::to_uppercase);

        match (mode.as_deref(), security.transpose()?.flatten()) {
            (None | Some("" | "PREFERRED"), tls) => Ok((tls, false)),
            (Some("REQUIRED"), tls) => Ok((Some(tls.unwrap_or_else(TlsConfig::unverified)), false)),
            (Some("DISABLED"), None) => Ok((None, true)),
            (Some("DISABLED"), Some(_)) => {
                Err(problem(section, "`ssl-mode: DISABLED` contradicts `security`"))
            }
            (Some(_), _) => Err(problem(
                section,
                "`ssl-mode` must be DISABLED, PREFERRED or REQUIRED; \
                 `security` verifies the server's certificate",
            )),
        }
    }

    /// The `password-env` or `password-file`, if one is set. An empty value counts as absent.
    fn external_password(&self) -> Result<Option<ExternalPassword>, &'static str> {
        let given = |value: &Option<String>| value.clone().filter(|text| !text.is_empty());
        let external =
            match (given(&self.password), given(&self.password_env), given(&self.password_file)) {
                (_, None, None) => return Ok(None),
                (None, Some(name), None) => ExternalPassword::Env(name),
                (None, None, Some(path)) => ExternalPassword::File(path),
                _ => {
                    return Err(
                        "only one of `password`, `password-env` and `password-file` may be set",
                    );
                }
            };

        external.problem().map_or(Ok(Some(external)), Err)
    }
}

impl Security {
    /// `None` when nothing is set.
    fn resolve(&self, section: &'static str) -> Result<Option<TlsConfig>, Error> {
        // The contents of one PEM file, from the first of its three forms that is given.
        let part =
            |name: &str, bytes: &Option<Bytes>, base64: &Option<String>, path: &Option<String>| {
                if let Some(bytes) =
                    bytes.clone().map(Bytes::into_vec).filter(|bytes| !bytes.is_empty())
                {
                    return Ok(Some(bytes));
                }

                if let Some(text) = base64.as_deref().filter(|text| !text.is_empty()) {
                    let compact: String = text.split_whitespace().collect();
                    let decoded = BASE64.decode(compact);
                    return decoded
                        .map(Some)
                        .map_err(|_| problem(section, &format!("`{name}-base64` is not base64")));
                }

                match path.as_deref() {
                    None | Some("") => Ok(None),
                    Some(path) => Err(problem(
                        section,
                        &format!(
                            "`{name}` names the file `{path}`, whose content must be given in \
                             `{name}-base64`"
                        ),
                    )),
                }
            };

        let tls = TlsConfig {
            ca_pem: part("ssl-ca", &self.ssl_ca_bytes, &self.ssl_ca_base64, &self.ssl_ca)?
                .map(Into::into),
            cert_pem: part(
                "ssl-cert",
                &self.ssl_cert_bytes,
                &self.ssl_cert_base64,
                &self.ssl_cert,
            )?,
            key_pem: part("ssl-key", &self.ssl_key_bytes, &self.ssl_key_base64, &self.ssl_key)?
                .map(PrivateKey),
            cert_allowed_cn: self.cert_allowed_cn.clone().unwrap_or_default(),
            verify_identity: self.ssl_verify_identity.unwrap_or(false),
            skip_verify: self.ssl_skip_verify.unwrap_or(false),
        };

        if tls.cert_pem.is_some() != tls.key_pem.is_some() {
            return Err(problem(section, "`ssl-cert` and `ssl-key` must be given together"));
        }

        if tls.skip_verify
            && (tls.ca_pem.is_some() || tls.verify_identity || !tls.cert_allowed_cn.is_empty())
        {
            let text = "`ssl-skip-verify` contradicts `ssl-ca`, `ssl-verify-identity` and \
                        `cert-allowed-cn`";
            return Err(problem(section, text));
        }

        let checks_name = tls.verify_identity || !tls.cert_allowed_cn.is_empty();
        let any = tls.ca_pem.is_some() || tls.cert_pem.is_some() || checks_name || tls.skip_verify;

        Ok(any.then_some(tls))
    }
}

fn problem(key: &'static str, problem: &str) -> Error {
    Error::Database { key, problem: problem.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(yaml: &str) -> Result<DbConfig, Error> {
        crate::yaml::parse::<Db>(yaml)?.resolve("from", 3306, None, None)
    }

    #[test]
    fn session_keys_are_lowered_and_values_are_texts() {
        let db =
            parse("{host: h, session: {SQL_MODE: 'A,B', tidb_retry_limit: 10, Autocommit: on}}")
                .unwrap();
        let session: Vec<_> = db.session.iter().map(|(k, v)| format!("{k}={v}")).collect();
        assert_eq!(session, ["autocommit=on", "sql_mode=A,B", "tidb_retry_limit=10"]);
        assert!(parse("{host: h, session: {a: 1, A: 2}}").is_err());
    }

    #[test]
    fn a_numeric_password_keeps_its_digits() {
        let db = parse("{host: h, port: 3306, user: u, password: 00123}").unwrap();
        assert_eq!(db.password.0, "00123");
        assert!(!format!("{db:?}").contains("00123"));
    }

    #[test]
    fn timezone_overrides_the_session() {
        let raw: Db = crate::yaml::parse("{host: h, session: {Time_Zone: '+01:00'}}").unwrap();
        let zone = TimeZone::parse("+08:00").unwrap();
        assert_eq!(
            raw.resolve("from", 1, Some(&zone), None).unwrap().session["time_zone"],
            "+08:00"
        );
    }

    #[test]
    fn tls_content_comes_as_text_list_or_base64() {
        let db = parse(
            "{host: h, security: {ssl-ca-bytes: [65, 66], ssl-cert-bytes: CD, \
             ssl-key-base64: RUY=}}",
        )
        .unwrap();

        let tls = db.tls.unwrap();
        assert_eq!(tls.ca_pem.as_deref(), Some(b"AB".as_slice()));
        assert_eq!(tls.cert_pem.as_deref(), Some(b"CD".as_slice()));
        assert_eq!(tls.key_pem, Some(PrivateKey(b"EF".to_vec())));
        assert!(format!("{tls:?}").contains("key_pem: Some(******)"), "{tls:?}");
        assert_eq!(parse("{host: h, security: {ssl-ca: ''}}").unwrap().tls, None);
    }

    #[test]
    fn tls_is_preferred_unless_it_is_required_or_disabled() {
        for (keys, expected) in [
            ("", (true, false)),
            ("ssl-mode: preferred", (true, false)),
            ("ssl-mode: DISABLED", (false, false)),
            ("ssl-mode: REQUIRED", (false, true)),
            ("security: {ssl-ca-bytes: a}", (false, true)),
        ] {
            let db = parse(&format!("{{host: h, {keys}}}")).unwrap();
            assert_eq!((db.prefers_tls(), db.tls.is_some()), expected, "{keys}");
        }
    }

    #[test]
    fn cleartext_needs_a_verified_certificate() {
        let with = |security| {
            parse(&format!("{{host: h, enable-cleartext-plugin: true, security: {{{security}}}}}"))
        };

        for security in ["", "ssl-skip-verify: true"] {
            assert!(matches!(with(security), Err(Error::CleartextUnverified { .. })), "{security}");
        }
        assert!(with("ssl-verify-identity: true").unwrap().allows_cleartext());
    }

    #[test]
    fn what_cannot_connect_is_refused() {
        for yaml in [
            "{port: 1}",
            "{host: h, password: a, password-env: A}",
            "{host: h, password-file: /a, password-env: A}",
            "{host: h, password-env: $A}",
            "{host: h, password-file: a}",
            "{host: h, password-file: /a/../b}",
            "{host: h, security: {ssl-ca-bytes: a, ssl-skip-verify: true}}",
            "{host: h, ssl-mode: DISABLED, security: {ssl-ca-bytes: a}}",
            "{host: h, ssl-mode: off}",
            "{host: h, security: {ssl-ca: /a/b}}",
            "{host: h, security: {ssl-ca-base64: '!'}}",
            "{host: h, security: {ssl-cert-bytes: a}}",
        ] {
            assert!(matches!(parse(yaml), Err(Error::Database { .. })), "{yaml}");
        }
    }
}
