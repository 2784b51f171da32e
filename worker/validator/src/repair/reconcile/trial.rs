//! Finds the *incompatible rows* of one table: the target's rows that the former source would
//! refuse, or store differently.
//!
//! The differing rows are inserted into a temporary table with the former source's definition,
//! which a server allows under `super_read_only`, and are read back. That table has neither the
//! unchanged rows nor partitions, so queries check the real table's unique keys and partitions. For
//! temporary tables, see `read_only` in the MySQL manual, "Server System Variables".
//!
//! This runs while a rollback by comparison is planned, so that such rows are known before anything
//! is written. `source` is the former source, and the real table is its table that the repair would
//! write to. The `relaxations` are the ALTER TABLE clauses that will run there before the repair. A
//! table is `untried`, with a reason, if the trial is impossible or incomplete.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::{
    ParseContext,
    lexer::lex,
    table::{Index, IndexOn, IndexPart, Table as TableDef},
};
use dm_model::{
    TableName,
    error::Chain,
    quoting::{literal, quote_identifier},
};
use dm_mysql::error_number::is_duplicate_key;
use dm_store::repair_fence::Scratch;
use dm_validation::{
    reader::Reader,
    reconciliation::{IncompatibleRow, TableOutcome},
    record::RowKey,
    repair::Action,
    row::{Found, Key, Row},
};

use super::{
    Pass, Subject,
    differences::{Batch, Detail, Differences, ReaderPair, Suspects},
    error::{Error, Result},
    statements::Table,
};

const NAME: &str = "_dm_trial";
/// The temporary table is checked and emptied after INSERTs of this size.
const ROUND_BYTES: usize = 64 << 20;
/// Further incompatible rows of a table are only counted.
const MAX_LISTED: usize = 100;
/// Room in a packet for the comment that marks a statement as DM's.
const MARK_BYTES: u64 = 32;
/// ALTER TABLE drops a key that the temporary table was created without.
const NO_SUCH_KEY: u16 = 1091;
/// ALTER TABLE drops the key of the AUTO_INCREMENT column, which must have one. The real table gets
/// another key from an ADD clause, but `create` skips those clauses.
const WRONG_AUTO_KEY: u16 = 1075;
/// Why a table was not tried.
pub(super) const OTHER_KEY: &str = "the rollback changes its key or the kind of a column";

struct Trial<'a> {
    real: &'a Table,
    temporary: &'a Table,
    /// The unique keys that the target may not enforce in the same way.
    unique_keys: &'a [&'a Index],
    /// The real table's partitions will change before the rows are repaired.
    gets_partitions: bool,
    rows: Differences<'a>,
    scratch: Scratch,
    /// The target's version of the rows in the temporary table.
    tried: BTreeMap<Key, Found>,
    n_bytes: usize,
    outcome: &'a mut TableOutcome,
}

/// Adds the incompatible rows to `outcome`, or the reason why the server does not allow the trial.
pub(super) async fn run(
    pass: &Pass,
    subject: &Subject,
    suspects: Suspects,
    reader_pair: &mut ReaderPair,
    outcome: &mut TableOutcome,
) -> Result<()> {
    if outcome.tally.n_inserted + outcome.tally.n_updated == 0 {
        return Ok(());
    }

    match Box::pin(try_all(pass, subject, suspects, reader_pair, outcome)).await {
        Err(Error::Write(error)) if error.number() == Some(WRONG_AUTO_KEY) => {
            outcome.untried = Some(OTHER_KEY.to_owned());
            Ok(())
        }
        Err(Error::Write(error)) if error.number().is_some() => {
            outcome.untried = Some(Chain(&*error).to_string());
            Ok(())
        }
        Err(Error::Definition) => {
            outcome.untried = Some("DM cannot derive a temporary table from it".to_owned());
            Ok(())
        }
        tried => tried,
    }
}

