//! A gate in a target at which a copy stands still in its middle, so that its owner can be ended
//! there however fast the machine is, or slow the test.

use anyhow::{Context as _, Result, ensure};
use dm_store::fence::ensure_meta_tables;
use mysql_async::{Conn, prelude::Queryable};

use crate::Server;

/// Rows of one transaction of a copy, at most.
pub const TRANSACTION_ROWS: u64 = 10_000;

/// Closed until it is dropped or opened.
pub struct Gate {
    holder: Conn,
}

impl Gate {
    /// Lets the task write about so many rows, of whatever tables; the transaction that would bring
    /// more waits in the target, and so does every one after it. What is committed then is at most
    /// that, and at least that less one transaction for each writer. So a task with several
    /// threads must set `pool-size`: otherwise the copy adds writers when the target is slow.
    ///
    /// Rows are counted by the server's own counter, which a transaction can read without waiting
    /// for others. The task must not have begun, and nobody else may write to the target.
    pub async fn close(target: &Server, task: &str, n_rows: u64) -> Result<Self> {
        const WRITTEN: &str = "(SELECT CAST(variable_value AS UNSIGNED) \
                               FROM information_schema.global_status \
                               WHERE variable_name = 'HANDLER_WRITE')";

        let mut holder = holder(target).await?;
        let written: Option<u64> = holder.query_first(format!("SELECT {WRITTEN}")).await?;
        let limit = written.context("the server's counter")? + n_rows;

        Self::close_while(holder, task, &format!("NEW.state <> 'planned' AND {WRITTEN} > {limit}"))
            .await
    }

    /// Lets the task write all rows of a chunk, and not say that they are all; of chunks whose last
    /// rows fill a transaction.
    pub async fn close_to_checkpoints(target: &Server, task: &str) -> Result<Self> {
        Self::close_while(holder(target).await?, task, "NEW.state = 'done'").await
    }

    /// Lets the task make its target tables, and not say in what chunks it will read the source.
    pub async fn close_to_plans(target: &Server, task: &str) -> Result<Self> {
        Self::close_while(holder(target).await?, task, "NEW.state = 'planned'").await
    }

    /// Lets the task copy all tables but one.
    pub async fn close_to_table(target: &Server, task: &str, table: &str) -> Result<Self> {
        let condition = format!("NEW.state <> 'planned' AND NEW.src_table = '{table}'");
        Self::close_while(holder(target).await?, task, &condition).await
    }

    async fn close_while(mut holder: Conn, task: &str, condition: &str) -> Result<Self> {
        let name = format!("gate_{task}");
        let is_ours: Option<u64> =
            holder.query_first(format!("SELECT GET_LOCK('{name}', 0)")).await?;
        ensure!(is_ours == Some(1), "the gate is held by someone else");

        // every transaction of a copy ends with the checkpoint of its chunk
        holder
            .query_drop(format!(
                "CREATE TRIGGER dm_meta.{name} BEFORE INSERT ON dm_meta.dm_snapshot_chunk \
                 FOR EACH ROW WHILE NEW.task = '{task}' AND IS_USED_LOCK('{name}') IS NOT NULL \
                 AND {condition} DO DO SLEEP(0.02); END WHILE"
            ))
            .await?;

        Ok(Self { holder })
    }

    pub async fn open(self) -> Result<()> {
        self.holder.disconnect().await?;
        Ok(())
    }
}

async fn holder(target: &Server) -> Result<Conn> {
    let mut holder = target.root().await?;
    ensure_meta_tables(&mut holder, "dm_meta").await?;
    Ok(holder)
}
