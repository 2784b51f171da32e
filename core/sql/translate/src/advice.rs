//! Advises `dmctl table copy` for an ALTER whose resulting rows the target cannot compute. An
//! operator sees this only where replication may not copy the table automatically.
//!
//! The advice never pairs the copy with a `binlog replace` that leaves wrong rows in the table
//! until the copy begins: replication would continue meanwhile, and a cascade, RENAME or EXCHANGE
//! PARTITION could spread them to tables that are not copied.
//!
//! `binlog replace` executes the given SQL instead of the ALTER. In an EXCHANGE PARTITION,
//! `partner` is the other table.

use dm_ddl::Piece;
use dm_ddl::alter::{Change, PartitionChange};
use dm_ddl::statement::TableRole;
use dm_model::{TableName, command};

use crate::refusal::replace_command;
use crate::text::table_of;

/// The workaround text. It offers to drop the table and copy it anew and, where that suffices, to
/// copy into the existing table.
pub(crate) fn copy_again(alter: &Piece) -> String {
    let of_role = |wanted: TableRole| {
        alter.tables().filter(move |(role, _)| *role == wanted).map(|(_, table)| table)
    };
    let partner = || of_role(TableRole::ExchangePartner);
    let drops: Vec<String> = of_role(TableRole::Target)
        .chain(partner())
        .map(|table| format!("DROP TABLE {table}"))
        .collect();

    let copies: Vec<String> = [alter.renamed_to().unwrap_or_else(|| table_of(alter))]
        .into_iter()
        .chain(partner())
        .map(copy_command)
        .collect();
    let replace = replace_command(&drops);
    let copies = copies.join(" && ");

    // A copy into the existing table does not reproduce a RENAME or a partition change, so those
    // need the DROP.
    let outlasts_copy = |change: &Change| match change {
        Change::Partition(change) => *change != PartitionChange::Truncate,
        other => matches!(other, Change::RenameTable { .. }),
    };

    let anew = format!(
        "The table is missing until its copy begins, and loses what you have added to it in the \
         target: {replace} && {copies}"
    );
    if alter.alter_changes().any(outlasts_copy) {
        return format!("Have the table created and copied again. {anew}");
    }

    format!(
        "This command changes the table and replaces its rows: {copies} \
         ; or have it created again, too. {anew}"
    )
}

/// Advises a new copy or, alternatively, executing `steps` and accepting the values that the target
/// computes.
pub(crate) fn copy_or_accept<'a>(alter: &Piece, steps: impl Iterator<Item = &'a Piece>) -> String {
    // Omit DML steps, such as the DELETE that emulates ALTER IGNORE: `binlog replace` does not
    // accept them.
    let alters = steps.filter(|step| step.statement().written_table().is_none());
    let texts: Vec<String> = alters.map(|step| step.text().to_owned()).collect();
    if texts.is_empty() {
        return copy_again(alter);
    }

    format!(
        "{} ; or accept that the target's rows may DIFFER from the source's: {}",
        copy_again(alter),
        replace_command(&texts)
    )
}

fn copy_command(table: TableName) -> String {
    command!("dmctl table copy <task> {}", table.to_string()).to_string()
}