async fn try_all(
    pass: &Pass,
    subject: &Subject,
    suspects: Suspects,
    reader_pair: &mut ReaderPair,
    outcome: &mut TableOutcome,
) -> Result<()> {
    let real = &subject.table;
    let name = TableName::new(subject.job.pair.source.schema.as_str(), NAME);
    let mut scratch = Box::pin(Scratch::connect(&pass.config)).await?;
    let create_sql = Box::pin(create(&mut scratch, subject, &name)).await?;

    let temporary =
        pass.table(reader_pair, &subject.job, &name, [&create_sql, &subject.target_sql])?;
    // The target's rows are read with the real table's queries, but are inserted into the temporary
    // table and compared there. That works only if the relaxations have changed neither how the
    // rows are compared (`plan.target`) nor how their values are selected.
    if temporary.plan.target != real.plan.target || temporary.select_list() != real.select_list() {
        outcome.untried = Some(OTHER_KEY.to_owned());
        return Ok(());
    }

    let own = &temporary.in_source().side.table_def;
    let mut unique_keys: Vec<&Index> = own.unique_keys().collect();
    let in_target = &real.plan.target.side.table_def;
    unique_keys.retain(|key| !is_enforced(key, in_target) && !has_own_counter(key, own, in_target));

    let mut trial = Trial {
        real,
        temporary: &temporary,
        unique_keys: &unique_keys,
        gets_partitions: subject.job.relaxations.iter().any(|clause| accepts_all_rows(clause)),
        rows: Differences::new(real, reader_pair, suspects),
        scratch,
        tried: BTreeMap::new(),
        n_bytes: 0,
        outcome,
    };

    // A tried row must be complete. So a batch has the target's row (`values`), and the former
    // source's values of the columns that the target does not supply (`kept`), which the repair
    // leaves as they are.
    while let Some(batch) = trial.rows.next(Detail::TargetAndKept).await? {
        if trial.n_bytes > ROUND_BYTES {
            Box::pin(trial.check()).await?;
            trial.scratch.execute(&format!("DELETE FROM {name}")).await?;
            trial.outcome.untried = (!unique_keys.is_empty())
                .then(|| "too many rows differ to find all duplicate keys among them".to_owned());
        }
        Box::pin(trial.insert(batch)).await?;
    }

    Box::pin(trial.check()).await
}

/// Creates the temporary table as the real one will be during the repair, and returns its
/// definition. What the rollback adds comes from the target, so the target's rows fit it.
async fn create(scratch: &mut Scratch, subject: &Subject, name: &TableName) -> Result<String> {
    let table_def = &subject.table.in_source().side.table_def;
    let definition = definition(&subject.source_sql, table_def).ok_or(Error::Definition)?;
    scratch.execute(&format!("CREATE TEMPORARY TABLE {name} {definition}")).await?;

    for clause in &subject.job.relaxations {
        if clause.starts_with("ADD ") || accepts_all_rows(clause) {
            continue;
        }

        // The columns keep their order, in which their values are read.
        let clause = match clause.rsplit_once(" AFTER `") {
            Some((head, _)) if clause.ends_with('`') => head,
            Some(_) | None => clause.trim_end_matches(" FIRST"),
        };
        match scratch.execute(&format!("ALTER TABLE {name} {clause}")).await {
            Err(error) if error.number() == Some(NO_SUCH_KEY) => {}
            altered => altered?,
        }
    }

    let mut shown = String::new();
    let take = |row: &[Option<&[u8]>]| {
        if let [_, Some(sql)] = row {
            shown = String::from_utf8_lossy(sql).replacen("TEMPORARY ", "", 1);
        }
    };
    scratch.read(&format!("SHOW CREATE TABLE {name}"), take).await?;

    Ok(shown)
}

/// Whether the clause gives the real table a partition for every row of the target.
fn accepts_all_rows(clause: &str) -> bool {
    clause.starts_with("ADD PARTITION ") || clause == "REMOVE PARTITIONING"
}

