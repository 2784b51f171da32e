//! The GTID check: whether a source has at least all transactions that are in the target.
//!
//! A source that lacks some, for example after a failover to a lagging replica, must not be read:
//! its later transactions were executed on other rows than the target has. Tasks that read by
//! binlog position compare the server and its binlog file instead. `tests/cases/sync/failover.rs`
//! tries such sources with MySQL and MariaDB.

use std::{collections::BTreeSet, fmt, time::Duration};

use dm_model::{
    BinlogPosition, Flavor, GtidSet,
    error::{Class, Code, Level, Report, Retry, Scope},
    gtid::{mariadb, mysql},
};
use mysql_async::{Conn, prelude::Queryable};

use super::replica::DumpStart;
use crate::{Connector, Error, Purpose, ServerFacts, error::QUERY_FAILED};

pub const MISSING: Code = Code::new(
    60032,
    Class::SyncUnit,
    Scope::Upstream,
    Level::High,
    "The source lacks transactions that are in the target already: wait until it has caught up, \
     point the source to a server that has them, or, if they are lost for good, make source and \
     target equal and start over with `start-task --start-time` or `--remove-meta`.",
);

/// Refuses a source that lacks transactions of `known`.
///
/// The first of `known` is the position from which the source is read. The others may be ahead of
/// it.
///
/// # Errors
/// 60032. Another try may help when the server is only behind.
pub async fn check(conn: &mut Conn, found: &ServerFacts, known: &[GtidSet]) -> Result<(), Report> {
    let mut of_mysql = mysql::Set::default();
    let of_mariadb = wanted_of_mariadb(known);

    for set in known {
        if let GtidSet::MySql(set) = set {
            of_mysql.union(set);
        }
    }

    let verdict = match found.flavor {
        Flavor::MySql if !of_mysql.is_empty() => {
            let executed = select(conn, "@@GLOBAL.gtid_executed").await?;
            let executed = mysql::Set::parse(&executed).map_err(|error| unreadable(&error))?;
            check_mysql_gtids(&of_mysql, &executed, &found.server_uuid)
        }
        Flavor::MariaDb if !of_mariadb.is_empty() => {
            let both = "CONCAT_WS(',', @@GLOBAL.gtid_binlog_state, @@GLOBAL.gtid_slave_pos)";
            let has = last_of_each(&select(conn, both).await?)?;
            check_mariadb_gtids(of_mariadb.iter(), &has)
        }
        Flavor::MySql | Flavor::MariaDb => GtidComparison::Has,
    };

    match verdict {
        GtidComparison::Has => Ok(()),
        GtidComparison::Behind(missing) => {
            Err(refusal(Retry::Backoff, &missing, &found.server_uuid))
        }
        GtidComparison::Other(missing) => Err(refusal(Retry::Never, &missing, &found.server_uuid)),
    }
}

