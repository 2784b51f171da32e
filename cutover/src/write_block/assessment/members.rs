//! Finds the other members of a source's Group Replication group, on which the write block has no
//! effect.
//!
//! DM does not log its account locks, and an election switches `read_only` off. So after a failover
//! the application could write to the former source's tables again. DM does not connect to a host
//! that only the server has named; it prints the statements instead.
//!
//! A Galera node or a group with several primaries cannot be blocked at all, because the other
//! members accept writes at the same time.

use std::collections::BTreeMap;

use dm_cutover_machine::{
    checklist::{Finding, Severity},
    options::BlockKind,
    plan::Account,
};
use dm_model::human::short_list;
use dm_mysql::{Result, inspector::Inspector};

use super::option::BlockOption;
use crate::{
    Address, Source,
    write_block::{
        problem::BlockProblem,
        query::{quote_account, rows, rows_if_allowed},
        restriction::locked_accounts,
    },
};

/// A server's Group Replication group.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Group {
    is_only_primary: bool,
    /// The `host:port` of the other members that the server lists.
    others: Vec<String>,
    /// Members may be missing in `others`: they have left for now, or DM may not read the list.
    has_unlisted: bool,
}

/// A member's UUID, host, port, state and role. MySQL 5.7 has no role.
type Member = [String; 5];

impl Group {
    /// `None` if the server is in no group.
    pub(super) async fn read(server: &mut Inspector) -> Result<Option<Self>> {
        if !server.facts().has_group_name {
            return Ok(None);
        }

        let sql = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('group_replication_group_seeds', \
                   'group_replication_local_address', 'group_replication_single_primary_mode', \
                   'read_only', 'server_uuid')";
        let variables = rows(server, sql).await?.into_iter().map(|[name, value]| (name, value));
        let variables = variables.collect();

        let role = if server.facts().is_at_least(8, 0) { "member_role" } else { "''" };
        let sql = format!(
            "SELECT member_id, member_host, member_port, member_state, {role} \
             FROM performance_schema.replication_group_members"
        );

        Ok(Self::parse(&variables, rows_if_allowed(server, &sql).await?.as_deref()))
    }

    /// Whether clients can commit on another member.
    pub(super) fn has_other_primary(&self) -> bool {
        !self.is_only_primary
    }

    fn other_members(&self) -> Vec<Address> {
        let unlisted = self.has_unlisted.then_some("any member of the group that DM cannot list");
        self.others.iter().map(String::as_str).chain(unlisted).map(Address::named).collect()
    }

    /// `members` is `None` if DM's user may not read them.
    fn parse(variables: &BTreeMap<String, String>, members: Option<&[Member]>) -> Option<Self> {
        let value = |name: &str| variables.get(name).map_or("", String::as_str);
        let listed = members.unwrap_or_default().iter();
        let (own, others): (Vec<_>, Vec<_>) =
            listed.partition(|[uuid, ..]| uuid == value("server_uuid") || uuid.is_empty());
        if members.is_some() && own.iter().all(|[.., state, _]| state == "OFFLINE") {
            return None;
        }

        let is_primary = match own.first() {
            Some([.., role]) if !role.is_empty() => role == "PRIMARY",
            Some(_) | None => value("read_only") == "OFF",
        };
        let seeds = value("group_replication_group_seeds").split(',').map(str::trim);
        let n_other_seeds = seeds
            .filter(|seed| !seed.is_empty() && *seed != value("group_replication_local_address"))
            .count();

        Some(Self {
            is_only_primary: is_primary && value("group_replication_single_primary_mode") == "ON",
            has_unlisted: members.is_none() || n_other_seeds > others.len(),
            others: others.iter().map(|[_, host, port, ..]| format!("{host}:{port}")).collect(),
        })
    }
}

