//! Says on which server a fix must run. "Source" and "target" are not enough, because they swap in
//! a rollback.

use std::fmt;

use dm_config::db::DbConfig;

/// The `host:port` by which DM reaches a server.
#[derive(Debug, Clone)]
pub struct Address(String);

impl Address {
    pub(crate) fn of(db: &DbConfig) -> Self {
        Self::named(&db.address())
    }

    /// A server that DM does not connect to.
    pub(crate) fn named(name: &str) -> Self {
        Self(name.replace(char::is_control, " "))
    }

    /// A finding's command: the comment `-- on HOST:PORT`, and one statement a line. Empty without
    /// statements.
    pub fn script(&self, statements: impl IntoIterator<Item = String>) -> String {
        let lines: String = statements.into_iter().map(|sql| format!("\n{sql}")).collect();
        if lines.is_empty() { lines } else { format!("-- on {self}{lines}") }
    }

    /// `command` for a server with `super_read_only`, which refuses even an administrator's
    /// changes. `read_only` stays on. Any other command than a script for this server is unchanged.
    pub fn past_super_read_only(&self, command: &str) -> String {
        if self.statements(command).all(|sql| sql.starts_with("SET ") || sql.starts_with("KILL ")) {
            return command.to_owned();
        }

        let [off, on] = ["OFF", "ON"].map(|value| format!("SET GLOBAL super_read_only = {value};"));
        self.script(
            [off].into_iter().chain(self.statements(command).map(str::to_owned)).chain([on]),
        )
    }

    /// The inverse of [`script`](Self::script). It has none for another server's script, or for a
    /// shell command.
    pub(crate) fn statements<'a>(&self, command: &'a str) -> std::str::Lines<'a> {
        command.strip_prefix(&format!("-- on {self}\n")).unwrap_or_default().lines()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
