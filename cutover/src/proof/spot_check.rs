//! A cheap check for the worst that can happen unnoticed after a table's last scan: it is now empty
//! on one side, and has rows on the other.
//!
//! The item Data runs it when it relies on earlier scans, that is, without `--recompare`.

use dm_proto::pb::{ComparedTable, TableResult};
use tokio::time::Instant;

use crate::{
    Inventory, Migration, Result, TargetTable,
    proof::{
        TaskStatus,
        goal::{Goal, Proof},
    },
};

/// How often a table must be seen empty on one side only. Replication lag makes a busy queue look
/// like that at times.
const N_OBSERVATIONS: usize = 8;

type Suspect<'a> = (&'a TargetTable, &'a ComparedTable);

/// The tables that count as equal, but stay empty on one side while replication catches up. The
/// flag is false if replication was too slow to confirm that by `deadline`.
pub(crate) async fn one_sided<'a>(
    proof: &mut Proof,
    migration: &Migration,
    cluster: &impl TaskStatus,
    (inventory, results): (&'a Inventory, &'a [ComparedTable]),
    deadline: Instant,
) -> Result<(Vec<&'a str>, bool)> {
    let mut suspects: Vec<Suspect<'_>> = inventory.tables.values().zip(results).collect();
    suspects.retain(|(_, compared)| {
        matches!(compared.result(), TableResult::Equal | TableResult::HasLeftovers)
    });

    let mut is_confirmed = true;
    for _ in 0..N_OBSERVATIONS {
        suspects = still_one_sided(proof, suspects).await?;
        if suspects.is_empty() {
            break;
        }

        let ends = proof.ends().await?;
        if !proof.wait(migration, cluster, &ends, Goal::Applied(deadline)).await?.is_empty() {
            is_confirmed = false;
            break;
        }
    }

    Ok((suspects.into_iter().map(|(_, compared)| compared.table.as_str()).collect(), is_confirmed))
}

/// Returns the suspects that are empty on exactly one side now.
async fn still_one_sided<'a>(
    proof: &mut Proof,
    suspects: Vec<Suspect<'a>>,
) -> Result<Vec<Suspect<'a>>> {
    let mut in_source = vec![false; suspects.len()];
    for (source_idx, server) in proof.sources.iter_mut().enumerate() {
        let mut idxs = Vec::new();
        let mut names = Vec::new();
        for (idx, (table, _)) in suspects.iter().enumerate() {
            for shard in table.shards.iter().filter(|shard| shard.source_idx == source_idx) {
                idxs.push(idx);
                names.push(&shard.name);
            }
        }

        for (idx, has_rows) in idxs.into_iter().zip(server.have_rows(&names).await?) {
            in_source[idx] |= has_rows;
        }
    }

    let names: Vec<_> = suspects.iter().map(|(table, _)| &table.name).collect();
    let sides = in_source.into_iter().zip(proof.target.have_rows(&names).await?);

    // Rows only in the source are always suspect. Rows only in the target are not if the table
    // keeps extra rows on purpose, which its result or a note shows.
    let found =
        suspects.into_iter().zip(sides).filter(|((_, compared), (in_source, in_target))| {
            let is_exact = compared.result() == TableResult::Equal && compared.notes.is_empty();
            in_source != in_target && (*in_source || is_exact)
        });

    Ok(found.map(|(suspect, _)| suspect).collect())
}
