//! How an account logs in, read from SHOW CREATE USER of MySQL, MariaDB or TiDB.

use std::collections::BTreeSet;

use dm_ddl::lexer::TokenKind;
use sha2::{Digest, Sha256};

use crate::tokens::Tokens;

/// The only plugin whose hashes all three products share.
pub(super) const NATIVE: &str = "mysql_native_password";
pub(super) const CACHING_SHA2: &str = "caching_sha2_password";
pub(super) const SHA256: &str = "sha256_password";
/// Plugins that accept the empty password if the account has no hash.
const PASSWORD_PLUGINS: [&str; 3] = [NATIVE, CACHING_SHA2, SHA256];
/// The words with which the clauses after IDENTIFIED and DEFAULT ROLE begin.
const CLAUSES: [&str; 4] = ["REQUIRE", "WITH", "PASSWORD", "ACCOUNT"];

/// The parts of CREATE USER. A clause that the account lacks is empty. No `Debug`: it contains a
/// password hash.
pub(super) struct Login<'a> {
    /// False if the statement cannot be read, or has a clause that could end a statement into which
    /// it is copied.
    pub(super) is_understood: bool,
    pub(super) plugin: String,
    /// As in `mysql.user`; empty if there is none.
    pub(super) hash: Vec<u8>,
    /// MariaDB's IDENTIFIED VIA clause, which can have several plugins.
    via: &'a str,
    /// The REQUIRE clause.
    pub(super) tls: &'a str,
    /// The clauses WITH `MAX_…` and PASSWORD EXPIRE, unless the password has expired.
    pub(super) limits: [&'a str; 2],
    /// As in SET DEFAULT ROLE. MariaDB shows them among the grants instead.
    pub(super) default_roles: &'a str,
    pub(super) is_locked: bool,
    pub(super) is_expired: bool,
}

impl<'a> Login<'a> {
    pub(super) fn parse(sql: &'a str) -> Self {
        let tokens = Tokens::new(sql);
        let after = |words: &[&str]| tokens.find(0, words).map(|idx| idx + words.len());

        // Of several plugins, the first with a hash counts.
        let with_hash = tokens.find(0, &["USING"]).and_then(|idx| idx.checked_sub(1));
        let plugin_idx =
            with_hash.or(after(&["IDENTIFIED", "WITH"])).or(after(&["IDENTIFIED", "VIA"]));
        let hash_idx = match plugin_idx {
            Some(idx) => {
                (tokens.is(idx + 1, &["AS"]) || tokens.is(idx + 1, &["USING"])).then_some(idx + 2)
            }
            None => after(&["IDENTIFIED", "BY", "PASSWORD"]),
        };

        let clause = |start: usize| {
            let is_next = |idx: &usize| {
                tokens.kind(*idx) == Some(TokenKind::Word) && CLAUSES.contains(&tokens.text(*idx))
            };
            tokens.slice(start..(start + 1..tokens.len()).find(is_next).unwrap_or(tokens.len()))
        };

        let needs_tls =
            |idx: &usize| !tokens.is(idx + 1, &["NONE"]) && !tokens.is(idx + 1, &["CURRENT"]);
        let has_policy =
            |idx: &usize| ["DEFAULT", "NEVER", "INTERVAL"].contains(&tokens.text(idx + 2));
        let is_limit =
            |idx: &usize| tokens.is(*idx, &["WITH"]) && tokens.text(idx + 1).starts_with("MAX_");

        let expiry_idx = tokens.find(0, &["PASSWORD", "EXPIRE"]);
        let via = tokens.find(0, &["IDENTIFIED", "VIA"]).map_or("", clause);
        let tls = tokens.find(0, &["REQUIRE"]).filter(needs_tls).map_or("", clause);
        let limits = [(0..tokens.len()).find(is_limit), expiry_idx.filter(has_policy)];
        let limits = limits.map(|start| start.map_or("", clause));
        let is_plain =
            |text: &&str| !text.contains(|c: char| c == ';' || c == '\\' || c.is_control());

        Self {
            is_understood: tokens.is(0, &["CREATE"])
                && [via, tls].iter().chain(&limits).all(is_plain),
            plugin: plugin_idx.map_or(NATIVE.to_owned(), |idx| tokens.unquoted(idx)),
            hash: hash_idx.map(|idx| decode(tokens.text(idx))).unwrap_or_default(),
            via,
            tls,
            limits,
            default_roles: after(&["DEFAULT", "ROLE"]).map_or("", clause),
            is_locked: after(&["ACCOUNT", "LOCK"]).is_some(),
            is_expired: expiry_idx.is_some_and(|idx| !has_policy(&idx)),
        }
    }

    pub(super) fn has_empty_password(&self) -> bool {
        self.hash.is_empty() && PASSWORD_PLUGINS.contains(&self.plugin.as_str())
    }

    /// The hash, if it is a valid one of [`NATIVE`].
    pub(super) fn native_hash(&self) -> Option<&str> {
        let is_valid = |hash: &&str| {
            let digits = hash.strip_prefix('*');
            digits.is_some_and(|digits| {
                digits.len() == 40 && digits.chars().all(|c| c.is_ascii_hexdigit())
            })
        };
        std::str::from_utf8(&self.hash).ok().filter(|hash| self.plugin == NATIVE && is_valid(hash))
    }

    /// Twelve hexadecimal digits that change with the plugin and the hash.
    pub(super) fn fingerprint(&self) -> String {
        let plugin = if self.has_empty_password() { "" } else { self.plugin.as_str() };
        hex::encode(&Sha256::new().chain_update(plugin).chain_update(&self.hash).finalize()[..6])
    }

    /// The IDENTIFIED clause that carries the hash over to a server that has the plugin.
    pub(super) fn identified(&self, is_mariadb: bool) -> String {
        let plugin = &self.plugin;
        match self.native_hash() {
            _ if is_mariadb && !self.via.is_empty() => self.via.to_owned(),
            Some(hash) => format!("IDENTIFIED WITH {NATIVE} AS '{hash}'"),
            None if self.hash.is_empty() => format!("IDENTIFIED WITH {plugin}"),
            None => format!("IDENTIFIED WITH {plugin} AS 0x{}", hex::encode(&self.hash)),
        }
    }

    /// The words of the REQUIRE clause, which the products print in different orders.
    pub(super) fn tls_words(&self) -> BTreeSet<String> {
        Tokens::new(self.tls).words().into_iter().filter(|word| word != "and").collect()
    }
}

/// The bytes of a hexadecimal or quoted literal.
fn decode(literal: &str) -> Vec<u8> {
    if let Some(bytes) = literal.strip_prefix("0x").and_then(|digits| hex::decode(digits).ok()) {
        return bytes;
    }

    let inner =
        literal.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')).unwrap_or(literal);
    let mut bytes = Vec::new();
    let mut rest = inner.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'\\' => match rest.next().unwrap_or(byte) {
                b'0' => 0,
                b'n' => b'\n',
                b'r' => b'\r',
                b'Z' => 0x1a,
                escaped => escaped,
            },
            b'\'' => rest.next().unwrap_or(byte),
            plain => plain,
        });
    }

    bytes
}
