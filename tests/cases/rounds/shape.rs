//! The kinds of table that random copies draw. They differ in the key by which the copy splits
//! them.

/// How a table is related to others. A related table directly follows the one to which it refers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Plain,
    /// Its `p` refers to the `id` of the table before it.
    Child,
    /// Its `p` refers to its own `id`.
    Tree,
    /// Its partition `p0` has the keys below 200.
    Partitioned,
    /// Its rows fit into `p0` of the table before it.
    Spare,
}

/// Every table also has the columns `u`, with the number of the row, and `v`.
#[derive(Debug)]
pub(super) struct Shape {
    pub(super) name: &'static str,
    pub(super) role: Role,
    /// Columns and indexes.
    pub(super) definition: &'static str,
    /// Each of those columns, with its value in row number `#`.
    pub(super) values: &'static [(&'static str, &'static str)],
}

pub(super) const INTEGER: Shape = Shape {
    name: "integer",
    role: Role::Plain,
    definition: "id INT PRIMARY KEY, UNIQUE (u)",
    values: &[("id", "#")],
};

pub(super) const ASCENDING_TEXT: Shape = Shape {
    name: "ascending text",
    role: Role::Plain,
    definition: "k CHAR(12) PRIMARY KEY, KEY (u)",
    values: &[("k", "LPAD(#, 12, '0')")],
};

/// The collation ignores case and accents, so its order is not that of the bytes.
pub(super) const TEXT: Shape = Shape {
    name: "text",
    role: Role::Plain,
    definition: "k VARCHAR(40) PRIMARY KEY, UNIQUE (u)",
    values: &[("k", "CONCAT(ELT(1 + # % 5, 'ä', 'B', 'a', 'Ä', 'b'), MD5(#))")],
};

pub(super) const BINARY: Shape = Shape {
    name: "binary",
    role: Role::Plain,
    definition: "k VARBINARY(16) PRIMARY KEY, KEY (u)",
    values: &[("k", "LEFT(UNHEX(MD5(#)), 2 + # % 15)")],
};

/// The members are not in alphabetical order.
pub(super) const ENUM_FIRST: Shape = Shape {
    name: "ENUM first",
    role: Role::Plain,
    definition: "k ENUM('z', 'a', 'm'), id INT, PRIMARY KEY (k, id), KEY (u)",
    values: &[("k", "ELT(1 + # % 3, 'z', 'a', 'm')"), ("id", "#")],
};

/// Some values are shorter than the prefix.
pub(super) const PREFIX: Shape = Shape {
    name: "prefix",
    role: Role::Plain,
    definition: "k VARCHAR(255), PRIMARY KEY (k(12)), KEY (u)",
    values: &[("k", "LEFT(CONCAT(ELT(1 + # % 3, 'ä', 'B', 'a'), MD5(#)), 6 + # % 20)")],
};

pub(super) const DATE: Shape = Shape {
    name: "date",
    role: Role::Plain,
    definition: "k DATE, id INT, PRIMARY KEY (k, id), KEY (u)",
    values: &[
        (
            "k",
            "ELT(1 + # % 5, '0000-00-00', '2024-02-00', '2024-02-29', '2024-02-30', '2024-03-01')",
        ),
        ("id", "#"),
    ],
};

pub(super) const KEYLESS: Shape = Shape {
    name: "no key",
    role: Role::Plain,
    definition: "id INT, KEY (u)",
    values: &[("id", "# DIV 2")],
};

pub(super) const CHILD: Shape = Shape {
    name: "child",
    role: Role::Child,
    definition: "id INT PRIMARY KEY, p INT, KEY (u)",
    values: &[("id", "#"), ("p", "#")],
};

pub(super) const JOIN: Shape = Shape {
    name: "join table",
    role: Role::Child,
    definition: "p INT, tag INT, PRIMARY KEY (p, tag), KEY (u)",
    values: &[("p", "# DIV 3"), ("tag", "# % 3")],
};

pub(super) const TREE: Shape = Shape {
    name: "tree",
    role: Role::Tree,
    definition: "id INT PRIMARY KEY, p INT, KEY (u)",
    values: &[("id", "#"), ("p", "IF(# < 100, NULL, # % 100)")],
};

pub(super) const PARTITIONED: Shape = Shape {
    name: "partitioned",
    role: Role::Partitioned,
    definition: "id INT PRIMARY KEY, KEY (u)",
    values: &[("id", "#")],
};

pub(super) const SPARE: Shape = Shape {
    name: "spare",
    role: Role::Spare,
    definition: PARTITIONED.definition,
    values: &[("id", "# % 200")],
};
