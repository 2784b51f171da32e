//! Decides which known source each URL is. Both mistakes corrupt the target: a known server that
//! gets a new ID is copied twice, and a new server that gets a known ID is never copied. So the
//! user is asked whenever both are possible.
//!
//! It is called when `dmctl migrate` runs again for an existing migration. A known source is one
//! that the task has or once had; it is a member if the task still has it.

use std::collections::BTreeSet;

use dm_config::{SourceConfig, db::addresses};
use dm_model::{Argument, TableName, error::Report, human::short_list};

use super::known::{Earlier, Known};
use crate::{
    code::{BAD_OPTION, OTHER_ARGUMENTS, UNKNOWN_SERVER, refusal},
    migration::{Migration, Source},
};

/// What the server of a source URL has answered.
#[derive(Debug, Clone, Default)]
pub struct Observed {
    pub server_uuid: String,
    pub server_id: u32,
    /// `gtid_executed`, or MariaDB's `gtid_binlog_state` and `gtid_slave_pos`.
    pub gtids: String,
    pub is_replica: bool,
    /// Including those that are not selected.
    pub tables: Vec<TableName>,
}

/// The values of `--same-source`, `--new-source` and `--remove-source`. They may be repeated after
/// they have taken effect.
#[derive(Debug, Clone, Default)]
pub struct Answers {
    /// `ID=HOST:PORT`.
    pub same: Vec<String>,
    /// `HOST:PORT`.
    pub new: Vec<String>,
    /// `HOST:PORT` or `ID`.
    pub remove: Vec<String>,
}

impl Observed {
    pub(super) fn selected_by<'a>(
        &'a self,
        source: &'a Source,
    ) -> impl Iterator<Item = &'a TableName> {
        self.tables.iter().filter(move |table| source.selects(table))
    }
}

impl Answers {
    /// Whether `--remove-source` names this source.
    pub fn removes(&self, known: &Known) -> bool {
        self.remove.iter().any(|name| *name == known.id || is_at(known, name))
    }

    fn address_of(&self, known: &Known) -> Option<&str> {
        self.same.iter().find_map(|pair| pair.strip_prefix(known.id.as_str())?.strip_prefix('='))
    }
}

/// A source URL with its server.
struct Given<'a> {
    source: &'a Source,
    server: &'a Observed,
    address: String,
}

/// `migration` comes with source IDs that are numbered by the positions of the URLs. This gives
/// each source the ID of the known source that it is, or else a number above all known ones.
pub(super) fn assign_ids(
    migration: &mut Migration,
    earlier: &Earlier,
    observed: &[Observed],
    answers: &Answers,
) -> Result<(), Report> {
    let known = earlier.sources.as_slice();
    let urls = migration.sources.iter().zip(observed);
    let urls: Vec<Given> = urls
        .map(|(source, server)| Given { source, server, address: source.url.address() })
        .collect();

    let mut matches = Vec::new();
    for url in &urls {
        matches.push(url.find(earlier, answers)?);
    }
    let listed: Vec<&Known> = matches.iter().flatten().copied().collect();
    check_matches(known, &listed, answers)?;

    let numbers = known.iter().filter_map(|known| migration.number_of(&known.id));
    let mut last_number = numbers.max().map_or(0, u64::from);
    let mut ids = Vec::new();
    for (url, found) in urls.iter().zip(matches) {
        if let Some(found) = found {
            ids.push(found.id.clone());
            continue;
        }

        if !answers.new.iter().any(|address| shares_address(address, &url.address)) {
            url.check_new(known, &listed)?;
        }
        last_number += 1;
        ids.push(format!("{}-{last_number}", migration.name));
    }

    if listed.is_empty() {
        let text = format!("task {} exists, and none of its sources has a URL", migration.name);
        return Err(refusal(OTHER_ARGUMENTS, text).with_workaround(
            "Add the new sources before you remove the last old one, or use another --name.",
        ));
    }

    for (source, id) in migration.sources.iter_mut().zip(ids) {
        source.id = id;
    }
    Ok(())
}

