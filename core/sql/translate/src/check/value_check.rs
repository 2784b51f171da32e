//! Stops an ALTER that may give the target other values than it gave the source, unless its table
//! can be repaired afterwards ([`computed`](super::computed)).
//!
//! The binlog does not show what an ALTER did to the rows, and servers convert some values
//! differently: MySQL rounds `04:05:06.7` to whole seconds, and MariaDB truncates it. So a query
//! runs before the ALTER, and fails if the table has such a value. A conversion counts as equal
//! only if it is listed here. `tests/cases/servers/conversions.rs` tries the list on real servers,
//! without strict mode and without the types of class `Other`.
//!
//! `old` and `new` are a column's source definitions before and after the ALTER.
//!
//! DM does not imitate the source's conversions instead, because they are not documented and a
//! mistake would be silent.

mod ignored_checks;
mod substitutes;

use dm_ddl::alter::{AlterClause, Change, PartitionChange};
use dm_ddl::index::Constraint;
use dm_ddl::table::{Column, DataType, Table, max_bytes_per_char};
use dm_ddl::{Editor, SqlMode};
use dm_model::{Product, quoting::quote_identifier};

use super::pre_alter::{PreAlterCheck, StopsIf};
use super::type_class::TypeClass;
use crate::collation::charset_of;
use crate::expression::is_volatile;
use crate::refusal::Unsupported;
use crate::servers::Servers;
use crate::source_ddl::SourceDdl;

/// The values that both servers convert in the same way.
enum EqualValues {
    All,
    Where(String),
    None,
}

/// Finds the values that an ALTER may convert differently in the target.
pub(crate) struct ValueCheck<'a> {
    ddl: SourceDdl<'a>,
}

impl<'a> ValueCheck<'a> {
    pub(crate) fn new(ddl: SourceDdl<'a>) -> Self {
        Self { ddl }
    }

    /// Combines all checks of the ALTER into one. `None` if it needs none.
    pub(crate) fn combined(&self) -> Option<PreAlterCheck> {
        let ignored = self
            .ignored_checks()
            .map(|found| ("the rows that a CHECK may refuse".to_owned(), found));
        let checks = self
            .defaults_to_check()
            .chain(ignored)
            .chain(self.columns_to_check().unwrap_or_default());

        let (names, found): (Vec<String>, Vec<StopsIf>) = checks.unzip();
        let what = format!(
            "be trusted to compute the same values for {} as the source",
            names.join(" or ")
        );
        let page = "sql-statement-modify-column/#mysql-compatibility";
        let reason = Unsupported::cannot(self.ddl.servers.target.product, &what, page);

        Some(PreAlterCheck { reason, stops_if: found.into_iter().reduce(StopsIf::or)? })
    }

    /// New columns whose default, such as `UUID()`, gives every row a value that only the source
    /// knows, or whose default the target cannot store.
    fn defaults_to_check(&self) -> impl Iterator<Item = (String, StopsIf)> {
        let needs_check = |column: &&Column| {
            column.default.as_deref().is_some_and(|default| {
                is_volatile(default)
                    || self.ddl.servers.corrupts_default(&column.data_type, default)
            })
        };
        let added = self.ddl.piece.added_definitions().into_iter();
        added.filter(needs_check).map(|column| (quote_identifier(&column.name), StopsIf::HasRows))
    }

    /// The quoted names of existing columns that may be converted differently, each with its stop
    /// condition.
    pub(super) fn columns_to_check(&self) -> Option<Vec<(String, StopsIf)>> {
        let may_copy = self.may_copy_rows(self.ddl.before?, self.ddl.after?);
        let mut columns = Vec::new();
        for (old, new) in self.ddl.kept_columns().filter(|(_, new)| new.generated.is_none()) {
            // Conversions from or to a substitute type or charset are checked by
            // `conversion::check`.
            let mut conditions = if self.ddl.converts_otherwise(old, new) {
                Vec::new()
            } else {
                self.conversions_to_check(old, new)
            };

            // Strings that only the source truncates or stores with `?`, because the target's
            // substitute is larger.
            conditions.extend(self.padded_in_source(old, new));
            conditions.extend(self.kept_by_substitute(old, new));

            // Copying the table can change dates even in columns that the ALTER does not name. A
            // `left_out` column is not queried: its ADD COLUMN was skipped or replaced, so the
            // target may lack it.
            if may_copy && !old.left_out {
                conditions.extend(self.dates_to_check(old));
            }

            let mut checks: Vec<StopsIf> =
                conditions.into_iter().map(StopsIf::RowMatches).collect();
            if !self.ddl.servers.is_to_mariadb()
                || self.ddl.servers.source.product != Product::MariaDb
            {
                checks.extend(self.version_dependent_check(old, new));
            }

            columns.extend(
                checks
                    .into_iter()
                    .reduce(StopsIf::or)
                    .map(|found| (quote_identifier(&old.name), found)),
            );
        }

        Some(columns)
    }