/// The part of a SHOW CREATE TABLE after the name, without what a temporary table cannot have. It
/// keeps the server's text, because `table_def` lacks the CHECK constraints.
fn definition(create_sql: &str, table_def: &TableDef) -> Option<String> {
    // Cutting a name or string at its line break would turn the rest of it into SQL.
    let tokens = lex(create_sql, &ParseContext::default()).ok()?.tokens;
    let mut texts =
        tokens.iter().filter_map(|token| create_sql.get(token.span.start..token.span.end));
    if texts.any(|text| text.ends_with(['`', '\'', '"']) && text.contains('\n')) {
        return None;
    }

    let (body, _) = create_sql.split_once("(\n  ")?.1.split_once("\n)")?;
    let is_possible = |line: &&str| {
        let is_foreign = line.starts_with("CONSTRAINT ") && line.contains(" FOREIGN KEY (");
        let kinds = ["FULLTEXT ", "SPATIAL ", "VECTOR "];
        !is_foreign && !kinds.iter().any(|kind| line.starts_with(*kind))
    };
    let lines: Vec<&str> = body.split(",\n  ").filter(is_possible).collect();

    let options = [
        ("ENGINE", &table_def.engine),
        ("CHARSET", &table_def.charset),
        ("COLLATE", &table_def.collation),
    ];
    let options: String = options
        .into_iter()
        .filter_map(|(option, value)| Some(format!(" {option}={}", literal(value.as_deref()?))))
        .collect();

    Some(format!("({}){options}", lines.join(",")))
}

/// Whether no two rows of the `target` can share a value of `key`. Rows that were read at different
/// times still can, so such a conflict is no incompatible row. Collations of one name differ among
/// products.
fn is_enforced(key: &Index, target: &TableDef) -> bool {
    let has_no_collation = |part: &IndexPart| match &part.on {
        IndexOn::Column(name) => {
            target.column(name).is_some_and(|(_, column)| !column.data_type.has_charset())
        }
        IndexOn::Expression(_) => false,
    };
    key.parts.iter().all(has_no_collation) && target.unique_keys().any(|own| own.parts == key.parts)
}

/// Whether the former source generates a part of `key`, such as an invisible primary key. The
/// temporary table's counter begins at 1, so its values would conflict.
fn has_own_counter(key: &Index, own: &TableDef, target: &TableDef) -> bool {
    key.parts.iter().any(|part| match &part.on {
        IndexOn::Column(name) => {
            target.column(name).is_none()
                && own.column(name).is_some_and(|(_, column)| column.auto_increment)
        }
        IndexOn::Expression(_) => false,
    })
}

