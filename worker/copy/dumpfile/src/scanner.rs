//! The first pass over a file: follows its session settings, collects its definitions, checks every
//! row of the included tables, and splits these rows into segments.
//!
//! It runs before the load writes anything, so that a damaged dump is refused as a whole. A `Run`
//! here is a series of rows with the same table and columns.

mod definition;

use std::{collections::BTreeMap, io::Read, sync::Arc};

use dm_ddl::{
    ParseContext, SqlMode,
    table::{Column, DataType},
};
use dm_model::TableName;
use dm_row::literal::charset::Charset;

use crate::{
    contents::{Contents, Definition, Removal, Removed, Sequence},
    csv,
    decoder::{Decoder, Encoding, Format, column_runs},
    error::{Error, FileDefect},
    input::Input,
    limits::Limits,
    listing::format_of,
    positions::{Channel, Positions},
    row::{Backslash, Quoting, Row},
    segment::Segment,
    sql::{self, Insert, Item, Splitter},
    statement::{Name, Statement, context_of, session::Session},
};

/// An identifier has up to 64 characters.
const MAX_NAME_BYTES: usize = 256;

/// The settings for all files of a dump.
#[derive(Clone)]
pub struct Options {
    /// Whether the task migrates a table.
    pub includes: Arc<dyn Fn(&TableName) -> bool + Send + Sync>,
    /// The time zone of files that set none.
    pub time_zone: Option<String>,
    /// False for Dumpling's `--escape-backslash=false`, which its files do not record.
    pub escapes_backslash: bool,
    /// The `metadata` file has Dumpling's format, so `SET NAMES binary` may be untrue.
    pub may_be_dumpling: bool,
    /// A segment ends with the row that reaches this size. Each writer holds one segment in memory.
    pub segment_bytes: u64,
    pub limits: Limits,
}

impl Default for Options {
    fn default() -> Self {
        let includes = Arc::new(|_: &TableName| true);
        Self {
            includes,
            time_zone: None,
            escapes_backslash: true,
            may_be_dumpling: false,
            segment_bytes: 16 << 20,
            limits: Limits::default(),
        }
    }
}

/// What a file's name and the other files say about its contents. The default is nothing.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    pub database: Option<String>,
    /// The only table whose rows the file may contain.
    pub table: Option<(TableName, Arc<Definition>)>,
    /// An empty file is valid, rather than truncated.
    pub may_be_empty: bool,
    /// The tables that other files define, as `schema.sql` does for `data.sql`.
    pub other_tables: Arc<BTreeMap<TableName, Arc<Definition>>>,
}

/// Adds the contents of `file`, whose decompressed bytes `reader` returns.
///
/// # Errors
/// The file is damaged or not supported. `contents` then has what precedes the error.
pub fn scan(
    file: &str,
    reader: impl Read,
    scope: Scope,
    options: &Options,
    contents: &mut Contents,
) -> Result<(), Error> {
    let mut scanner = Scanner {
        file,
        options,
        contents,
        scope,
        input: Input::new(reader, 0, options.limits.clone()),
        row: Row::default(),
        splitter: Splitter::default(),
        session: Session::default(),
        dumped_database: None,
        dump: Dump::default(),
    };

    scanner.run().map_err(|problem| {
        let offset = scanner.input.offset_of(&problem);
        problem.at(file, offset)
    })
}

fn checked_name(name: String) -> Result<String, FileDefect> {
    if name.len() > MAX_NAME_BYTES {
        Err(FileDefect::Expected("a name of at most 64 characters"))
    } else {
        Ok(name)
    }
}

struct Scanner<'a, R> {
    file: &'a str,
    options: &'a Options,
    contents: &'a mut Contents,
    scope: Scope,
    input: Input<R>,
    row: Row,
    splitter: Splitter,
    session: Session,
    /// What a comment has named. It counts only until a USE, since the client ignores comments.
    dumped_database: Option<String>,
    dump: Dump,
}

/// The output of one run of a dump tool. A file may be a concatenation of several.
#[derive(Default)]
struct Dump {
    positions: Positions,
    /// The GTID statements, which may come before or after their positions.
    gtid_sets: Vec<String>,
    /// Further positions are those of the dumped server's primaries.
    expects_channels: bool,
    /// mysqldump's first comment was read. Its last one proves that the file is complete.
    needs_footer: bool,
    /// A transaction is open, whose rows the server would roll back at the end of the file.
    needs_commit: bool,
    /// Only included tables count for these two.
    has_definitions: bool,
    has_rows: bool,
}

