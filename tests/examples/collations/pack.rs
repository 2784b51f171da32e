//! The file that `dm_ddl::fold` reads; its module `classes` describes it.

use std::collections::BTreeMap;

use super::tokens::Tokens;

/// A collation's tokens, and what characters become that it does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Table {
    pub(crate) tokens: Tokens,
    pub(crate) outside: Option<u32>,
}

/// Tables without doubles, each as its differences from the earlier one that it is most like.
#[derive(Debug, Default)]
pub(crate) struct File {
    tables: Vec<(Table, Vec<u8>)>,
    names: BTreeMap<String, usize>,
}

impl File {
    pub(crate) fn n_tables(&self) -> usize {
        self.tables.len()
    }

    /// Adds a collation. One that the other family of servers has under the same name and with
    /// other classes gets the name `mariadb:…`.
    pub(crate) fn add(&mut self, name: &str, table: Table) {
        let index = match self.tables.iter().position(|(known, _)| *known == table) {
            Some(index) => index,
            None => {
                let alone = pack(&table, None);
                let bases = self
                    .tables
                    .iter()
                    .enumerate()
                    .filter(|(_, (base, _))| base.outside == table.outside);
                let packed = bases.map(|(index, (base, _))| pack(&table, Some((index, base))));
                let smallest = packed.chain([alone]).min_by_key(Vec::len).unwrap_or_default();
                self.tables.push((table, smallest));
                self.tables.len() - 1
            }
        };

        match self.names.get(name) {
            Some(known) if *known == index => {}
            Some(_) => {
                self.names.insert(format!("mariadb:{name}"), index);
            }
            None => {
                self.names.insert(name.to_owned(), index);
            }
        }
    }

    pub(crate) fn bytes(&self) -> Vec<u8> {
        let mut out = Vec::new();
        number(&mut out, self.tables.len() as u32);

        for (_, packed) in &self.tables {
            number(&mut out, packed.len() as u32);
            out.extend(packed);
        }

        number(&mut out, self.names.len() as u32);
        for (name, index) in &self.names {
            number(&mut out, name.len() as u32);
            out.extend(name.as_bytes());
            number(&mut out, *index as u32);
        }

        out
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Run {
    Same,
    Shift(i32),
    List(Vec<u32>),
    Hangul,
}

fn run(c: u32, tokens: &[u32]) -> Run {
    match tokens {
        [token] if *token == c => Run::Same,
        [token] => Run::Shift(*token as i32 - c as i32),
        tokens if (0xAC00..0xD7A4).contains(&c) && tokens == jamo(c) => Run::Hangul,
        tokens => Run::List(tokens.to_vec()),
    }
}

fn jamo(syllable: u32) -> Vec<u32> {
    let index = syllable - 0xAC00;
    let mut tokens = vec![0x1100 + index / 588, 0x1161 + index % 588 / 28];
    if !index.is_multiple_of(28) {
        tokens.push(0x11A7 + index % 28);
    }
    tokens
}

fn pack(table: &Table, base: Option<(usize, &Table)>) -> Vec<u8> {
    let mut out = Vec::new();
    number(&mut out, base.map_or(0, |(index, _)| index as u32 + 1));
    number(&mut out, table.outside.map_or(0, |token| token + 1));

    let unlisted = |c: u32| vec![table.outside.unwrap_or(c)];
    let before = |c: u32| match base {
        Some((_, base)) => base.tokens.get(&c).cloned().unwrap_or_else(|| unlisted(c)),
        None => unlisted(c),
    };
    let mut runs: Vec<(u32, u32, Run)> = Vec::new();

    // What only the base lists goes back to what it is without a table.
    let only_in_base = base
        .iter()
        .flat_map(|(_, base)| base.tokens.keys())
        .filter(|c| !table.tokens.contains_key(c));
    let gone: BTreeMap<u32, Vec<u32>> = only_in_base.map(|c| (*c, unlisted(*c))).collect();
    let mut all: Vec<(u32, &Vec<u32>)> =
        table.tokens.iter().chain(&gone).map(|(c, tokens)| (*c, tokens)).collect();
    all.sort_unstable();

    for (c, tokens) in all {
        if before(c) == *tokens {
            continue;
        }

        let run = run(c, tokens);
        match runs.last_mut() {
            Some((first, n, last)) if *first + *n == c && *last == run => *n += 1,
            _ => runs.push((c, 1, run)),
        }
    }

    let mut at = 0;
    for (first, n, run) in runs {
        number(&mut out, first - at);
        at = first + n;

        let head = (n - 1) << 2;
        match run {
            Run::Same => number(&mut out, head),
            Run::Shift(delta) => {
                number(&mut out, head | 1);
                signed(&mut out, delta);
            }
            Run::List(tokens) => {
                number(&mut out, head | 2);
                number(&mut out, tokens.len() as u32);
                let mut last = first;
                for token in tokens {
                    signed(&mut out, token as i32 - last as i32);
                    last = token;
                }
            }
            Run::Hangul => number(&mut out, head | 3),
        }
    }

    out
}

fn number(out: &mut Vec<u8>, mut number: u32) {
    while number > 0x7F {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn signed(out: &mut Vec<u8>, value: i32) {
    number(out, ((value << 1) ^ (value >> 31)) as u32);
}