    /// Conditions that find the values which the new definition may change differently from the
    /// source.
    pub(crate) fn conversions_to_check(&self, old: &Column, new: &Column) -> Vec<String> {
        if self.ddl.servers.source.product == self.ddl.servers.target.product
            && self.rounds_as_source()
        {
            return Vec::new();
        }

        let name = quote_identifier(&old.name);
        let converted = match self.equal_values(&name, old, new) {
            EqualValues::All => None,
            EqualValues::Where(equal) => {
                Some(format!("({name} IS NOT NULL AND ({equal}) IS NOT TRUE)"))
            }
            EqualValues::None => Some(format!("{name} IS NOT NULL")),
        };

        // NULL becomes the current time, the zero date or an error.
        let gets_time =
            old.nullable && !new.nullable && matches!(new.data_type, DataType::Timestamp { .. });
        converted.into_iter().chain(gets_time.then(|| format!("{name} IS NULL"))).collect()
    }

    /// The list of conversions, by old and new type class: which values of column `name` both
    /// servers convert equally. The first matching arm applies, and an unlisted pair is trusted for
    /// no value.
    fn equal_values(&self, name: &str, old: &Column, new: &Column) -> EqualValues {
        use TypeClass::{
            Bit, Bytes, Date, DateTime, Decimal, Enum, Float, Integer, Json, Other, Set, Text,
            Time, Year,
        };

        let text = |test: &str| EqualValues::Where(format!("CONVERT({name} USING utf8mb4) {test}"));

        // Matches values with only zeros after `fsp` fractional digits, for which rounding equals
        // truncation.
        let has_digits =
            |fsp: u8| text(&format!("NOT REGEXP '[.]{}0*[1-9]'", ".".repeat(fsp.into())));
        match (TypeClass::of(old), TypeClass::of(new)) {
            // TiDB omits the ZEROFILL padding.
            (Integer | Decimal | Float, Text | Bytes)
                if old.zerofill && self.ddl.servers.is_to_tidb() =>
            {
                EqualValues::None
            }
            (Integer, Integer | Decimal | Float | Bit | Text | Bytes | Enum | Json)
            | (Decimal, Integer | Decimal | Float | Text | Bytes)
            | (Float, Decimal | Float)
            | (Bit, Integer | Decimal | Float | Bit)
            | (Year, Integer | Decimal | Float | Year)
            | (Date, Date | DateTime(_))
            | (DateTime(0), Date)
            | (Date | DateTime(_) | Time(_) | Text | Enum | Set | Json | Other, Text | Bytes)
            | (Text | Enum | Set, Enum)
            | (Enum | Set, Integer)
            | (Json, Json)
            | (Bytes, Bytes)
            | (Other | Bytes, Other) => EqualValues::All,
            (DateTime(from), DateTime(to)) | (Time(from), Time(to)) if from <= to => {
                EqualValues::All
            }
            (DateTime(_), DateTime(_)) if self.rounds_as_source() => EqualValues::All,
            (DateTime(_), DateTime(to)) | (Time(_), Time(to)) => has_digits(to),
            // Rounding the fraction could move such a value to the next day.
            (DateTime(_), Date) => text("NOT LIKE '% 23:59:59.%'"),
            // MySQL normalises JSON text, whereas MariaDB stores it verbatim.
            (Text, Json)
                if self.ddl.servers.source.product == Product::MariaDb
                    || !self.ddl.servers.is_to_mariadb() =>
            {
                EqualValues::All
            }
            // The bound is just below the largest BIGINT.
            (Float, Integer) => EqualValues::Where(format!("ABS({name}) < 9e18")),
            (Float, Text | Bytes) if !self.ddl.servers.is_to_tidb() => EqualValues::All,
            // The range of YEAR, without the zero year and the two-digit forms.
            (Integer, Year) | (Year, Text | Bytes) => {
                EqualValues::Where(format!("{name} BETWEEN 1901 AND 2155"))
            }
            (Text, Integer) if self.ddl.is_strict() => text("REGEXP '^-?[0-9]+$'"),
            (Text, Integer) => text("REGEXP '^-?[0-9]{0,18}$'"),
            (Text, Decimal | Float) => text("REGEXP '^-?[0-9]*([.][0-9]+)?$'"),
            (Text, Date | DateTime(_)) => {
                text("REGEXP '^[0-9]{4}(-(0[1-9]|[1-3][0-9])){2}( [0-9]{2}(:[0-9]{2}){2})?$'")
            }
            (Set, Set) if keeps_members(old, new) => EqualValues::All,
            // A number that is not a member is read as a bit mask.
            (Text | Enum | Set, Set) => text("NOT REGEXP '^[ 0-9+-]+$'"),
            (Bytes, Text) if self.ddl.is_strict() => EqualValues::All,
            (Bytes, Text) => self.ddl.collation_after(new).map_or(EqualValues::None, |collation| {
                let collation = self.ddl.mapping.in_target(&collation, None);
                EqualValues::Where(format!(
                    "HEX(CONVERT({name} USING {})) = HEX({name})",
                    charset_of(&collation)
                ))
            }),
            _ => EqualValues::None,
        }
    }

