//! Finds the databases whose rows a server's binlog filter may exclude. Only reads.
//!
//! A list with a comma does not show whether the server logs its names (see [`BinlogFilter`]). The
//! evidence is then a row event of the database since the server's start, because the filter can
//! change with each restart. Every start begins a new binlog file, and every other file ends with
//! a Rotate event. So the search goes back from the newest file until one ends otherwise.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use dm_model::{
    BinlogPosition,
    error::{Class, Code, Coded, Level, Scope},
    human::short_list,
    quoting::quote_identifier,
    server::{BinlogFilter, Logging, ServerRun},
};
use parking_lot::Mutex;

use super::event_pages::EventPages;
use crate::{Result, ServerIdentity, inspector::Inspector};

/// These many files are read whatever it costs, so that a row which an operator has just written is
/// found, even if the binlog has rotated since.
const N_RECENT_FILES: usize = 2;
/// Older files are read only until the search has taken this long.
const SEARCH_LIMIT: Duration = Duration::from_secs(10);

/// The databases of each server that had a row event in its latest run. On a busy server, a later
/// search might not reach that event.
static PROVEN: Mutex<Vec<Proven>> = Mutex::new(Vec::new());

struct Proven {
    server: ServerIdentity,
    run: ServerRun,
    filter: BinlogFilter,
    databases: BTreeSet<String>,
}

/// Databases whose changes DM would not see. The caller names the server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unlogged {
    #[error("{setting}={list} keeps the changes of {} out of the binlog", names(.databases))]
    Filtered { setting: &'static str, list: String, databases: BTreeSet<String> },
    #[error(
        "{setting}={list} may keep the changes of {} out of the binlog, in which DM has found none \
         since the server's start",
        names(.databases)
    )]
    Unproven { setting: &'static str, list: String, databases: BTreeSet<String> },
}

impl Unlogged {
    /// All of them; the message may shorten the list.
    pub fn databases(&self) -> &BTreeSet<String> {
        let (Self::Filtered { databases, .. } | Self::Unproven { databases, .. }) = self;
        databases
    }
}

impl Coded for Unlogged {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::Filtered { .. } => (
                63741,
                "Remove the filter from that server's configuration, and restart it. If it is the \
                 source, use `table copy` for the tables that have changed.",
            ),
            Self::Unproven { .. } => (
                63742,
                "Write one row in each of these databases on that server, and repeat the command. \
                 If the finding remains, the server does not log them: write the option once for \
                 each database, without commas, and restart it. If it is the source, then use \
                 `table copy` for the tables that have changed.",
            ),
        };
        Code::new(number, Class::DmMaster, Scope::NotSet, Level::High, workaround)
    }
}

/// Those of `databases` that the server does not log, and those of which that is not known. Without
/// a comma in the filter, it takes one query.
///
/// # Errors
/// The server does not answer, or the user may not read its binlog.
pub async fn find(server: &mut Inspector, databases: &BTreeSet<&str>) -> Result<Vec<Unlogged>> {
    let filter = server.binlog_filter().await?;
    let Some((setting, list)) = filter.in_effect() else { return Ok(Vec::new()) };

    let mut filtered = BTreeSet::new();
    let mut unproven = BTreeSet::new();
    for database in databases {
        let found = match filter.logging(database) {
            Logging::Logged => continue,
            Logging::ProbablyLogged | Logging::ProbablyFiltered => &mut unproven,
            Logging::Filtered => &mut filtered,
        };
        found.insert((*database).to_owned());
    }

    unproven = &unproven - &remember(server, &filter, BTreeSet::new());
    let seen = search(server, &filter, &unproven).await?;
    unproven = &unproven - &remember(server, &filter, seen);

    let problems = [
        Unlogged::Filtered { setting, list: list.to_owned(), databases: filtered },
        Unlogged::Unproven { setting, list: list.to_owned(), databases: unproven },
    ];
    Ok(problems.into_iter().filter(|problem| !problem.databases().is_empty()).collect())
}

/// Those of `wanted` that have a row event since the server's start.
async fn search(
    server: &mut Inspector,
    filter: &BinlogFilter,
    wanted: &BTreeSet<String>,
) -> Result<BTreeSet<String>> {
    let mut seen = BTreeSet::new();
    if wanted.is_empty() {
        return Ok(seen);
    }

    let began = Instant::now();
    let Some(end) = server.binlog_end().await? else { return Ok(seen) };
    let files = server.binary_logs().await?;
    let newest_first = files.iter().rev().skip_while(|file| file.name != end.position.file);

    for (n_newer, file) in newest_first.enumerate() {
        let start = BinlogPosition::new(&file.name, BinlogPosition::FIRST_OFFSET);
        let mut pages = EventPages::new(start, &end.position);
        let mut missing: Vec<&String> = wanted.difference(&seen).collect();
        let mut is_of_this_run = n_newer == 0;

        // Only the last event of an older file shows whether the file counts.
        while (n_newer > 0 || !missing.is_empty())
            && let Some(page) = pages.next(server).await?
        {
            if n_newer >= N_RECENT_FILES && began.elapsed() > SEARCH_LIMIT {
                return Ok(seen);
            }

            for event in page.iter().filter(|event| event.kind == "Table_map") {
                missing.retain(|database| !filter.is_mapped(&event.info, database));
            }
            is_of_this_run |= page.last().is_some_and(|event| event.kind == "Rotate");
        }

        if !is_of_this_run {
            break;
        }

        seen = wanted.iter().filter(|database| !missing.contains(database)).cloned().collect();
        if seen.len() == wanted.len() {
            break;
        }
    }

    Ok(seen)
}

/// Adds `seen` to the databases that are proven for the server's present run, and returns them all.
fn remember(server: &Inspector, filter: &BinlogFilter, seen: BTreeSet<String>) -> BTreeSet<String> {
    let facts = server.facts();
    let mut current = Proven {
        server: facts.identity(),
        run: facts.run(),
        filter: filter.clone(),
        databases: seen,
    };

    let mut proven = PROVEN.lock();
    if let Some(idx) = proven.iter().position(|known| known.server == current.server) {
        let known = proven.swap_remove(idx);
        if known.run.is_same_run(&current.run) && known.filter == current.filter {
            current.run = known.run;
            current.databases.extend(known.databases);
        }
    }

    let all = current.databases.clone();
    proven.push(current);
    all
}

fn names(databases: &BTreeSet<String>) -> String {
    short_list(databases.iter().map(|database| quote_identifier(database)))
}