impl Trial<'_> {
    async fn insert(&mut self, batch: Batch) -> Result<()> {
        let max_packet_bytes = self.rows.reader_pair().source.facts().max_allowed_packet;
        let mut inserts = Vec::new();
        let mut keys = Vec::new();

        for (key, versions) in batch {
            match versions.action(self.real) {
                Action::Nothing | Action::Delete(_) => continue,
                Action::Insert(_) | Action::Update if self.tried.contains_key(&key) => continue,
                Action::Insert(_) | Action::Update => {}
                // `action` refuses only a unique key that one side has more than once. It never
                // returns `Retry`, which belongs to a repair during replication.
                Action::Retry | Action::Refuse(_) => {
                    let columns = self.real.plan.key_columns().cloned().collect();
                    self.add(&key, columns, "several rows have this key");
                    continue;
                }
            }

            // `kept` is empty for a row that the former source lacks, so those columns get their
            // defaults. A table without a unique key may need several copies; only one is tried.
            let n_copies = 1;
            match self.temporary.insert(&versions.values, &versions.kept, n_copies) {
                Ok(insert) if insert.sql.len() as u64 + MARK_BYTES >= max_packet_bytes => {
                    self.add(&key, Vec::new(), "the row exceeds max_allowed_packet");
                }
                Ok(insert) => {
                    self.n_bytes += insert.sql.len();
                    inserts.push(insert);
                    keys.push(key.clone());
                    self.tried.insert(key, versions.in_target);
                }
                Err(error) => self.add_refused(&key, &Chain(&error).to_string()),
            }
        }

        for (idx, (number, message)) in self.scratch.insert(&inserts).await? {
            let key = &keys[idx];
            let unique_keys = self.unique_keys;
            self.tried.remove(key);

            if !is_duplicate_key(number) {
                let message = message.trim_end_matches(" at row 1");
                self.add_refused(key, &format!("{message} ({number})"));
            } else if let Some(index) = unique_keys.iter().find(|key| names(&message, &key.name)) {
                self.add_duplicate(key, index);
            }
        }

        Ok(())
    }

    /// Checks the rows that the temporary table has accepted, and forgets them.
    async fn check(&mut self) -> Result<()> {
        let plan = &self.temporary.plan;
        let reader = self.temporary.in_source();
        let tried = std::mem::take(&mut self.tried);
        self.n_bytes = 0;

        let mut stored = self.select(reader, "TRUE").await?;
        for (key, wanted) in &tried {
            let columns = match stored.remove(key) {
                Some(found) => plan.differing_columns(&found, wanted),
                None => plan.key_columns().collect(),
            };
            if !columns.is_empty() {
                let columns = columns.into_iter().cloned().collect();
                self.add(key, columns, "the former source would store a different value");
            }
        }

        for index in self.unique_keys {
            Box::pin(self.find_duplicates_with_unchanged(index, &tried)).await?;
        }

        if let Some((expression, condition)) = self.outside_partitions().await? {
            for key in self.select(reader, &condition).await?.into_keys() {
                self.add_refused(&key, &format!("no partition has this value of {expression}"));
            }
        }

        Ok(())
    }

    /// Finds the rows of the temporary table that would get a duplicate key in `index` of the real
    /// table, because a row that the repair does not change has their value.
    async fn find_duplicates_with_unchanged(
        &mut self,
        index: &Index,
        tried: &BTreeMap<Key, Found>,
    ) -> Result<()> {
        let real = self.real.in_source();
        let temporary = self.temporary.in_source();
        let list = index.parts.iter().map(indexed_value).collect::<Vec<_>>().join(", ");
        let shares_value = |other: &Reader, condition: &str| {
            format!("({list}) IN (SELECT {list} FROM {} WHERE {condition})", other.side.name)
        };

        // The real rows that share a value with a tried row, and are not tried themselves.
        let holders = self.select(real, &shares_value(temporary, "TRUE")).await?;
        let holders: Vec<Key> =
            holders.into_keys().filter(|key| !tried.contains_key(key)).collect();

        let mut n_done = 0;
        while n_done < holders.len() {
            let mut batch = self.rows.read(&holders[n_done..], Detail::None).await?;
            n_done += batch.len();
            // Only rows that equal the target's stay as they are. The repair changes or deletes the
            // others.
            batch.retain(|_, row| row.in_source == row.in_target && !row.in_source.is_absent());

            // `hashes` are the former source's hashes of these keys. The condition is *exact*
            // because it compares them too: `=` alone could match other rows under a collation.
            let keys: Vec<Key> = batch.keys().cloned().collect();
            let hashes: BTreeSet<String> = batch.into_values().flat_map(|row| row.hashes).collect();
            // `None` only if `keys` is empty. No row of the batch stays then, so none can conflict.
            let Some(staying) = real.exact_condition_of_all(&keys, &hashes) else { continue };

            for key in self.select(temporary, &shares_value(real, &staying)).await?.into_keys() {
                self.add_duplicate(&key, index);
            }
        }

        Ok(())
    }

    /// The real table's partitioning expression, and the condition for rows without a partition.
    /// `None` if every row has one.
    async fn outside_partitions(&mut self) -> Result<Option<(String, String)>> {
        let side = &self.real.in_source().side;
        if self.gets_partitions || !side.table_def.tail.contains("PARTITION BY") {
            return Ok(None);
        }

        let sql = format!(
            "SELECT partition_method, partition_expression, partition_description \
             FROM information_schema.partitions WHERE table_schema = {} AND table_name = {} \
             ORDER BY partition_ordinal_position",
            literal(&side.name.schema),
            literal(&side.name.table)
        );
        let mut partitions = Vec::new();
        let take = |row: &[Option<&[u8]>]| {
            if let [Some(method), Some(expression), Some(values)] = row {
                let texts = [method, expression, values];
                partitions.push(texts.map(|text| String::from_utf8_lossy(text).into_owned()));
            }
        };
        self.scratch.read(&sql, take).await?;

        let Some([method, expression, last]) = partitions.last() else { return Ok(None) };
        let lists: Vec<&str> = partitions.iter().map(|[.., values]| values.as_str()).collect();
        // In the table's definition, MariaDB's "PARTITION `p` DEFAULT" takes all values that no
        // other LIST partition names, as MAXVALUE takes all higher ones in a RANGE. See the MariaDB
        // manual, "LIST Partitioning Type".
        let condition = if method.starts_with("RANGE") && !last.contains("MAXVALUE") {
            format!("({expression}) >= ({last})")
        } else if method.starts_with("LIST") && !side.table_def.tail.contains("` DEFAULT") {
            let list = lists.join(",");
            // `IN` is never true for NULL. If a partition lists NULL, `x = x` excludes such rows
            // from the condition.
            let unless_null = format!(" AND ({expression}) = ({expression})");
            let rest = if list.contains("NULL") { unless_null.as_str() } else { "" };
            format!("(({expression}) IN ({list})) IS NOT TRUE{rest}")
        } else {
            return Ok(None);
        };

        Ok(Some((expression.clone(), condition)))
    }

    async fn select(&mut self, reader: &Reader, condition: &str) -> Result<BTreeMap<Key, Found>> {
        let mut found: BTreeMap<Key, Found> = BTreeMap::new();
        let mut row = Row::default();
        let add = |values: &[Option<&[u8]>]| {
            reader.read(values, &mut row);
            found.entry(row.key().to_vec()).or_default().add(&row);
        };
        Box::pin(self.scratch.read(&reader.select(condition), add)).await?;

        Ok(found)
    }

    fn add_duplicate(&mut self, key: &[u8], index: &Index) {
        let columns = index.parts.iter().map(|part| match &part.on {
            IndexOn::Column(text) | IndexOn::Expression(text) => text.clone(),
        });
        let name = quote_identifier(&index.name);
        self.add(key, columns.collect(), &format!("another row has this value of the key {name}"));
    }

    /// Adds an incompatible row of the columns that `message` names.
    fn add_refused(&mut self, key: &[u8], message: &str) {
        let side = &self.real.in_source().side;
        let table = self.temporary.in_source().side.name.to_string();
        let message = message.replace(&format!("{table}."), "");

        let columns = side.table_def.columns.iter().map(|column| column.name.clone());
        let columns = columns.filter(|name| names(&message, name)).collect();
        self.add(key, columns, &message.replace(NAME, &side.name.table));
    }

    fn add(&mut self, key: &[u8], columns: Vec<String>, reason: &str) {
        self.outcome.n_incompatible_rows += 1;
        if self.outcome.incompatible_rows.len() < MAX_LISTED {
            let key = RowKey(self.real.plan.cells(key));
            self.outcome.incompatible_rows.push(IncompatibleRow {
                key,
                columns,
                reason: reason.to_owned(),
            });
        }
    }
}

/// Whether a server's message has the name of a column or key, in one of the usual quotations.
fn names(message: &str, name: &str) -> bool {
    let quotations = [format!("'{name}'"), format!(".{name}'"), quote_identifier(name)];
    quotations.iter().any(|quoted| message.contains(quoted.as_str()))
}

fn indexed_value(part: &IndexPart) -> String {
    match (&part.on, part.prefix) {
        (IndexOn::Column(name), None) => quote_identifier(name),
        (IndexOn::Column(name), Some(len)) => format!("LEFT({}, {len})", quote_identifier(name)),
        (IndexOn::Expression(expression), _) => format!("({expression})"),
    }
}