/// Why MariaDB cannot send its binlog from this position, in its own words. Its variables do not
/// show a transaction that is missing or purged. `None` also if it does not find the position in a
/// few seconds.
pub async fn stream_refusal(
    source: &Connector,
    position: &mariadb::Set,
) -> crate::Result<Option<String>> {
    const LIMIT: Duration = Duration::from_secs(3);
    const CANNOT_SEND: u16 = 1236;
    const GTID_EVENT: u8 = 162;

    let mut replica = source.for_purpose(Purpose::Replication).replica(2 * LIMIT).await?;
    let read = async {
        replica.prepare_mariadb(Some(position));
        // The id 0 ends no other stream, and the server does not wait for new events. See the MySQL
        // manual, "Specifying the mysqlbinlog Server ID".
        let start =
            DumpStart::Position { file: String::new(), offset: BinlogPosition::FIRST_OFFSET };
        let mut events = replica.dump(0, &start).await?;
        // Byte 4 of an event is its type. The first GTID event shows that the server has accepted
        // the position.
        while events.next().await?.is_some_and(|event| event.get(4) != Some(&GTID_EVENT)) {}
        Ok(())
    };

    match tokio::time::timeout(LIMIT, read).await {
        Ok(Err(mysql_async::Error::Server(error))) if error.code == CANNOT_SEND => {
            Ok(Some(error.message))
        }
        Ok(Err(source)) => Err(Error::Query { doing: "read the binlog", source }),
        Ok(Ok(())) | Err(_) => Ok(None),
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum GtidComparison {
    Has,
    /// The source lacks the transactions, but may still receive them.
    Behind(String),
    /// The source has different transactions instead.
    Other(String),
}

/// If the server numbered the missing transactions itself, they are lost. Transactions of other
/// servers may still arrive.
fn check_mysql_gtids(
    known: &mysql::Set,
    executed: &mysql::Set,
    server_uuid: &str,
) -> GtidComparison {
    let missing = known.minus(executed);
    if missing.is_empty() {
        return GtidComparison::Has;
    }

    let is_own = missing.iter().any(|(sid, _, _)| sid.uuid.eq_ignore_ascii_case(server_uuid));
    if is_own {
        GtidComparison::Other(missing.to_string())
    } else {
        GtidComparison::Behind(missing.to_string())
    }
}

/// The GTIDs that a MariaDB source must have: those of the position (the first of `known`), and
/// from the other sets the last transaction of each server ID after that position. Each server ID
/// is checked, because a higher sequence number of one server does not prove that the source has
/// the transactions of another. Server IDs from before the position are left out, because a server
/// that was restored from a backup does not know them.
fn wanted_of_mariadb(known: &[GtidSet]) -> BTreeSet<mariadb::Gtid> {
    let mut sets = known
        .iter()
        .filter_map(|set| if let GtidSet::MariaDb(set) = set { Some(set) } else { None });
    let Some(position) = sets.next() else { return BTreeSet::new() };
    let ahead = sets.flat_map(mariadb::Set::known).filter(|gtid| !position.contains(gtid));
    ahead.chain(position.iter().copied()).collect()
}

/// `has` holds the last transaction of each pair of domain and server.
fn check_mariadb_gtids<'a>(
    known: impl Iterator<Item = &'a mariadb::Gtid>,
    has: &[mariadb::Gtid],
) -> GtidComparison {
    let mut behind = Vec::new();
    let mut other = Vec::new();
    for wanted in known {
        let in_domain = || has.iter().filter(|gtid| gtid.domain == wanted.domain);
        if in_domain().any(|gtid| gtid.server == wanted.server && gtid.sequence >= wanted.sequence)
        {
            continue;
        }

        // The domain has a later transaction of another server and lacks ours: it continued without
        // ours.
        let has_advanced = in_domain().any(|gtid| gtid.sequence >= wanted.sequence);
        if has_advanced { other.push(*wanted) } else { behind.push(*wanted) }
    }

    match (behind.is_empty(), other.is_empty()) {
        (true, true) => GtidComparison::Has,
        (false, true) => GtidComparison::Behind(list(&behind)),
        (_, false) => GtidComparison::Other(list(&other)),
    }
}

fn list(gtids: &[mariadb::Gtid]) -> String {
    gtids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Parses a list of MariaDB GTIDs one by one, because `gtid_binlog_state` may have several for one
/// domain: the last one of each server ID. See the MariaDB manual, "Global Transaction ID".
fn last_of_each(text: &str) -> Result<Vec<mariadb::Gtid>, Report> {
    let mut all = Vec::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let one = mariadb::Set::parse(part).map_err(|error| unreadable(&error))?;
        all.extend(one.iter().copied());
    }
    Ok(all)
}

fn refusal(retry: Retry, missing: &str, server: &str) -> Report {
    let message = format!(
        "the source (now {server}) does not have transactions {missing}, which are in the target"
    );
    Report::new(MISSING, retry, message)
}

fn unreadable(error: &dyn fmt::Display) -> Report {
    Report::new(QUERY_FAILED, Retry::Never, "cannot read the source's GTIDs")
        .with_cause(error.to_string())
}

async fn select(conn: &mut Conn, expression: &str) -> Result<String, Report> {
    let asked: mysql_async::Result<Option<Option<String>>> =
        conn.query_first(format!("SELECT {expression}")).await;
    match asked.map_err(Error::query("read the source's GTIDs")) {
        Ok(text) => Ok(text.flatten().unwrap_or_default().replace('\n', "")),
        Err(error) => Err(Report::of(&error, error.retry())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
    const B: &str = "4e11fa47-71ca-11e1-9e33-c80aa9429562";

    fn evaluate(known: &str, has: &str) -> GtidComparison {
        check_mariadb_gtids(mariadb::Set::parse(known).unwrap().iter(), &last_of_each(has).unwrap())
    }

    #[test]
    fn a_mariadb_must_have_what_each_domain_was_read_to() {
        assert_eq!(evaluate("0-1-5", "0-1-5"), GtidComparison::Has);
        assert_eq!(evaluate("0-1-5", "0-1-7,0-2-9"), GtidComparison::Has);
        assert_eq!(evaluate("0-1-5,3-1-2", "0-1-5,3-1-2,7-1-1"), GtidComparison::Has);
        assert_eq!(evaluate("0-1-5", "0-1-4"), GtidComparison::Behind("0-1-5".into()));
        assert_eq!(evaluate("0-1-5", ""), GtidComparison::Behind("0-1-5".into()));
        assert_eq!(evaluate("0-1-5", "5-1-50"), GtidComparison::Behind("0-1-5".into()));
        assert_eq!(
            evaluate("0-1-5,3-1-2", "0-1-4,0-2-6,3-1-2"),
            GtidComparison::Other("0-1-5".into())
        );
        assert_eq!(evaluate("0-1-5", "0-2-5"), GtidComparison::Other("0-1-5".into()));
    }

    #[test]
    fn a_mariadb_from_a_backup_need_not_know_servers_before_the_place() {
        let evaluate = |above: &str, has: &str| {
            let known = ["0-2-90;0-1-50", above]
                .map(|text| GtidSet::MariaDb(mariadb::Set::parse(text).unwrap()));
            check_mariadb_gtids(wanted_of_mariadb(&known).iter(), &last_of_each(has).unwrap())
        };
        assert_eq!(evaluate("0-2-95;0-1-50", "0-2-99"), GtidComparison::Has);
        assert_eq!(evaluate("0-2-95;0-1-50", "0-2-94"), GtidComparison::Behind("0-2-95".into()));
        assert_eq!(evaluate("0-2-95;0-1-51", "0-2-99"), GtidComparison::Other("0-1-51".into()));
    }

    #[test]
    fn a_mysql_that_lost_its_own_transactions_will_not_get_them_again() {
        let set = |text: &str| mysql::Set::parse(text).unwrap();
        let known = set(&format!("{A}:1-10"));
        assert_eq!(
            check_mysql_gtids(&known, &set(&format!("{A}:1-12,{B}:1")), B),
            GtidComparison::Has
        );

        assert_eq!(
            check_mysql_gtids(&known, &set(&format!("{A}:1-7")), B),
            GtidComparison::Behind(format!("{A}:8-10"))
        );
        assert_eq!(
            check_mysql_gtids(&known, &set(&format!("{A}:1-7")), A),
            GtidComparison::Other(format!("{A}:8-10"))
        );
    }
}
