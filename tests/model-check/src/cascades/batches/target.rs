//! A target that executes the SQL text of a batch. It checks unique keys row by row, and no foreign
//! keys. It panics at any syntax that it does not know.

use dm_innodb_model::{COLUMNS, NULL, Row, Schema, TABLES};

pub(super) struct Target<'a> {
    pub(super) schema: &'a Schema,
    pub(super) rows: Vec<Row>,
}

pub(super) struct DuplicateKey;

/// The rest of a statement. Expressions are evaluated while they are parsed, once for each row.
#[derive(Clone, Copy)]
struct Tokens<'a>(&'a [&'a [u8]]);

impl Target<'_> {
    /// Returns the number of affected rows.
    pub(super) fn write(&mut self, sql: &[u8]) -> Result<u64, DuplicateKey> {
        // Nobody alters these tables.
        if sql.starts_with(b"SET @dm_added_column") {
            return Ok(0);
        }

        let words = tokenize(sql);
        let mut tokens = Tokens(&words);
        match tokens.next() {
            b"INSERT" => self.insert(tokens),
            b"UPDATE" => self.update(tokens),
            b"DELETE" => {
                let found = self.find(tokens);
                self.rows.retain(|row| !found.contains(row));
                Ok(found.len() as u64)
            }
            _ => panic!("unknown statement: {}", sql.escape_ascii()),
        }
    }

    pub(super) fn select(&self, sql: &[u8]) -> Vec<Vec<u8>> {
        let words = tokenize(sql);
        let tokens = Tokens(&words);
        self.find(tokens).iter().map(|row| tokens.after("SELECT").list(row)).collect()
    }

    fn insert(&mut self, tokens: Tokens<'_>) -> Result<u64, DuplicateKey> {
        let is_upsert = tokens.position("DUPLICATE").is_some();
        let is_guarded = tokens.position("~").is_some();
        let mut new = Row { table: tokens.table(), values: [NULL; COLUMNS.len()] };
        let mut tokens = tokens.after("VALUES");
        let mut n_affected = 0;

        loop {
            let values = tokens.parenthesized(&new);
            new.values[..values.len()].copy_from_slice(&values);

            let is_other = |row: &Row| !self.schema.have_same_primary_key(*row, new);
            let rows = self.rows.iter().copied();
            match rows.filter(|row| self.schema.are_duplicates(*row, new)).min_by_key(is_other) {
                Some(old) if !is_upsert || (is_guarded && is_other(&old)) => {
                    return Err(DuplicateKey);
                }
                Some(old) => n_affected += 2 * self.replace(old, new)?,
                None => {
                    self.rows.push(new);
                    n_affected += 1;
                }
            }

            if !tokens.eat(",") {
                return Ok(n_affected);
            }
        }
    }

    fn update(&mut self, tokens: Tokens<'_>) -> Result<u64, DuplicateKey> {
        let mut n_affected = 0;
        for old in self.find(tokens) {
            // As in MySQL, an assignment sees the values of those before it.
            let mut new = old;
            let mut set = tokens.after("SET");
            while !set.eat("WHERE") {
                let column = index_of(&COLUMNS, set.next());
                set.expect("=");
                new.values[column] = set.operand(&new);
                set.eat(",");
            }

            n_affected += self.replace(old, new)?;
        }

        Ok(n_affected)
    }

    fn replace(&mut self, old: Row, new: Row) -> Result<u64, DuplicateKey> {
        self.rows.retain(|row| *row != old);
        if self.rows.iter().any(|row| self.schema.are_duplicates(*row, new)) {
            return Err(DuplicateKey);
        }

        self.rows.push(new);
        Ok(u64::from(old != new))
    }

    /// The rows that match the WHERE clause. Without ORDER BY, their order is arbitrary.
    fn find(&self, tokens: Tokens<'_>) -> Vec<Row> {
        let table = tokens.table();
        let condition = tokens.after("WHERE");
        let matches = |row: &Row| {
            let mut rest = condition;
            let value = rest.expression(row);
            assert!(matches!(rest.0, [] | [b"ORDER" | b"LIMIT" | b"FOR", ..]), "unknown operator");
            value != NULL
        };

        let rows = self.rows.iter().rev().copied();
        let mut found: Vec<Row> = rows.filter(|row| row.table == table && matches(row)).collect();
        if condition.position("ORDER").is_some() {
            found.sort_by_key(|row| condition.after("BY").list(row));
        }
        if condition.position("LIMIT").is_some() {
            found.truncate(number(condition.after("LIMIT").next()));
        }

        found
    }
}

