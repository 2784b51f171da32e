//! Writes a dump in Dumpling's format to a folder or bucket. The caller reads the source.
//! [`reader`] reads a dump.
//!
//! [`files`] has the names and contents of the files. [`directory`] makes sure that only the files
//! of one complete attempt become visible, whichever workers crash or keep running.
//!
//! ```
//! let table = dm_model::TableName::new("shop", "v1.orders");
//! assert_eq!(dm_dump::files::data_name(&table, 7, 0), "shop.v1%2Eorders.0000000070000.sql");
//! ```

pub mod directory;
mod error;
pub mod files;
pub mod reader;

pub use error::Error;
