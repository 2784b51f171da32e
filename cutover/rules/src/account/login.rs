//! How an account logs in, read from SHOW CREATE USER of MySQL, MariaDB or TiDB.

use dm_ddl::lexer::TokenKind;

use crate::tokens::Tokens;

/// The only plugin whose hashes all three products share.
pub(super) const NATIVE: &str = "mysql_native_password";
/// Plugins that accept the empty password if the account has no hash.
const PASSWORD_PLUGINS: [&str; 3] = [NATIVE, "caching_sha2_password", "sha256_password"];

/// The parts of CREATE USER. No `Debug`: it contains a password hash.
pub(super) struct Login<'a> {
    pub(super) plugin: String,
    /// The literal with the hash.
    pub(super) hash: Option<&'a str>,
    /// The REQUIRE clause; empty if the account needs no TLS.
    pub(super) tls: &'a str,
    /// As in SET DEFAULT ROLE; empty if there are none, and in MariaDB, which shows them among the grants.
    pub(super) default_roles: &'a str,
    pub(super) is_locked: bool,
    pub(super) is_expired: bool,
}

impl<'a> Login<'a> {
    pub(super) fn parse(sql: &'a str) -> Self {
        let tokens = Tokens::new(sql);
        let after = |words: &[&str]| tokens.find(0, words).map(|idx| idx + words.len());
        let plugin_idx = after(&["IDENTIFIED", "WITH"]).or(after(&["IDENTIFIED", "VIA"]));
        let hash_idx = match plugin_idx {
            Some(idx) => (tokens.is(idx + 1, &["AS"]) || tokens.is(idx + 1, &["USING"])).then_some(idx + 2),
            None => after(&["IDENTIFIED", "BY", "PASSWORD"]),
        };
        let clause = |start: usize| {
            let is_next = |idx: &usize| {
                let word = tokens.text(*idx);
                tokens.kind(*idx) == Some(TokenKind::Word) && ["REQUIRE", "WITH", "PASSWORD", "ACCOUNT"].contains(&word)
            };
            tokens.slice(start..(start + 1..tokens.len()).find(is_next).unwrap_or(tokens.len()))
        };
        let needs_tls = |idx: &usize| !tokens.is(idx + 1, &["NONE"]) && !tokens.is(idx + 1, &["CURRENT"]);
        let has_policy = |idx| ["DEFAULT", "NEVER", "INTERVAL"].contains(&tokens.text(idx));
        Self {
            plugin: plugin_idx.map_or(NATIVE.to_owned(), |idx| tokens.unquoted(idx)),
            hash: hash_idx.map(|idx| tokens.text(idx)).filter(|it| *it != "''"),
            tls: tokens.find(0, &["REQUIRE"]).filter(needs_tls).map_or("", clause),
            default_roles: after(&["DEFAULT", "ROLE"]).map_or("", clause),
            is_locked: after(&["ACCOUNT", "LOCK"]).is_some(),
            is_expired: after(&["PASSWORD", "EXPIRE"]).is_some_and(|idx| !has_policy(idx)),
        }
    }

    pub(super) fn has_empty_password(&self) -> bool {
        self.hash.is_none() && PASSWORD_PLUGINS.contains(&self.plugin.as_str())
    }

    /// The hash, if it is a valid one of [`NATIVE`].
    pub(super) fn native_hash(&self) -> Option<&'a str> {
        let is_valid = |literal: &&str| {
            let digits = literal.strip_prefix("'*").and_then(|it| it.strip_suffix('\''));
            digits.is_some_and(|it| it.len() == 40 && it.chars().all(|c| c.is_ascii_hexdigit()))
        };
        self.hash.filter(|it| self.plugin == NATIVE && is_valid(it))
    }
}