impl Given<'_> {
    /// The source that has this URL's address. Its worker checks that the server has its binlog.
    fn find<'k>(
        &self,
        earlier: &'k Earlier,
        answers: &Answers,
    ) -> Result<Option<&'k Known>, Report> {
        // A failover may put a server with another UUID behind a known address. That is assumed
        // unless the server is already known as a source of these tables, or the cluster no longer
        // has the task: then nothing shows that the address means the same here as in the earlier
        // run.
        let uuid = &self.server.server_uuid;
        let is_other_shard = |known: &Known| known.has_read(uuid) && self.overlaps(known);
        let may_be_failover = earlier.task.is_some() && !earlier.sources.iter().any(is_other_shard);
        let fits = |known: &Known| {
            may_be_failover || known.has_read(uuid) || known.checkpoint.servers.is_empty()
        };

        let is_this = |known: &&Known| match answers.address_of(known) {
            Some(address) => shares_address(address, &self.address),
            None => known.is_member && is_at(known, &self.address) && fits(known),
        };
        let found: Vec<&Known> =
            earlier.sources.iter().filter(is_this).filter(|known| self.overlaps(known)).collect();

        match found[..] {
            [one, other, ..] => Err(regrouped(format!("one URL stands for {one} and {other}"))),
            [only] => Ok(Some(only)),
            [] => Ok(None),
        }
    }

    /// Refuses a URL that may be a known source. `listed` are the sources that have a URL.
    fn check_new(&self, known: &[Known], listed: &[&Known]) -> Result<(), Report> {
        let is_missing = |known: &Known| known.is_member && !has(listed, known);
        let candidates: Vec<&Known> = known.iter().filter(|known| self.overlaps(known)).collect();
        let those = |test: &dyn Fn(&Known) -> bool| -> Vec<&Known> {
            candidates.iter().copied().filter(|known| test(known)).collect()
        };

        let indications = [
            (
                "it has the same server UUID",
                those(&|known| known.has_read(&self.server.server_uuid)),
            ),
            ("it has transactions of the same server", those(&|known| self.shares_history(known))),
            ("it has the same address", those(&|known| is_at(known, &self.address))),
            ("no other URL names that source", those(&is_missing)),
            ("it is a replica", those(&|_| self.server.is_replica)),
        ];
        let Some((reason, suspects)) = indications.iter().find(|(_, found)| !found.is_empty())
        else {
            return Ok(());
        };

        let address = &self.address;
        let mut fix =
            vec![format!("If it is another shard, add --new-source {}", address.quoted())];
        for known in &candidates {
            if is_missing(known) || (!known.is_member && has(suspects, known)) {
                let answer = format!("{}={address}", known.id).quoted();
                fix.push(format!("If it is {known}, add --same-source {answer}"));
            }
        }
        if suspects.iter().any(|known| has(listed, known)) {
            fix.push("If it has the rows of another URL, give only one of the two.".to_owned());
        }

        let text = format!("{address} may be the known source {}: {reason}", short_list(suspects));
        Err(refusal(UNKNOWN_SERVER, text).with_workaround(fix.join("\n")))
    }

    /// Whether the URL selects what the source has migrated. A server may have several sources.
    fn overlaps(&self, known: &Known) -> bool {
        known.rules.as_ref().is_none_or(|rules| {
            [&self.source.typed.list, &self.source.block_allow_list]
                .iter()
                .any(|list| list.do_dbs == rules.patterns.list.do_dbs)
                || self.server.selected_by(self.source).any(|name| rules.allowed.allows_table(name))
        })
    }

    /// Whether the server has transactions of a server that the known source has also read.
    /// Unrelated MariaDB servers often have the same `server_id`, so the server's own ID is no
    /// evidence.
    fn shares_history(&self, known: &Known) -> bool {
        let own = self.server.server_id.to_string();
        let theirs = writers(&known.checkpoint.gtids);
        writers(&self.server.gtids).iter().any(|writer| *writer != own && theirs.contains(writer))
    }
}

/// Refuses two URLs for one source, and flags that contradict the URLs. `listed` are the known
/// sources that have a URL.
fn check_matches(known: &[Known], listed: &[&Known], answers: &Answers) -> Result<(), Report> {
    for (idx, source) in listed.iter().enumerate() {
        if has(&listed[..idx], source) {
            return Err(regrouped(format!("two URLs select tables of source {source}")));
        }
        if answers.remove.contains(&source.id) {
            let text = format!("--remove-source names {source}, and so does a URL");
            return Err(refusal(BAD_OPTION, text).with_workaround("Leave out one of the two."));
        }
    }

    for pair in &answers.same {
        let id = pair.split_once('=').map(|(id, _)| id);
        if !listed.iter().any(|source| Some(source.id.as_str()) == id) {
            let members = short_list(known.iter().filter(|known| known.is_member));
            let text = "--same-source takes ID=HOST:PORT, for a source and a URL with its tables";
            let fix = format!("The task has the sources {members}.");
            return Err(refusal(BAD_OPTION, text).with_workaround(fix));
        }
    }

    Ok(())
}

/// A table cannot move to another source, which has another checkpoint and shard name.
fn regrouped(text: String) -> Report {
    refusal(OTHER_ARGUMENTS, text)
        .with_workaround("Give one URL for each source, with its former databases.")
}

fn has(sources: &[&Known], known: &Known) -> bool {
    sources.iter().any(|source| source.id == known.id)
}

fn is_at(known: &Known, address: &str) -> bool {
    known.address.as_ref().is_some_and(|own| shares_address(own, address))
}

/// Each may be a list of addresses.
fn shares_address(one: &str, other: &str) -> bool {
    let one = one.to_lowercase();
    let other = other.to_lowercase();
    let [one, other] = [&one, &other]
        .map(|list| addresses::parse(list, SourceConfig::DEFAULT_PORT).unwrap_or_default());
    one.iter().any(|address| other.contains(address))
}

/// The UUIDs in MySQL's GTID sets, or the server IDs in MariaDB's.
fn writers(gtids: &str) -> BTreeSet<String> {
    let writer = |gtid: &str| match gtid.split_once(':') {
        Some((uuid, _)) => Some(uuid.trim().to_lowercase()),
        None => gtid.split('-').nth(1).map(str::to_owned),
    };
    gtids.split([',', ';']).filter_map(writer).collect()
}
