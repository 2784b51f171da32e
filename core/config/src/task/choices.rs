//! The options of a task file that have a fixed set of values, spelled as in the file. Any other
//! value is an error with the key's own code.

use std::fmt;

use dm_ddl::CollationPolicy;
use serde::{Deserialize, Serialize};

macro_rules! choice {
    (
        $(#[$doc:meta])* $name:ident {
            $($(#[$variant_doc:meta])* $variant:ident => $text:literal,)*
        }
    ) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name { $($(#[$variant_doc])* #[serde(rename = $text)] $variant,)* }

        impl $name {
            /// The spelling in the file; `None` for any other text.
            pub fn parse(text: &str) -> Option<Self> {
                match text { $($text => Some(Self::$variant),)* _ => None }
            }

            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

choice!(
    /// Which units a task runs.
    TaskMode {
        All => "all",
        Full => "full",
        Incremental => "incremental",
        Dump => "dump",
        Load => "load",
        LoadAndSync => "load&sync",
    }
);

choice!(
    /// How tables of several sources are merged into one.
    ShardMode {
        Pessimistic => "pessimistic",
        Optimistic => "optimistic",
    }
);

choice!(
    /// What happens when the target refuses a row or a DDL.
    OnRefused {
        /// The subtask pauses with an error.
        Stop => "stop",
        /// Only this table waits for an operator.
        Suspend => "suspend",
    }
);

choice!(
    /// What happens to the rows of a shard that was dropped, truncated or renamed out of its route.
    #[derive(Default)]
    DepartedShards {
        /// They stay, as in the original DM, and block the cutover until the user accepts them.
        #[default]
        Unset => "",
        /// DM deletes them from the merged table.
        Delete => "delete",
        /// The user keeps them as an archive.
        Keep => "keep",
    }
);

impl DepartedShards {
    pub fn is_unset(&self) -> bool {
        *self == Self::Unset
    }
}

choice!(
    /// Whether the upstream's default collation is written into CREATE statements.
    Collation {
        Loose => "loose",
        Strict => "strict",
    }
);

choice!(
    /// Which of the tables that the full copy creates get their secondary indexes after their rows.
    DeferIndexes {
        /// Large tables.
        Auto => "auto",
        Always => "always",
        Never => "never",
    }
);

choice!(
    /// How full data gets into the target.
    ImportMode {
        Logical => "logical",
        Physical => "physical",
        ImportInto => "import-into",
    }
);

choice!(
    /// What happens to a row that already exists, in a logical import.
    OnDuplicate {
        /// The default: rows from before the task are replaced, and a collision between copied rows
        /// is an error.
        Auto => "auto",
        Replace => "replace",
        Error => "error",
        Ignore => "ignore",
    }
);

choice!(
    /// What happens to a row that already exists, in a physical import.
    OnDuplicatePhysical {
        None => "none",
        Manual => "manual",
    }
);

choice!(
    /// How important an operation after a physical import is.
    Necessity {
        Required => "required",
        Optional => "optional",
        Off => "off",
    }
);

choice!(
    /// What validation compares.
    ValidationMode {
        None => "none",
        Once => "once",
        Fast => "fast",
        Full => "full",
    }
);

impl TaskMode {
    pub fn has_dump(self) -> bool {
        match self {
            Self::All | Self::Full | Self::Dump => true,
            Self::Incremental | Self::Load | Self::LoadAndSync => false,
        }
    }

    pub fn has_load(self) -> bool {
        match self {
            Self::All | Self::Full | Self::Load | Self::LoadAndSync => true,
            Self::Incremental | Self::Dump => false,
        }
    }

    /// Whether the rows come from the files in `dir` instead of the source.
    pub fn reads_dump(self) -> bool {
        self.has_load() && !self.has_dump()
    }

    /// Whether the task connects to its sources. `load` only reads files.
    pub fn has_source(self) -> bool {
        self != Self::Load
    }

    /// Whether `meta` may give the position at which replication starts.
    pub fn takes_meta(self) -> bool {
        self.has_sync() && !self.has_dump()
    }

    /// Whether the task connects to a target. `dump` writes files instead.
    pub fn has_target(self) -> bool {
        self != Self::Dump
    }

    pub fn has_sync(self) -> bool {
        match self {
            Self::All | Self::Incremental | Self::LoadAndSync => true,
            Self::Full | Self::Dump | Self::Load => false,
        }
    }
}

impl From<Collation> for CollationPolicy {
    fn from(choice: Collation) -> Self {
        match choice {
            Collation::Loose => Self::Loose,
            Collation::Strict => Self::Strict,
        }
    }
}