impl<'a> Tokens<'a> {
    /// There is no negation, so FALSE and NULL can be the same value.
    fn expression(&mut self, row: &Row) -> u8 {
        let mut value = self.comparison(row);
        while self.eat("AND") {
            value &= self.comparison(row);
        }

        if self.eat("OR") { value | self.expression(row) } else { value }
    }

    fn comparison(&mut self, row: &Row) -> u8 {
        let left = self.operand(row);
        if self.eat("=") {
            u8::from(self.operand(row) == left && left != NULL)
        } else if self.eat("IN") {
            u8::from(self.parenthesized(row).contains(&left) && left != NULL)
        } else {
            left
        }
    }

    fn operand(&mut self, row: &Row) -> u8 {
        match self.next() {
            b"NULL" => NULL,
            b"(" => {
                let value = self.expression(row);
                self.expect(")");
                value
            }
            b"IF" => {
                let arguments = self.parenthesized(row);
                if arguments[0] == NULL { arguments[2] } else { arguments[1] }
            }
            b"CASE" => {
                let mut chosen = None;
                while self.eat("WHEN") {
                    let holds = self.expression(row) != NULL;
                    self.expect("THEN");
                    chosen = chosen.or(holds.then_some(self.operand(row)));
                }

                self.expect("END");
                chosen.unwrap_or(NULL)
            }
            digits @ [b'0'..=b'9', ..] => number(digits) as u8,
            name => row.values[index_of(&COLUMNS, name)],
        }
    }

    fn parenthesized(&mut self, row: &Row) -> Vec<u8> {
        self.expect("(");
        let values = self.list(row);
        self.expect(")");
        values
    }

    fn list(&mut self, row: &Row) -> Vec<u8> {
        let mut values = vec![self.expression(row)];
        while self.eat(",") {
            values.push(self.expression(row));
        }

        values
    }

    fn table(self) -> usize {
        index_of(&TABLES, self.after(".").next())
    }

    fn position(self, word: &str) -> Option<usize> {
        self.0.iter().position(|token| *token == word.as_bytes())
    }

    fn after(self, word: &str) -> Self {
        Self(&self.0[1 + self.position(word).unwrap_or_else(|| panic!("no {word}"))..])
    }

    fn next(&mut self) -> &'a [u8] {
        let token = self.0[0];
        self.0 = &self.0[1..];
        token
    }

    fn eat(&mut self, word: &str) -> bool {
        let is_next = self.0.first() == Some(&word.as_bytes());
        self.0 = &self.0[usize::from(is_next)..];
        is_next
    }

    fn expect(&mut self, word: &str) {
        assert!(self.eat(word), "expected {word}");
    }
}

fn tokenize(sql: &[u8]) -> Vec<&[u8]> {
    let chunks = sql.chunk_by(|a, b| a.is_ascii_alphanumeric() && b.is_ascii_alphanumeric());
    let mut tokens = Vec::with_capacity(sql.len() / 2);
    tokens.extend(chunks.filter(|chunk| !matches!(chunk, [b' ' | b'`'])));
    tokens
}

fn number(digits: &[u8]) -> usize {
    digits.iter().fold(0, |sum, digit| sum * 10 + usize::from(digit - b'0'))
}

fn index_of(names: &[&str], name: &[u8]) -> usize {
    let found = names.iter().position(|known| known.as_bytes() == name);
    found.unwrap_or_else(|| panic!("unknown name: {}", name.escape_ascii()))
}
