//! Remembers the client charsets of each user since the start of the process. The checklist tries
//! them in the target, and a survey of the open sessions would miss short ones, such as PHP's.
//!
//! A charset counts once the session uses a table or calls a procedure. Many drivers log in with
//! latin1, read some variables, and only then send SET NAMES.

use std::{collections::BTreeSet, sync::Arc};

use dm_proto::proxy::ClientCharset;
use dm_proxy_protocol::SessionTracker;
use dm_proxy_sessions::{Recorder, login::Identity};
use parking_lot::Mutex;

/// Bounds the memory, and the size of a census.
const MAX_ENTRIES: usize = 10_000;
/// Longer than the name of any charset.
const MAX_NAME_BYTES: usize = 32;

/// User names with their charsets. All clones are the same set.
#[derive(Clone, Default)]
pub(crate) struct Charsets(Arc<Mutex<BTreeSet<(String, Charset)>>>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Charset {
    Named(String),
    /// The collation's ID. Only a server knows its charset.
    OfLogin(u16),
}

struct SessionRecorder {
    charsets: Charsets,
    /// What the session has set since its login.
    named: Option<String>,
    is_recorded: bool,
}

impl Charsets {
    /// The recorder for a new session.
    pub(crate) fn recorder(&self) -> Box<dyn Recorder> {
        Box::new(SessionRecorder { charsets: self.clone(), named: None, is_recorded: false })
    }

    pub(crate) fn list(&self) -> Vec<ClientCharset> {
        let message = |(user, charset): (String, Charset)| match charset {
            Charset::Named(charset) => ClientCharset { user, charset, login_collation: 0 },
            Charset::OfLogin(id) => {
                ClientCharset { user, charset: String::new(), login_collation: id.into() }
            }
        };
        self.0.lock().iter().cloned().map(message).collect()
    }
}

impl Recorder for SessionRecorder {
    fn record(&mut self, session: &SessionTracker, identity: &Identity, _: tokio::time::Instant) {
        // Servers differ in the charset after a reset, so drivers set it again.
        let Some(statement) = session.last_statement().filter(|it| !it.is_reset) else { return };
        if statement.is_set
            && let Some(name) = statement.sql().and_then(|sql| assigned_charset(&sql))
        {
            (self.named, self.is_recorded) = (Some(name), false);
            return;
        }

        let is_call = |sql: Vec<u8>| {
            sql.trim_ascii_start().get(..4).is_some_and(|verb| verb.eq_ignore_ascii_case(b"call"))
        };
        if self.is_recorded
            || (session.tables().next().is_none() && !statement.sql().is_some_and(is_call))
        {
            return;
        }

        self.is_recorded = true;
        let charset =
            self.named.clone().map_or(Charset::OfLogin(identity.collation()), Charset::Named);
        let mut all = self.charsets.0.lock();
        if all.len() < MAX_ENTRIES {
            all.insert((identity.user(), charset));
        }
    }
}

/// The last value that a SET statement gives to the session's `character_set_client`, unless that
/// is a variable.
fn assigned_charset(sql: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(sql).to_ascii_lowercase();
    let text = text.replace(',', " , ").replace('@', " @ ");
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && !"_,@".contains(letter);
    let words: Vec<_> = text.split(is_separator).filter(|word| !word.is_empty()).collect();

    let value = (0..words.len()).rev().find_map(|idx| match &words[idx..] {
        ["set" | ",", "names" | "charset", value, ..]
        | ["set" | ",", "character" | "char", "set", value, ..]
        | ["set" | "," | "session" | "local", "character_set_client", value, ..]
        | ["@", "@", "character_set_client", value, ..] => Some(*value),
        _ => None,
    })?;

    let is_name = value.starts_with(char::is_alphabetic) && value.len() <= MAX_NAME_BYTES;
    is_name.then(|| value.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_set_the_client_charset_is_read() {
        for sql in [
            "SET NAMES latin1",
            "set names 'LATIN1' collate latin1_bin",
            "/*!40101 SET NAMES latin1 */",
            "SET autocommit=1,NAMES `latin1`",
            "SET CHARACTER SET latin1",
            "SET NAMES utf8; SET CHARSET latin1",
            "SET @@session.character_set_client = \"latin1\"",
            "SET @@character_set_client:=latin1",
        ] {
            assert_eq!(assigned_charset(sql.as_bytes()).as_deref(), Some("latin1"), "{sql}");
        }

        for sql in [
            "SET @names = 'latin1'",
            "SET @a = CAST(@b AS CHAR CHARACTER SET latin1)",
            "SET character_set_results = NULL",
            "SET GLOBAL character_set_client = latin1",
            "SET character_set_client = @saved",
            "SET @saved = @@character_set_client",
        ] {
            assert_eq!(assigned_charset(sql.as_bytes()), None, "{sql}");
        }
    }
}
