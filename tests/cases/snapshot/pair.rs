//! A source and a target, and complete subtasks between them: first the copy, then replication.
//! Each owner uses a source user of its own, so the server counts what each one has read.

use anyhow::{Context as _, Result, ensure};
use dm_subtask::status::UnitView;
pub(crate) use dm_tests::subtask::LIMIT;
use dm_tests::{
    Server, ServerKind, ServerOptions, config_text,
    pair::end_of_log,
    subtask::{Run, Subtask},
    wait,
};
use mysql_async::prelude::Queryable;

pub(crate) struct Pair {
    pub(crate) source: Server,
    pub(crate) target: Server,
    /// The port of the target, if a proxy is used.
    pub(crate) target_port: Option<u16>,
    /// Further lines for the task.
    pub(crate) lines: String,
    /// Further keys of its instance, for example `route-rules: [r]`.
    pub(crate) instance: String,
    pub(crate) mode: &'static str,
}

impl Pair {
    pub(crate) async fn start(source: ServerKind) -> Result<Self> {
        let options = ServerOptions::default().with("--performance-schema=ON");
        let (source, target) = tokio::try_join!(
            Server::start(source, options),
            Server::start(ServerKind::MariaDb, ServerOptions::default().with_server_id(2)),
        )?;
        let pair = Self {
            source,
            target,
            target_port: None,
            lines: String::new(),
            instance: String::new(),
            mode: "all",
        };

        let mut root = pair.source.root().await?;
        for epoch in 1..=4 {
            root.query_drop(format!("CREATE USER reader{epoch} IDENTIFIED BY 'dm'")).await?;
            root.query_drop(format!("GRANT ALL PRIVILEGES ON *.* TO reader{epoch}")).await?;
        }
        root.disconnect().await?;

        Ok(pair)
    }

    /// Fixes the number of the copy's writers, as [`Gate::close`](dm_tests::gate::Gate::close)
    /// requires.
    pub(crate) fn with_two_writers(mut self) -> Self {
        self.instance = "loader: {pool-size: 2}".to_owned();
        self
    }

    /// The text of a task that copies and replicates the schema with the same name. It does not
    /// validate, because cases count the rows that the copy reads.
    pub(crate) fn task_yaml(&self, schema: &str, dump: &str) -> String {
        let port = self.target_port.unwrap_or_else(|| self.target.port());
        let instance =
            if self.instance.is_empty() { String::new() } else { format!(", {}", self.instance) };
        let head = config_text::task_head(schema, self.mode, &config_text::database(port));

        format!(
            "{head}mysql-instances:\n  - {{source-id: one, block-allow-list: ba, \
             mydumper-config-name: d, validator-config-name: v{instance}}}\n\
             block-allow-list: {{ba: {{do-dbs: [{schema}]}}}}\n\
             validators: {{v: {{mode: none}}}}\nmydumpers: {{d: {{{dump}}}}}\n{}",
            self.lines,
        )
    }

    /// Runs the task in this process.
    pub(crate) fn run(&self, schema: &str, epoch: u64, dump: &str) -> Result<Run> {
        let task_yaml = self.task_yaml(schema, dump);
        let from =
            config_text::database_at("127.0.0.1", self.source.port(), &format!("reader{epoch}"));
        let source_yaml = config_text::source("one", &from, true);
        Subtask::new(task_yaml, source_yaml).run(epoch)
    }

    pub(crate) async fn on_source(&self, statements: &[&str]) -> Result<()> {
        self.source.execute(statements).await
    }

    /// The number of a table's rows that are in the target, according to its chunk checkpoints.
    pub(crate) async fn copied(&self, schema: &str, table: &str) -> Result<u64> {
        let sql = format!(
            "SELECT CAST(COALESCE(SUM(row_count), 0) AS UNSIGNED) FROM dm_meta.dm_snapshot_chunk \
             WHERE src_schema = '{schema}' AND src_table = '{table}'"
        );
        match self.target.number(&sql).await {
            Ok(n_rows) => Ok(n_rows),
            // The takeover has not created the table yet.
            Err(_) => Ok(0),
        }
    }

    /// Waits until the target has at least this many rows of a table.
    pub(crate) async fn until_copied(
        &self,
        run: &Run,
        schema: &str,
        table: &str,
        n_rows: u64,
    ) -> Result<()> {
        wait::until("rows of the copy", LIMIT, || async {
            ensure_alive(run)?;
            Ok((self.copied(schema, table).await? >= n_rows).then_some(()))
        })
        .await
    }