    /// A condition that matches CHAR values whose padding became part of the value under
    /// PAD_CHAR_TO_FULL_LENGTH. The target's session never has this mode.
    pub(crate) fn padded_in_source(&self, old: &Column, new: &Column) -> Option<String> {
        let DataType::Char { n_chars } = old.data_type else { return None };
        let keeps_spaces =
            matches!(TypeClass::of(new), TypeClass::Text | TypeClass::Bytes | TypeClass::Json)
                && !matches!(new.data_type, DataType::Char { .. });
        (keeps_spaces && self.ddl.sql_mode().contains(SqlMode::PAD_CHAR_TO_FULL_LENGTH))
            .then(|| format!("CHAR_LENGTH({}) < {n_chars}", quote_identifier(&old.name)))
    }

    /// Checks for conversions whose results differ even between MySQL versions.
    fn version_dependent_check(&self, old: &Column, new: &Column) -> Option<StopsIf> {
        let text = as_text(old);
        match &old.data_type {
            // Rounding fractional seconds uses date arithmetic, which varies for zero and invalid
            // dates.
            DataType::DateTime { fsp: 1.. } if old.data_type != new.data_type => {
                let is_odd = format!("{text} LIKE '%-00%' OR {}", is_invalid_date(&text));
                Some(StopsIf::RowMatches(format!("({text} REGEXP '[.]0*[1-9]' AND ({is_odd}))")))
            }
            // If the byte length is unchanged, MySQL 8 keeps the space padding of a CHAR. Other
            // servers pad with zero bytes.
            DataType::Char { n_chars } => {
                let width = max_bytes_per_char(charset_of(&self.ddl.collation_before(old)?))?;
                let n_bytes = n_chars * u32::from(width);
                let is_short = format!("CHAR_LENGTH({}) < {n_bytes}", quote_identifier(&old.name));
                (new.data_type == DataType::Binary { n_bytes })
                    .then_some(StopsIf::RowMatches(is_short))
            }
            // CONVERT TO keeps the bytes of the members, which corrupts those that the new charset
            // encodes differently.
            DataType::Enum { members } | DataType::Set { members }
                if self
                    .ddl
                    .piece
                    .alter_changes()
                    .any(|it| matches!(it, Change::ConvertCharset { .. })) =>
            {
                let collations = [self.ddl.collation_before(old)?, self.ddl.collation_after(new)?];
                let charsets = collations.each_ref().map(|name| charset_of(name));
                let is_wide = charsets
                    .iter()
                    .any(|name| ["ucs2", "utf16", "utf16le", "utf32"].contains(name));
                let keeps_bytes = charsets[0] == charsets[1]
                    || charsets.iter().all(|name| name.starts_with("utf8"))
                    || (!is_wide && members.iter().all(|member| member.is_ascii()));

                (!keeps_bytes).then_some(StopsIf::Always)
            }
            _ => None,
        }
    }

    /// Without strict mode, some servers turn dates that the session forbids into zero dates while
    /// they copy the rows.
    fn dates_to_check(&self, column: &Column) -> Vec<String> {
        let mut checks = Vec::new();
        if self.ddl.is_strict()
            || !matches!(column.data_type, DataType::Date | DataType::DateTime { .. })
        {
            return checks;
        }

        let mode = self.ddl.sql_mode();
        let text = as_text(column);
        if self.ddl.servers.source.product != self.ddl.servers.target.product
            && !mode.contains(SqlMode::ALLOW_INVALID_DATES)
        {
            checks.push(is_invalid_date(&text));
        }

        // Dates such as 2020-00-15 survive in the target, whose session never has this mode.
        if mode.contains(SqlMode::NO_ZERO_IN_DATE) {
            checks.push(format!("({text} LIKE '%-00%' AND {text} NOT LIKE '0000-00-00%')"));
        }

        checks
    }

