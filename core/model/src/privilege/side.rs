//! All duties of DM's account on each side of a migration, from the copy to a rollback.
//!
//! The statements that DM prints in advance, those of the manual, and the accounts with which the
//! tests cut over and roll back come from here. Each list is put together from the ones that the
//! single steps check, such as [`Duty::REPAIR`].

use super::{Duty, Platform};
use crate::Product;

/// The last step that a migration may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Extent {
    Copy,
    Cutover,
    /// By reverse replication or by comparison. Both block the target, and write to the source.
    Rollback,
}

/// The properties of one server on which DM's duties there depend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings of a server")]
pub struct Side {
    pub platform: Platform,
    /// It has a binlog, or is going to get one.
    pub has_binlog: bool,
    pub is_read_only: bool,
    pub has_performance_schema: bool,
    /// `sql_generate_invisible_primary_key` is on.
    pub generates_primary_keys: bool,
    /// `log_bin_trust_function_creators` is on.
    pub trusts_function_creators: bool,
}

impl Side {
    /// A server with the default settings of MySQL 8. TiDB has neither binlog nor
    /// `performance_schema`.
    pub fn usual(platform: Platform) -> Self {
        let is_tidb = platform.product == Product::TiDb;
        Self {
            platform,
            has_binlog: !is_tidb,
            is_read_only: false,
            has_performance_schema: !is_tidb,
            generates_primary_keys: false,
            trusts_function_creators: false,
        }
    }

    /// The duties in a source. A duty may occur twice.
    pub fn source_duties(self, extent: Extent) -> Vec<Duty> {
        let mut duties = Duty::to_copy(self.platform);
        if extent >= Extent::Cutover {
            duties.extend(Duty::REPLICATE);
            duties.extend(self.to_leave());
            duties.extend(Duty::READ_OBJECTS);
        }

        if extent == Extent::Rollback {
            duties.extend([Duty::APPLY, Duty::REPAIR, Duty::CREATE_OBJECTS].concat());
            duties.extend(self.is_read_only.then_some(Duty::OverrideReadOnly));
            duties.extend(self.generates_primary_keys.then_some(Duty::DisableGeneratedKeys));
        }

        duties
    }

    /// The duties in the target. A duty may occur twice.
    pub fn target_duties(self, extent: Extent) -> Vec<Duty> {
        let mut duties = Duty::APPLY.to_vec();
        duties.extend([Duty::TryTables, Duty::FollowDdlJobs, Duty::ListDdlBlockers]);
        duties.extend(self.generates_primary_keys.then_some(Duty::DisableGeneratedKeys));
        if extent == Extent::Copy {
            return duties;
        }

        duties.extend([Duty::ReadAccounts, Duty::AnalyzeTables]);
        duties.extend([Duty::READ_OBJECTS, Duty::CREATE_OBJECTS].concat());
        if self.has_binlog {
            duties.extend(Duty::REPLICATE);
        }
        if extent == Extent::Rollback {
            duties.extend(self.to_leave());
        }

        duties
    }

    /// What DM must do in addition to `duties` if there are views or stored programs.
    pub fn object_duties(self, duties: &[Duty]) -> Vec<Duty> {
        let mut further = Duty::KEEP_ANY_DEFINER.to_vec();
        let restricts_creators = self.has_binlog && !self.trusts_function_creators;
        if restricts_creators && duties.contains(&Duty::CreateTriggers) {
            further.push(Duty::CreateLoggedPrograms);
        }

        further
    }

    /// The duties of a cutover or rollback that moves the application away from this server.
    fn to_leave(self) -> Vec<Duty> {
        let mut duties = Duty::to_block_accounts(self.platform);
        if self.has_performance_schema {
            duties.extend([Duty::ReadDigests, Duty::FindProxies, Duty::ReadCharsets]);
        }

        duties
    }
}
