//! The functions behind the fuzz targets. Also compiled into
//! `worker/source/binlog/tests/corpus.rs`, which replays the corpus.

pub mod committed_above;
pub mod ddl;
pub mod events;
pub mod json;
pub mod proxy;
