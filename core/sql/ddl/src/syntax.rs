//! The lexer, the recursive-descent parser and the syntax tree. Nodes keep their token positions,
//! so that a statement can be edited without printing it again.

pub mod alter;
pub mod byte_string;
pub mod column;
pub(crate) mod condition;
pub mod create_table;
pub mod effects;
pub mod index;
pub mod lexer;
pub mod masked_text;
pub(crate) mod parser;
pub(crate) mod script;
pub(crate) mod sql_mode;
pub mod statement;