/// Consecutive rows of an included table.
struct Run {
    table: TableName,
    decoder: Decoder,
    /// The index of the AUTO_INCREMENT column's value in a row.
    auto_increment_idx: Option<usize>,
    /// The segment that is being filled.
    segment: Segment,
}

impl<R: Read> Scanner<'_, R> {
    fn run(&mut self) -> Result<(), FileDefect> {
        self.input.accept("\u{feff}".as_bytes())?;
        match self.input.ahead(2)? {
            [] if self.scope.may_be_empty => {
                self.contents
                    .with_empty_files
                    .extend(self.scope.table.take().map(|(name, _)| name));
                Ok(())
            }
            [] => Err(FileDefect::Truncated("all of its content")),
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(FileDefect::Utf16),
            _ if format_of(self.file) == "csv" => self.scan_csv(),
            _ => self.scan_sql(),
        }
    }

    fn scan_csv(&mut self) -> Result<(), FileDefect> {
        let (table, _) = self.scope.table.clone().ok_or(FileDefect::NoDefinition)?;
        let backslash = self.quoting().backslash;
        csv::read_row(&mut self.input, backslash, &mut self.row)?;

        let header =
            (0..self.row.values.len()).map(|idx| self.row.value(idx).unwrap_or_default().to_vec());
        let mut run = self.begin_run(table, &header.collect::<Vec<_>>())?;
        while self.input.peek()?.is_some() {
            csv::read_row(&mut self.input, backslash, &mut self.row)?;
            self.add_row(&mut run)?;
            self.split_if_full(&mut run)?;
        }

        self.split(&mut run)
    }

    fn scan_sql(&mut self) -> Result<(), FileDefect> {
        let mut next = self.read_item()?;
        while let Some(item) = next {
            match item {
                Item::Insert(insert) => {
                    next = self.scan_inserts(&insert)?;
                    continue;
                }
                Item::Comment(bytes) => {
                    self.apply(Statement::of_comment(&self.lossy_text(&bytes)), &bytes)?
                }
                Item::Statement(bytes) => {
                    let statement =
                        Statement::parse(&self.lossy_text(&bytes), &self.context(&bytes));
                    self.apply(statement.ok_or_else(|| FileDefect::refused(&bytes))?, &bytes)?;
                }
            }

            next = self.read_item()?;
        }

        self.end_dump()?;
        if self.dump.needs_commit { Err(FileDefect::Truncated("COMMIT")) } else { Ok(()) }
    }

    fn read_item(&mut self) -> Result<Option<Item>, FileDefect> {
        self.splitter.read_item(&mut self.input, self.session.sql_mode().unwrap_or_default())
    }

    /// Records the positions of one run of mysqldump, at the end of the file or at the next header.
    fn end_dump(&mut self) -> Result<(), FileDefect> {
        let mut dump = std::mem::take(&mut self.dump);
        if dump.needs_footer {
            return Err(FileDefect::Truncated("the final comment `-- Dump completed`"));
        }

        // A transaction may enclose several dumps.
        self.dump.needs_commit = dump.needs_commit;
        dump.positions.assign_gtids(dump.gtid_sets);

        // Definitions alone (`--no-data`) need no position.
        let has_position = dump.positions.binlogs().next().is_some();
        if dump.has_rows || (dump.has_definitions && has_position) {
            self.options.limits.reserve(dump.positions.own.binlog.file.len())?;
            self.contents.add_position(dump.positions);
        }

        Ok(())
    }

    fn add_channel(&mut self, channel: Channel) -> Result<(), FileDefect> {
        let n_bytes = channel.name.len() + channel.host.len() + channel.position.binlog.file.len();
        self.options.limits.reserve(size_of::<Channel>() + n_bytes)?;
        self.dump.positions.add_channel(channel)
    }

    /// Scans consecutive statements that begin like `insert`, and returns the item after them.
    fn scan_inserts(&mut self, insert: &Insert) -> Result<Option<Item>, FileDefect> {
        let database = insert.database.as_deref().map(|name| self.lossy_text(name));
        let table = self.qualify(Name { database, table: self.lossy_text(&insert.table) })?;
        let is_included = self.scope.table.is_some() || (self.options.includes)(&table);
        let mut run = is_included.then(|| self.begin_run(table, &insert.columns)).transpose()?;
        let quoting = self.quoting();
        let next = loop {
            let has_more = sql::read_row(&mut self.input, quoting, &mut self.row)?;
            run.iter_mut().try_for_each(|run| self.add_row(run))?;

            if !has_more {
                match self.read_item()? {
                    Some(Item::Insert(next)) if next == *insert => {}
                    other => break other,
                }
            }

            run.iter_mut().try_for_each(|run| self.split_if_full(run))?;
        };

        run.iter_mut().try_for_each(|run| self.split(run))?;
        Ok(next)
    }

    fn begin_run(&mut self, table: TableName, columns: &[Vec<u8>]) -> Result<Run, FileDefect> {
        let of_file = self
            .scope
            .table
            .as_ref()
            .filter(|(name, _)| *name == table)
            .map(|(_, definition)| definition);
        let table_def = &of_file
            .or(self.contents.tables.get(&table))
            .or(self.scope.other_tables.get(&table))
            .ok_or(FileDefect::NoDefinition)?
            .table_def;

        let names: Vec<String> = columns.iter().map(|name| self.lossy_text(name)).collect();
        let Quoting { backslash, drops_cr } = self.quoting();
        let time_zone = self.session.time_zone().or(self.options.time_zone.as_deref());
        let format = Format {
            is_csv: format_of(self.file) == "csv",
            backslash,
            drops_cr,
            encoding: self.encoding()?,
            time_zone: time_zone.map(str::to_owned),
            columns: column_runs(table_def, &names)?,
        };

        let decoder = Decoder::new(table_def, &format);
        let auto_increment_idx =
            format.column_indexes().position(|idx| table_def.columns[idx].auto_increment);

        // Dumpling never states its time zone, and its users must set `timezone` anyway.
        let is_timestamp = |it: &Column| matches!(it.data_type, DataType::Timestamp { .. });
        let has_assumed_zone = self.scope.table.is_none()
            && self.session.time_zone().is_none()
            && time_zone.is_some_and(|zone| !matches!(zone, "+00:00" | "UTC"))
            && table_def.columns.iter().any(is_timestamp);
        if has_assumed_zone {
            self.contents.with_assumed_zone.insert(table.clone());
        }

        let mut run = Run {
            table,
            decoder,
            auto_increment_idx,
            segment: Segment { file: self.file.to_owned(), format, ..Segment::default() },
        };
        // Without rows, this only starts the segment's offset and checksum here.
        self.split(&mut run)?;
        self.dump.has_rows = true;
        self.dump.needs_commit |= !self.session.has_autocommit();

        Ok(run)
    }

    fn add_row(&mut self, run: &mut Run) -> Result<(), FileDefect> {
        run.segment.n_rows += 1;
        run.decoder.decode(&mut self.row)?;

        // Writers run in parallel, so the target would generate other IDs than for the client.
        if run.auto_increment_idx.is_some_and(|idx| self.row.value(idx).is_none()) {
            return Err(FileDefect::GeneratedId(run.table.clone()));
        }
        Ok(())
    }

    fn split_if_full(&mut self, run: &mut Run) -> Result<(), FileDefect> {
        if self.input.offset() - run.segment.offset >= self.options.segment_bytes {
            self.split(run)?;
        }
        Ok(())
    }

    /// Ends the run's segment at the current offset, and begins the next one.
    fn split(&mut self, run: &mut Run) -> Result<(), FileDefect> {
        let end = self.input.offset();
        let crc32 = self.input.take_checksum();
        if run.segment.n_rows > 0 {
            self.options.limits.reserve(size_of_val(run.segment.format.columns.as_slice()))?;
            let segment =
                Segment { size_bytes: end - run.segment.offset, crc32, ..run.segment.clone() };
            self.contents.segments.push((run.table.clone(), segment));
        }

        (run.segment.offset, run.segment.n_rows) = (end, 0);
        Ok(())
    }

    fn apply(&mut self, statement: Statement, bytes: &[u8]) -> Result<(), FileDefect> {
        match statement {
            Statement::Use(database) => self.scope.database = Some(database),
            Statement::DumpedDatabase(database) => self.dumped_database = Some(database),
            Statement::CreateDatabase(name, defaults) => {
                self.options.limits.reserve(bytes.len())?;
                self.contents.databases.insert(checked_name(name)?, defaults);
            }
            Statement::DropDatabase(database) => self.remove(Removed::Database(database))?,
            Statement::CreateTable(name) => self.create_table(self.qualify(name)?, bytes)?,
            Statement::AlterTable(name) => self.alter_table(&self.qualify(name)?, bytes)?,
            Statement::Drop(names) => {
                for name in names {
                    self.remove(Removed::Table(self.qualify(name)?))?;
                }
            }
            Statement::Truncate(name) => self.remove(Removed::Rows(self.qualify(name)?))?,
            Statement::CreateSequence { name, options } => match self.qualify(name)? {
                name if (self.options.includes)(&name) => {
                    self.options.limits.reserve(bytes.len())?;
                    self.contents.sequences.insert(name, Sequence { options, next_value: None });
                }
                _ => self.contents.n_skipped_tables += 1,
            },
            Statement::SetSequence { name, next } => {
                self.set_sequence(self.qualify(name)?, next)?
            }
            Statement::Set(assignments) => {
                let had_autocommit = self.session.has_autocommit();
                self.session.set(assignments).ok_or_else(|| FileDefect::refused(bytes))?;

                // Switching autocommit on commits the open transaction.
                if !had_autocommit && self.session.has_autocommit() {
                    self.dump.needs_commit = false;
                }
            }
            Statement::Begin => self.dump.needs_commit = true,
            Statement::Commit => self.dump.needs_commit = false,
            Statement::Position(binlog) if self.dump.expects_channels => {
                self.add_channel(Channel::of_mysqldump(binlog))?
            }
            Statement::Position(binlog) => self.dump.positions.own.binlog = binlog,
            Statement::Channel(channel) => self.add_channel(channel)?,
            Statement::ChannelsFollow => self.dump.expects_channels = true,
            // Some versions of mysqldump 5.7 read the GTID set after the rows, when it no longer
            // matches them.
            Statement::MySqlGtids(_) if self.dump.has_definitions || self.dump.has_rows => {}
            Statement::MySqlGtids(gtids) | Statement::MariaDbGtids(gtids) => {
                self.options.limits.reserve(size_of::<String>() + gtids.len())?;
                self.dump.gtid_sets.push(gtids);
            }
            Statement::Header => {
                self.end_dump()?;
                self.dump.needs_footer = true;
            }
            Statement::Footer => self.dump.needs_footer = false,
            Statement::OtherObject => self.contents.has_other_objects = true,
            Statement::Ignored => {}
        }

        Ok(())
    }

    fn is_defined(&self, name: &TableName) -> bool {
        self.contents.tables.contains_key(name)
            || self.contents.sequences.contains_key(name)
            || self.scope.other_tables.contains_key(name)
    }

    /// Forgets what this file has created and inserted so far. [`Contents::check_removals`] later
    /// looks at the other files.
    fn remove(&mut self, object: Removed) -> Result<(), FileDefect> {
        match &object {
            Removed::Database(database) => self.drop_tables(|name| name.schema == *database),
            Removed::Table(table) | Removed::Rows(table) if !(self.options.includes)(table) => {
                return Ok(());
            }
            // mysqldump drops each table before it creates it, which needs no search.
            Removed::Table(table) if !self.is_defined(table) => {}
            Removed::Table(table) => self.drop_tables(|name| name == table),
            Removed::Rows(table) => self.contents.segments.retain(|(name, _)| name != table),
        }

        self.options.limits.reserve(0)?;
        let offset = self.input.item_offset();
        self.contents.removals.push(Removal { file: self.file.to_owned(), offset, object });

        Ok(())
    }

    fn drop_tables(&mut self, is_dropped: impl Fn(&TableName) -> bool) {
        self.contents.tables.retain(|name, _| !is_dropped(name));
        self.contents.sequences.retain(|name, _| !is_dropped(name));
        self.contents.segments.retain(|(name, _)| !is_dropped(name));
    }

    fn set_sequence(&mut self, name: TableName, next: i64) -> Result<(), FileDefect> {
        if let Some(sequence) = self.contents.sequences.get_mut(&name) {
            sequence.next_value = Some(next);
        } else if (self.options.includes)(&name) {
            self.options.limits.reserve(0)?;
            self.contents.next_values.insert(name, next);
        }
        Ok(())
    }

    fn create_table(&mut self, name: TableName, bytes: &[u8]) -> Result<(), FileDefect> {
        // Old versions of mydumper write a sequence as the table that stores its state.
        let is_sequence = bytes.ends_with(b" SEQUENCE=1");
        if is_sequence || !(self.options.includes)(&name) {
            self.contents.has_other_objects |= is_sequence;
            self.contents.n_skipped_tables += 1;
            return Ok(());
        }

        let definition = definition::parse(self.definition_text(bytes)?, self.file)?;
        self.dump.has_definitions = true;
        self.contents.add_table(name, Arc::new(definition))
    }

    fn alter_table(&mut self, name: &TableName, bytes: &[u8]) -> Result<(), FileDefect> {
        if !(self.options.includes)(name) {
            return Ok(());
        }

        let alter_sql = self.definition_text(bytes)?;
        let refused = || FileDefect::refused(bytes);
        let table = self.contents.tables.get_mut(name).ok_or_else(refused)?;
        *table = Arc::new(definition::altered(table, &alter_sql).ok_or_else(refused)?);

        Ok(())
    }

    fn definition_text(&self, bytes: &[u8]) -> Result<String, FileDefect> {
        // The text is also kept in parsed form, where a column is the largest element of a list.
        let n_elements = bytes.split(|byte| *byte == b',').count();
        self.options.limits.reserve(2 * bytes.len() + n_elements * size_of::<Column>())?;

        definition::decode(bytes, &self.context(bytes), self.encoding()?)
    }

    fn qualify(&self, Name { database, table }: Name) -> Result<TableName, FileDefect> {
        let current = self.scope.database.as_ref().or(self.dumped_database.as_ref());
        let database = database.or_else(|| current.cloned()).ok_or(FileDefect::NoDatabase)?;
        Ok(TableName::new(checked_name(database)?, checked_name(table)?))
    }

    fn context(&self, statement: &[u8]) -> ParseContext {
        context_of(statement, self.session.sql_mode().unwrap_or_default())
    }

    fn quoting(&self) -> Quoting {
        let backslash = match self.session.sql_mode() {
            Some(mode) if mode.contains(SqlMode::NO_BACKSLASH_ESCAPES) => Backslash::Plain,
            None if !self.options.escapes_backslash => Backslash::Plain,
            None if self.options.may_be_dumpling => Backslash::Presumed,
            Some(_) | None => Backslash::Escapes,
        };

        // Without escapes, Dumpling and mydumper write a value's CR as it is, and their own loaders
        // keep it.
        let is_of_tool = self.scope.table.is_some() || !self.options.escapes_backslash;
        Quoting { backslash, drops_cr: !(is_of_tool && backslash == Backslash::Plain) }
    }

    /// mysqldump sets any character set around a stored program, so only rows and table definitions
    /// need a supported one.
    fn encoding(&self) -> Result<Encoding, FileDefect> {
        Ok(match self.session.charset().as_deref() {
            None | Some("utf8mb4") => Encoding::Utf8mb4,
            Some("utf8" | "utf8mb3") => Encoding::Utf8mb3,
            Some("latin1") => Encoding::Latin1,
            Some("binary") if self.options.may_be_dumpling => Encoding::ByQuote,
            Some("binary") => Encoding::Binary,
            Some(other) => return Err(FileDefect::Charset(other.to_owned())),
        })
    }

    /// Decodes names and statements. mysqldump writes definitions in UTF-8 even after
    /// `SET NAMES latin1`.
    fn lossy_text(&self, bytes: &[u8]) -> String {
        let is_latin1 = matches!(self.encoding(), Ok(Encoding::Latin1));
        let latin1 = || if is_latin1 { Charset::Latin1.decode(bytes) } else { None };
        Charset::Utf8
            .decode(bytes)
            .or_else(latin1)
            .unwrap_or_else(|| String::from_utf8_lossy(bytes))
            .into_owned()
    }
}