/// A finding for each member on which the application could write after a failover.
pub(super) async fn findings(
    source: &Source,
    server: &mut Inspector,
    group: Option<&Group>,
    option: &BlockOption<'_>,
) -> Result<Vec<Finding>> {
    let members = group.map_or_else(Vec::new, Group::other_members);
    if members.is_empty() || option.block.kind == BlockKind::External || option.is_unfit {
        return Ok(Vec::new());
    }

    // If DM may not switch its session's binlog off, the locks are replicated.
    let sql = "SET sql_log_bin = @@sql_log_bin";
    let is_logged = server.try_execute(sql, "switch the session's binlog off").await?.is_some();
    let mut locks: Vec<&Account> = Vec::new();
    if !is_logged {
        locks.extend(locked_accounts(&option.block.restrictions));
    }

    let unlocked = option.proposal.unlocked.iter().map(|login| &login.account);
    let open: Vec<&Account> = locks.iter().copied().chain(unlocked).collect();
    if open.is_empty() {
        return Ok(Vec::new());
    }

    let statements = lock_statements(&locks);
    let finding = |member: &Address| {
        let problem = BlockProblem::OpenMember {
            side: source.side(),
            member: member.to_string(),
            accounts: short_list(&open),
        };
        let accounts = open.iter().map(ToString::to_string);
        problem
            .to_finding(Severity::Blocks)
            .about(accounts.chain([source.side().to_string(), member.to_string()]))
            .with_command(member.script(statements.clone()))
    };

    Ok(members.iter().map(finding).collect())
}

/// They are not logged, because a member with a transaction of its own cannot rejoin its group.
fn lock_statements(accounts: &[&Account]) -> Vec<String> {
    if accounts.is_empty() {
        return Vec::new();
    }

    let accounts: Vec<String> = accounts.iter().copied().map(quote_account).collect();
    vec![
        "SET @dm_read_only = @@super_read_only, GLOBAL super_read_only = OFF;".to_owned(),
        "SET sql_log_bin = 0;".to_owned(),
        format!("ALTER USER IF EXISTS {} ACCOUNT LOCK;", accounts.join(", ")),
        "SET GLOBAL super_read_only = @dm_read_only;".to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The server is `a`. Each member is `uuid state role`.
    fn parse(changes: &[(&str, &str)], members: Option<&[&str]>) -> Option<Group> {
        let usual = [
            ("server_uuid", "a"),
            ("read_only", "OFF"),
            ("group_replication_single_primary_mode", "ON"),
            ("group_replication_local_address", "a:33061"),
            ("group_replication_group_seeds", "a:33061, b:33061"),
        ];
        let variables = usual.iter().chain(changes);
        let variables = variables.map(|(name, value)| (name.to_string(), value.to_string()));
        let member = |text: &&str| {
            let words: Vec<&str> = text.split(' ').collect();
            [words[0], words[0], "3306", words[1], words[2]].map(str::to_owned)
        };
        let members: Option<Vec<Member>> = members.map(|all| all.iter().map(member).collect());

        Group::parse(&variables.collect(), members.as_deref())
    }

    #[test]
    fn a_member_that_has_left_or_is_hidden_still_counts() {
        let both = parse(&[], Some(&["a ONLINE PRIMARY", "b ONLINE SECONDARY"])).unwrap();
        assert_eq!((both.others, both.has_unlisted), (vec!["b:3306".to_owned()], false));

        assert!(parse(&[], Some(&["a ONLINE PRIMARY"])).unwrap().has_unlisted);
        assert!(parse(&[], None).unwrap().has_unlisted);
        assert_eq!(parse(&[], Some(&["a OFFLINE "])), None);
    }

    #[test]
    fn only_the_single_primary_can_be_blocked() {
        let has_other = |changes: &[(&str, &str)], own| {
            parse(changes, Some(&[own])).unwrap().has_other_primary()
        };
        let read_only = [("read_only", "ON")];

        assert!(!has_other(&read_only, "a ONLINE PRIMARY"));
        assert!(has_other(&read_only, "a ONLINE SECONDARY"));
        assert!(has_other(&[("group_replication_single_primary_mode", "OFF")], "a ONLINE PRIMARY"));
        assert!(!has_other(&[], "a ONLINE "));
        assert!(has_other(&read_only, "a ONLINE "));
    }
}
