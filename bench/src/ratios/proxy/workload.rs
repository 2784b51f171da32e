//! The applications that write during the timed cutovers.

use std::time::Duration;

use rand::random_range;

/// With the keys and the numbers of rows of one TPC-C warehouse, but fewer columns. Each entry has
/// the name, the definition, the number of rows, and the values of row `n`.
const WAREHOUSE: [(&str, &str, u32, &str); 7] = [
    ("warehouse", "w INT PRIMARY KEY, ytd INT", 1, "1, 0"),
    ("district", "w INT, d INT, ytd INT, next_o INT, PRIMARY KEY (w, d)", 10, "1, n, 0, 3000"),
    (
        "customer",
        "w INT, d INT, c INT, balance INT, note TEXT, PRIMARY KEY (w, d, c)",
        30_000,
        "1, n DIV 3000, n % 3000, 0, REPEAT('c', 300)",
    ),
    (
        "history",
        "c INT NOT NULL, d INT NOT NULL, w INT NOT NULL, paid DATETIME, amount INT, KEY (w)",
        30_000,
        "n % 3000, n DIV 3000, 1, NOW(), 10",
    ),
    (
        "stock",
        "w INT, i INT, quantity INT, note CHAR(100), PRIMARY KEY (w, i)",
        100_000,
        "1, n, 50, REPEAT('s', 100)",
    ),
    (
        "orders",
        "w INT, d INT, o INT, c INT, PRIMARY KEY (w, d, o)",
        30_000,
        "1, n DIV 3000, n % 3000, n % 3000",
    ),
    (
        "order_line",
        "w INT, d INT, o INT, line INT, i INT, PRIMARY KEY (w, d, o, line)",
        300_000,
        "1, n DIV 30000, n DIV 10 % 3000, n % 10, n % 100000",
    ),
];

#[derive(Debug, Clone, Copy)]
pub(super) enum Workload {
    /// New orders and payments without a pause. They keep changing the rows of `warehouse` and
    /// `district`, and add to `history`, which has no usable index.
    Warehouse,
    /// Inserts into so many tables, whose AUTO_INCREMENT counters therefore keep moving.
    Tables(u32),
}

impl Workload {
    /// The statements that create and fill the tables in the default database.
    pub(super) fn schema(self) -> Vec<String> {
        let filled = |(name, definition, n_rows, values)| {
            let insert = format!(
                "INSERT /*+ SET_VAR(cte_max_recursion_depth = 1M) */ INTO {name} WITH RECURSIVE \
                 seq (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM seq WHERE n + 1 < {n_rows}) \
                 SELECT {values} FROM seq"
            );
            [format!("CREATE TABLE {name} ({definition})"), insert]
        };
        let empty =
            |idx| format!("CREATE TABLE t{idx} (id BIGINT AUTO_INCREMENT PRIMARY KEY, v INT)");

        match self {
            Self::Warehouse => WAREHOUSE.into_iter().flat_map(filled).collect(),
            Self::Tables(n_tables) => (0..n_tables).map(empty).collect(),
        }
    }

    /// A client's pause between two transactions.
    pub(super) fn think_time(self) -> Duration {
        match self {
            Self::Warehouse => Duration::ZERO,
            Self::Tables(_) => Duration::from_millis(5),
        }
    }

    /// The statements of a random transaction.
    pub(super) fn transaction(self) -> Vec<String> {
        if let Self::Tables(n_tables) = self {
            return vec![format!("INSERT INTO t{} (v) VALUES (1)", random_range(0..n_tables))];
        }

        let body = if rand::random() { new_order } else { payment };
        let body = body(random_range(0..10), random_range(0..3000));
        [vec!["BEGIN".to_owned()], body, vec!["COMMIT".to_owned()]].concat()
    }
}

fn new_order(district: u32, customer: u32) -> Vec<String> {
    let key = format!("w = 1 AND d = {district}");
    let mut statements = vec![
        format!("UPDATE district SET next_o = next_o + 1 WHERE {key}"),
        format!("SELECT next_o FROM district WHERE {key}"),
        format!("INSERT INTO orders SELECT w, d, next_o, {customer} FROM district WHERE {key}"),
    ];

    // In ascending order of the items, so that no two clients deadlock.
    for line in 0..10 {
        let item = line * 10_000 + random_range(0..10_000);
        statements.extend([
            format!("UPDATE stock SET quantity = quantity - 1 WHERE w = 1 AND i = {item}"),
            format!(
                "INSERT INTO order_line SELECT w, d, next_o, {line}, {item} FROM district \
                 WHERE {key}"
            ),
        ]);
    }

    statements
}

fn payment(district: u32, customer: u32) -> Vec<String> {
    let key = format!("w = 1 AND d = {district}");
    vec![
        "UPDATE warehouse SET ytd = ytd + 1 WHERE w = 1".to_owned(),
        format!("UPDATE district SET ytd = ytd + 1 WHERE {key}"),
        format!("UPDATE customer SET balance = balance - 1 WHERE {key} AND c = {customer}"),
        format!("SELECT balance FROM customer WHERE {key} AND c = {customer}"),
        format!("INSERT INTO history VALUES ({customer}, {district}, 1, NOW(), 1)"),
    ]
}