    /// False where InnoDB executes all clauses without converting the rows.
    fn may_copy_rows(&self, before: &Table, after: &Table) -> bool {
        let is_innodb = |table: &Table| {
            table.engine.as_deref().is_none_or(|engine| engine.eq_ignore_ascii_case("InnoDB"))
        };

        let retypes = |old: &str, new: &str| {
            before
                .column(old)
                .zip(after.column(new))
                .is_none_or(|((_, old), (_, new))| !self.is_stored_alike(old, new))
        };

        let editor = Editor::new(self.ddl.piece);
        let copies = |clause: &AlterClause| match &clause.change {
            Change::AddColumn { .. } | Change::AddList { .. } => {
                let is_computed = |column: &Column| {
                    column.default.as_deref().is_some_and(|text| text.starts_with('('))
                };
                editor.find(clause.run.clone(), &["STORED", "PERSISTENT", "CHECK"]).is_some()
                    || after
                        .columns
                        .iter()
                        .any(|column| before.column(&column.name).is_none() && is_computed(column))
            }
            Change::ModifyColumn { def, .. } => retypes(&def.column.name, &def.column.name),
            Change::ChangeColumn { old, def, .. } => retypes(old, &def.column.name),
            Change::Hint => editor.find(clause.run.clone(), &["COPY"]).is_some(),
            Change::AddConstraint(Constraint::Index(_))
            | Change::DropColumn { .. }
            | Change::RenameColumn { .. }
            | Change::SetDefault { .. }
            | Change::SetVisibility { .. }
            | Change::DropIndex { .. }
            | Change::DropForeignKey { .. }
            | Change::DropConstraint { .. }
            | Change::RenameIndex { .. }
            | Change::IndexVisibility { .. }
            | Change::RenameTable { .. }
            | Change::Options(_)
            | Change::Partition(
                PartitionChange::Add { .. }
                | PartitionChange::Drop { .. }
                | PartitionChange::Truncate,
            ) => false,
            _ => true,
        };

        !is_innodb(before) || !is_innodb(after) || self.ddl.piece.clauses().iter().any(copies)
    }

    /// Whether InnoDB gives the column its new definition in place.
    fn is_stored_alike(&self, old: &Column, new: &Column) -> bool {
        let collation = self.ddl.collation_before(old);
        let keeps_format = match (&old.data_type, &new.data_type) {
            // The length takes one byte up to 255 bytes, and two above that.
            (DataType::VarChar { n_chars: old }, DataType::VarChar { n_chars: new }) => {
                let width = collation
                    .as_deref()
                    .and_then(|name| max_bytes_per_char(charset_of(name)))
                    .map(u32::from);
                old <= new
                    && width.is_some_and(|width| (*old > 255 / width) == (*new > 255 / width))
            }
            (DataType::Enum { members: old }, DataType::Enum { members: new }) => {
                new.starts_with(old) && new.len() < 256
            }
            (old, new) => old == new,
        };

        keeps_format
            && collation == self.ddl.collation_after(new)
            && (old.unsigned, old.auto_increment, old.nullable)
                == (new.unsigned, new.auto_increment, new.nullable)
            && old.generated == new.generated
    }

    /// Whether both servers round excess fractional seconds, or both truncate them.
    fn rounds_as_source(&self) -> bool {
        let Servers { source, target } = self.ddl.servers;
        let source_rounds = match source.product {
            Product::MariaDb => self.ddl.sql_mode().contains(SqlMode::TIME_ROUND_FRACTIONAL),
            Product::MySql | Product::TiDb => {
                !self.ddl.sql_mode().contains(SqlMode::TIME_TRUNCATE_FRACTIONAL)
            }
        };

        source_rounds == (target.product != Product::MariaDb)
    }
}

fn as_text(column: &Column) -> String {
    format!("CAST({} AS CHAR)", quote_identifier(&column.name))
}

/// A condition that matches dates past the end of their month, such as February 30.
fn is_invalid_date(text: &str) -> String {
    format!("SUBSTRING({text}, 9, 2) > DAY(LAST_DAY(CONCAT(LEFT({text}, 8), '01')))")
}

fn keeps_members(old: &Column, new: &Column) -> bool {
    let (DataType::Set { members: old }, DataType::Set { members: new }) =
        (&old.data_type, &new.data_type)
    else {
        return false;
    };
    old.iter().all(|member| new.contains(member))
}
