//! What a seed decides before its life begins: the plot, the tables and the task file.

use std::time::Duration;

use dm_ddl::{
    SqlMode, Timestamps,
    table::{SourceCharsets, Table, parse_create},
};
use dm_fence::{Consistency, Slicing};
use dm_model::{Flavor, NameRule, SourceId, TableName};
use dm_replication::engine::{Config, Limits, Merges, Views};
use dm_row::{literal::Dialect, sqlgen::WriteMode};
use dm_rules::{
    CaseSensitivity::Sensitive,
    OtherSources,
    block_allow::{self, BlockAllowList},
    event_filter::{self, EventFilter},
    reference,
    route::{self, Router},
};
use dm_translate::{Capabilities, CollationPolicy, Feature, Product, Servers, Translator};
use fastrand::Rng;

pub(crate) const SLICING: Slicing =
    Slicing { consistency: Consistency::Transaction, slice_rows: 1_000 };

/// The reference table. Its origin is the first tenant's.
pub(crate) const COUNTRIES: &str = "countries";

/// What a life has besides tenants that write, sign up and leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plot {
    /// Rollouts, restores, and moves of rows and tenants.
    Ordinary,
    /// One tenant has a new column, and the rollout never ends.
    Canary,
    /// One tenant never stops inserting the same row into a table without a key.
    BusyRow,
    /// The tenants delete rows of a reference table, which cascades.
    Countries,
    /// Somebody else writes to a merged table.
    Stranger,
    /// The task has `departed-shards: keep`.
    Archive,
    /// For a while, a filter ignores the first tenant's deletes.
    Filter,
    /// A filter ignores the first tenant's TRUNCATE.
    SkippedDdl,
    /// All tenants drop a table, and a new tenant has it again. They may also have renamed a column
    /// between the first plan of the full copy and its first row.
    Vacancy,
    /// Things go wrong that only an operator can correct.
    Operator,
    /// Tenants take over each other's keys, while the first source often lags.
    Moves,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A child of `Orders`.
    Items,
    Orders,
    /// A child of the reference table.
    Prices,
    /// It has no key.
    Visits,
}

#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) plot: Plot,
    pub(crate) sources: Vec<SourceId>,
    /// The tables of each tenant, in the order of a dump.
    pub(crate) kinds: Vec<Kind>,
    /// The task has a shard column.
    pub(crate) is_marked: bool,
    /// DM can read the target's binlog.
    pub(crate) has_binlog: bool,
    pub(crate) max_move_time: Option<Duration>,
}

impl Plot {
    pub fn of(seed: u64) -> Self {
        const SPECIAL: [Plot; 10] = [
            Plot::Canary,
            Plot::BusyRow,
            Plot::Countries,
            Plot::Stranger,
            Plot::Archive,
            Plot::Filter,
            Plot::SkippedDdl,
            Plot::Vacancy,
            Plot::Operator,
            Plot::Moves,
        ];
        SPECIAL.get((seed % 14) as usize).copied().unwrap_or(Self::Ordinary)
    }

    /// Whether the life gives DM a reason to keep the rows of departed shards.
    pub(crate) fn keeps_rows(self) -> bool {
        matches!(self, Self::Stranger | Self::Archive | Self::Filter | Self::SkippedDdl)
    }
}

impl Kind {
    pub(crate) fn of(table: &TableName) -> Option<Self> {
        let all = [Self::Items, Self::Orders, Self::Prices, Self::Visits];
        all.into_iter().find(|kind| kind.name() == table.table)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Items => "items",
            Self::Orders => "orders",
            Self::Prices => "prices",
            Self::Visits => "visits",
        }
    }

    /// The table into which the deletes of `parent` cascade.
    pub(crate) fn child_of(parent: &TableName) -> Option<TableName> {
        let child = match parent.table.as_str() {
            "orders" => Self::Items,
            COUNTRIES => Self::Prices,
            _ => return None,
        };
        Some(TableName::new(&parent.schema, child.name()))
    }

    /// `columns` are the definitions of those that migrations change.
    pub(crate) fn create_sql(self, name: &TableName, columns: &[String]) -> String {
        let cascade = |parent| {
            format!(
                ", p INT, PRIMARY KEY (id), KEY p (p), \
                 CONSTRAINT up FOREIGN KEY (p) REFERENCES {parent} (id) ON DELETE CASCADE"
            )
        };
        let keys = match self {
            Self::Items => cascade("orders"),
            Self::Prices => cascade(COUNTRIES),
            Self::Orders => ", PRIMARY KEY (id)".to_owned(),
            Self::Visits => String::new(),
        };

        let columns: String = columns.iter().map(|column| format!(", {column}")).collect();
        format!("CREATE TABLE {name} (id INT NOT NULL{columns}{keys})")
    }
}

