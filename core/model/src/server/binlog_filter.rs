//! Decides from `binlog_do_db` and `binlog_ignore_db` whether a server logs a database's rows.
//!
//! Each occurrence of these options takes one name, which may contain commas. SHOW MASTER STATUS
//! joins the names with commas. So `app,crm` is either two filters, or one that matches neither
//! database. See the MySQL manual, "Evaluation of Database-Level Replication and Binary Logging
//! Options", and `--binlog-do-db`.

/// The two lists as the server prints them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BinlogFilter {
    pub do_db: String,
    pub ignore_db: String,
    /// `lower_case_table_names` is not 0.
    pub ignores_case: bool,
}

/// What the lists say about the rows of one database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Logging {
    Logged,
    /// They are logged unless the list is one name. Only a row event proves it.
    ProbablyLogged,
    /// They are logged only if the list is one name.
    ProbablyFiltered,
    Filtered,
}

impl BinlogFilter {
    /// The name and the list of the filter in effect. A server with `binlog_do_db` disregards
    /// `binlog_ignore_db`.
    pub fn in_effect(&self) -> Option<(&'static str, &str)> {
        [("binlog_do_db", self.do_db.as_str()), ("binlog_ignore_db", self.ignore_db.as_str())]
            .into_iter()
            .find(|(_, list)| !list.is_empty())
    }

    pub fn logging(&self, database: &str) -> Logging {
        let Some((_, list)) = self.in_effect() else { return Logging::Logged };
        let is_listed =
            format!(",{},", self.fold(list)).contains(&format!(",{},", self.fold(database)));

        match (self.do_db.is_empty(), is_listed, list.contains(',')) {
            (false, true, false) | (true, false, _) => Logging::Logged,
            (false, true, true) => Logging::ProbablyLogged,
            (true, true, true) => Logging::ProbablyFiltered,
            (true, true, false) | (false, false, _) => Logging::Filtered,
        }
    }

    /// Whether a `Table_map` event is certainly about a table of `database`. `info` is as in SHOW
    /// BINLOG EVENTS: `table_id: 33 (shop.orders)`. The names are not quoted, so with a second dot
    /// it might be a table of the database `shop.eu`.
    pub fn is_mapped(&self, info: &str, database: &str) -> bool {
        let Some((_, name)) = info.split_once('(') else { return false };
        let prefix = format!("{}.", self.fold(database));
        self.fold(name).strip_prefix(&prefix).is_some_and(|table| !table.contains('.'))
    }

    fn fold(&self, name: &str) -> String {
        if self.ignores_case { name.to_lowercase() } else { name.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_with_a_comma_proves_nothing_about_its_names() {
        for (do_db, ignore_db, database, logging) in [
            ("", "", "app", Logging::Logged),
            ("app", "app", "app", Logging::Logged),
            ("app", "", "App", Logging::Filtered),
            ("app,crm", "", "crm", Logging::ProbablyLogged),
            ("app,crm", "", "app,crm", Logging::ProbablyLogged),
            ("app, crm", "", "crm", Logging::Filtered),
            ("app,crm", "", "ap", Logging::Filtered),
            ("app,", "", "app", Logging::ProbablyLogged),
            ("", "app", "app", Logging::Filtered),
            ("", "mysql,app", "app", Logging::ProbablyFiltered),
            ("", "mysql,sys", "app", Logging::Logged),
        ] {
            let filter = BinlogFilter {
                do_db: do_db.to_owned(),
                ignore_db: ignore_db.to_owned(),
                ignores_case: false,
            };
            assert_eq!(filter.logging(database), logging, "{database} in {filter:?}");
        }
    }

    #[test]
    fn only_an_event_of_the_database_itself_counts() {
        let filter = BinlogFilter::default();
        assert!(filter.is_mapped("table_id: 33 (shop.orders)", "shop"));
        assert!(filter.is_mapped("table_id: 33 (shop.eu.orders)", "shop.eu"));
        for other in ["shop.eu.orders", "shop2.orders", "old_shop.orders", "Shop.orders"] {
            assert!(!filter.is_mapped(&format!("table_id: 33 ({other})"), "shop"), "{other}");
        }

        let filter = BinlogFilter { ignores_case: true, ..filter };
        assert!(filter.is_mapped("table_id: 33 (shop.orders)", "Shop"));
    }
}
