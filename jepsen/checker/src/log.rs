//! A server's binlog as text: its files in order, and positions in them.
//!
//! Whoever runs the server's tool provides the text of each file. It is read once, from the
//! beginning, line by line, so it can come from a pipe.

use std::{collections::VecDeque, fmt, io};

/// A position in a server's binlog: the end of an event. The files of a server have numbers with a
/// fixed number of digits, so sorting their names gives the right order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LogPosition {
    pub file: String,
    pub offset: u64,
}

impl LogPosition {
    pub fn new(file: impl Into<String>, offset: u64) -> Self {
        Self { file: file.into(), offset }
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.offset)
    }
}

/// A binlog file as text, as `mariadb-binlog -vv --base64-output=decode-rows` prints it, or MySQL's
/// `mysqlbinlog` with the same flags.
pub struct LogFile {
    /// The name of the binlog without a folder, for example `mysql-bin.000001`.
    pub name: String,
    pub text: Box<dyn io::BufRead + Send>,
}

impl LogFile {
    pub fn new(name: impl Into<String>, text: impl io::BufRead + Send + 'static) -> Self {
        Self { name: name.into(), text: Box::new(text) }
    }
}

impl fmt::Debug for LogFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogFile").field("name", &self.name).finish_non_exhaustive()
    }
}

/// All files of one server, oldest first.
#[derive(Debug, Default)]
pub struct Log {
    files: VecDeque<LogFile>,
}

impl Log {
    pub fn new(files: impl IntoIterator<Item = LogFile>) -> Self {
        Self { files: files.into_iter().collect() }
    }

    pub(crate) fn next_file(&mut self) -> Option<LogFile> {
        self.files.pop_front()
    }
}