impl Setup {
    pub(crate) fn new(plot: Plot, rng: &mut Rng) -> Self {
        use Kind::{Items, Orders, Prices, Visits};

        let kinds = match plot {
            Plot::Ordinary | Plot::Operator if rng.bool() => vec![Items, Orders],
            Plot::Ordinary | Plot::Operator if rng.bool() => vec![Items, Orders, Visits],
            Plot::Ordinary | Plot::Operator | Plot::BusyRow | Plot::Vacancy => vec![Orders, Visits],
            Plot::Canary => vec![Items, Orders],
            Plot::Countries => vec![Prices],
            Plot::Stranger | Plot::Archive | Plot::Filter | Plot::SkippedDdl | Plot::Moves => {
                vec![Orders]
            }
        };
        let needs_proof =
            matches!(plot, Plot::BusyRow | Plot::Countries | Plot::Stranger | Plot::Moves);
        let is_marked = !needs_proof && rng.usize(..3) == 0;
        let expects_moves = !is_marked && (plot != Plot::Operator || rng.bool());

        let id = |number| SourceId::parse(format!("s{number}")).expect("invariant: a valid id");
        Self {
            plot,
            sources: (0..rng.usize(1..=3)).map(id).collect(),
            kinds,
            is_marked,
            has_binlog: rng.usize(..4) > 0,
            max_move_time: expects_moves.then_some(Duration::from_secs(30)),
        }
    }

    pub(crate) fn deletes_departed(&self) -> bool {
        self.plot != Plot::Archive
    }

    /// What `dmctl migrate --merge 't_*.*=app.*'` gives the subtask of a source.
    pub(crate) fn config(&self, source_idx: usize) -> Config {
        const IS_VALID: &str = "invariant: the task file is valid";

        let source = &self.sources[source_idx];
        let routes = [route::Rule {
            schema_pattern: "t_*".to_owned(),
            target_schema: "app".to_owned(),
            shard_column: self.is_marked.then(|| "shard".to_owned()),
            ..route::Rule::default()
        }];
        let references = [reference::Rule {
            target_schema: "app".to_owned(),
            table_pattern: COUNTRIES.to_owned(),
            source_id: self.sources[0].to_string(),
            source_schema: "t_1".to_owned(),
        }];
        let filters = (self.plot == Plot::SkippedDdl).then(|| event_filter::Rule {
            schema_pattern: "t_1".to_owned(),
            table_pattern: "orders".to_owned(),
            events: vec!["truncate table".to_owned()],
            action: "Ignore".to_owned(),
            ..event_filter::Rule::default()
        });

        let router = Router::compile(&routes, Sensitive).expect(IS_VALID);
        let router = router.with_references(&references, source.as_str(), Sensitive);
        let router = router.expect(IS_VALID);
        let allowed = block_allow::Rule::default();
        let others = self.sources.iter().filter(|id| *id != source);
        let others = others.map(|id| (id, &allowed, routes.as_slice()));

        let merges = Merges {
            is_listed: true,
            is_copied: true,
            others: OtherSources::compile(others, Some(Sensitive)).expect(IS_VALID),
            is_sharded: true,
            is_reconciled: true,
            can_converge: true,
            deletes_departed: self.deletes_departed(),
            ..Merges::default()
        };

        Config {
            source: source.clone(),
            flavor: Flavor::MySql,
            source_version: None,
            timestamps: Timestamps::Plain,
            default_engine: None,
            charsets: SourceCharsets::default(),
            views: Views::default(),
            translator: translator().into(),
            case_sensitive: true,
            target_names: NameRule::Exact,
            block_allow: BlockAllowList::default().without_copies(&router),
            router,
            event_filter: EventFilter::compile(filters.as_slice(), Sensitive).expect(IS_VALID),
            ignored_columns: Default::default(),
            expression_filters: Default::default(),
            dialect: Dialect::MySql,
            has_condition: false,
            allows_auto_copy: true,
            newer_tables: Default::default(),
            is_reverse: false,
            parent_keys: false,
            cascades: true,
            mode: WriteMode::NORMAL,
            safe_mode: Vec::new(),
            replay: None,
            slicing: SLICING,
            limits: Limits { n_appliers: 1, ..Limits::default() },
            online_ddl: None,
            merges,
            operators: Vec::new(),
        }
    }
}

pub(crate) fn parse(create_sql: &str) -> Table {
    parse_create(create_sql, SqlMode::default()).expect("invariant: the application's DDL").2
}

pub(crate) fn target_of(table: &TableName) -> TableName {
    TableName::new("app", &table.table)
}

/// From MySQL into a MySQL that has every feature.
fn translator() -> Translator {
    let features = Feature::PROBES.map(|(feature, _)| feature).into();
    let target = Capabilities { features, ..Capabilities::new(Product::MySql) };

    Translator {
        servers: Servers { source: Capabilities::new(Product::MySql), target },
        policy: CollationPolicy::Loose,
        binary_columns: Default::default(),
        table_ids: Default::default(),
        unencrypted: Default::default(),
    }
}