    /// Waits until the copy of a table is planned.
    pub(crate) async fn until_planned(&self, run: &Run, schema: &str, table: &str) -> Result<()> {
        let sql = format!(
            "SELECT COUNT(*) FROM dm_meta.dm_snapshot_chunk WHERE src_schema = '{schema}' \
             AND src_table = '{table}'"
        );
        wait::until("a plan", LIMIT, || async {
            ensure_alive(run)?;
            Ok((self.target.number(&sql).await? > 0).then_some(()))
        })
        .await
    }

    /// The number of rows that a user has read from the source's tables, according to the server's
    /// counters (`Handler_read_*`).
    pub(crate) async fn read_by(&self, user: &str) -> Result<u64> {
        let sql = format!(
            "SELECT CAST(SUM(variable_value) AS UNSIGNED) FROM performance_schema.status_by_user \
             WHERE user = '{user}' AND variable_name LIKE 'Handler_read_%'"
        );
        self.source.number(&sql).await
    }

    /// The number of rows that finished SELECT statements have examined in the source's table `t`
    /// of `schema`. Unlike [`read_by`](Self::read_by), it leaves out MySQL's data dictionary, of
    /// which a round reads thousands of rows.
    pub(crate) async fn selected(&self, schema: &str) -> Result<u64> {
        let sql = format!(
            "SELECT CAST(COALESCE(SUM(sum_rows_examined), 0) AS UNSIGNED) \
             FROM performance_schema.events_statements_summary_by_digest \
             WHERE digest_text LIKE 'SELECT %FROM `{schema}` . `t`%'"
        );
        self.source.number(&sql).await
    }

    /// Waits until replication runs.
    pub(crate) async fn until_sync(&self, run: &Run) -> Result<()> {
        wait::until("replication", LIMIT, || async {
            ensure_alive(run)?;
            Ok(matches!(run.cell.read().unit_view, UnitView::Sync(_)).then_some(()))
        })
        .await
    }

    /// Waits until all present changes of the source are in the target.
    pub(crate) async fn catch_up(&self, run: &Run) -> Result<()> {
        let end = end_of_log(&self.source).await?;
        wait::until("the target to catch up", LIMIT, || async {
            ensure_alive(run)?;
            let view = run.cell.read();
            Ok(match &view.unit_view {
                UnitView::Sync(sync) => (sync.synced.position >= end.position).then_some(()),
                UnitView::Load(_) | UnitView::Message(_) | UnitView::None => None,
            })
        })
        .await
        .with_context(|| format!("{:#?}", run.cell.read()))
    }

    /// Checks that these columns have the same rows in source and target.
    pub(crate) async fn same(&self, schema: &str, table: &str, columns: &str) -> Result<()> {
        let shown: Vec<String> = columns
            .split(',')
            .map(|column| format!("COALESCE(HEX({}), '-')", column.trim()))
            .collect();
        let row = format!("CONCAT_WS('|', {})", shown.join(", "));

        // `CHECKSUM TABLE` cannot be used, because order and storage differ.
        let sql = format!(
            "SELECT CONCAT(COUNT(*), ' ', COALESCE(SUM(CRC32({row})), 0), ' ', \
             COALESCE(BIT_XOR(CRC32(CONCAT('+', {row}))), 0)) FROM {schema}.{table}"
        );
        let there = self.source.text(&sql).await?;
        let here = self.target.text(&sql).await?;
        ensure!(there == here, "{schema}.{table}: {there} in the source, {here} in the target");

        Ok(())
    }

    /// The names of a schema's tables.
    pub(crate) async fn tables(server: &Server, schema: &str) -> Result<Vec<String>> {
        let mut conn = server.connect().await?;
        let sql = "SELECT table_name FROM information_schema.tables WHERE table_schema = ? \
                   ORDER BY table_name";
        let names = conn.exec(sql, (schema,)).await?;
        conn.disconnect().await?;
        Ok(names)
    }
}

fn ensure_alive(run: &Run) -> Result<()> {
    // After an error the query would be repeated. If the run has ended, the rows cannot arrive any
    // more, so this panics.
    assert!(!run.ended.is_finished(), "the run ended");
    Ok(())
}
