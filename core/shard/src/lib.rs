//! The shard-DDL lock: decides when a DDL of one shard changes the table into which all shards are merged.
//!
//! There is no I/O and no clock here. Workers send a [`Report`], and the leader returns an [`Answer`].

mod protocol;

pub use self::protocol::{
    Announcement, Answer, Execution, Member, MemberState, MergedTable, Record, Report, StructureId, Verdict,
};
