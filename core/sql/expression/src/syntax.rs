//! Parses an expression into a tree, with MySQL's precedence. Every operator becomes a call of a
//! function of its name.
//!
//! The expressions are the row conditions of a task's `expression-filter`. For example, `a NOT IN
//! (1, 2)` becomes `NOT(IN(a, 1, 2))`. The parser uses precedence climbing: a level is an index
//! into `LEVELS`, and a higher level binds more tightly.
//!
//! The levels are in the MySQL manual, "Operator Precedence".

use dm_ddl::{
    ParseContext,
    lexer::{Token, TokenKind, lex},
};

use crate::error::Error;

/// Bounds the recursion in parsing, compiling and evaluating.
const MAX_DEPTH: usize = 48;
/// Bounds the time and the memory for one row, which can double with each level of nesting. See
/// [`cost`].
const MAX_COST: usize = 1_000_000;

/// Operators between two operands, weakest first. Longer ones stand before those with which they
/// begin.
const LEVELS: [&[&str]; 10] = [
    &["OR", "||"],
    &["XOR"],
    &["AND", "&&"],
    &["<=>", "<=", ">=", "<>", "!=", "=", "<", ">", "IS"],
    &["NOT", "IN", "BETWEEN", "LIKE", "REGEXP", "RLIKE", "MEMBER"],
    &["|"],
    &["&"],
    &["+", "-"],
    &["*", "/", "%", "DIV", "MOD"],
    &["^"],
];

/// The level of `=` and the other comparisons.
const COMPARISON: usize = 3;
/// The level of IN, BETWEEN, LIKE and the other operators that NOT may precede.
const PREDICATE: usize = 4;

/// Words that look like a column, and are functions without brackets.
const BARE_FUNCTIONS: [&str; 9] = [
    "CURRENT_DATE",
    "CURRENT_TIME",
    "CURRENT_TIMESTAMP",
    "CURRENT_USER",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "UTC_DATE",
    "UTC_TIME",
    "UTC_TIMESTAMP",
];

#[derive(Debug, Clone)]
pub(crate) struct SyntaxNode {
    /// Where it stands in the text, in bytes.
    pub(crate) at: usize,
    pub(crate) form: SyntaxKind,
    depth: usize,
    cost: usize,
}

#[derive(Debug, Clone)]
pub(crate) enum SyntaxKind {
    Null,
    Boolean(bool),
    Number(String),
    Text(String),
    Column(String),
    /// The name is in upper case.
    Call(String, Vec<SyntaxNode>),
}

/// `is_function` determines which names may be called.
pub(crate) fn parse(text: &str, is_function: fn(&str) -> bool) -> Result<SyntaxNode, Error> {
    let lexed = lex(text, &ParseContext::default());
    let tokens = lexed
        .map_err(|error| Error::at(text, error.position(), "a quote or a comment is not closed"))?
        .tokens;

    let mut parser = ExpressionParser { text, tokens: &tokens, is_function, depth: 0 };
    let node = parser.expression(0)?;
    if parser.tokens.is_empty() {
        Ok(node)
    } else {
        Err(parser.error("expected an operator or the end"))
    }
}

struct ExpressionParser<'a> {
    text: &'a str,
    /// Those that are left.
    tokens: &'a [Token],
    is_function: fn(&str) -> bool,
    depth: usize,
}

impl ExpressionParser<'_> {
    /// An expression whose operators are of level `weakest` or stronger.
    fn expression(&mut self, weakest: usize) -> Result<SyntaxNode, Error> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(self.error("the expression is nested too deeply"));
        }

        let mut left = self.prefixed(weakest)?;
        while let Some((level, operator)) = self.operator().filter(|(level, _)| *level >= weakest) {
            left = self.infix(left, level, operator)?;
        }

        self.depth -= 1;
        Ok(left)
    }

    /// The level and the name of the binary operator that comes next, without consuming it.
    fn operator(&self) -> Option<(usize, &'static str)> {
        let mut all = LEVELS
            .iter()
            .enumerate()
            .flat_map(|(level, names)| names.iter().map(move |name| (level, *name)));
        all.find(|(_, name)| self.n_tokens_of(name).is_some())
    }

    /// Consumes `operator` and its remaining operands, and combines them with `left`.
    fn infix(
        &mut self,
        left: SyntaxNode,
        level: usize,
        operator: &str,
    ) -> Result<SyntaxNode, Error> {
        let at = self.at();
        self.expect(operator)?;

        let mut operands = vec![left];
        match operator {
            "NOT" => {
                let negated =
                    self.operator().filter(|(level, name)| *level == PREDICATE && *name != "NOT");
                let (_, negated) =
                    negated.ok_or_else(|| self.error("expected IN, BETWEEN, LIKE or REGEXP"))?;
                operands = vec![self.infix(operands.remove(0), level, negated)?];
            }
            "IS" => {
                let is_negated = self.take("NOT");
                let what =
                    ["NULL", "UNKNOWN", "TRUE", "FALSE"].into_iter().find(|word| self.take(word));
                let what = what.ok_or_else(|| self.error("expected NULL, TRUE or FALSE"))?;
                let test = self.call(at, &format!("IS {what}"), operands)?;
                return if is_negated { self.call(at, "NOT", vec![test]) } else { Ok(test) };
            }
            "MEMBER" => {
                self.expect("OF")?;
                operands.extend(self.arguments()?);
            }
            "IN" => operands.extend(self.arguments()?),
            "BETWEEN" => {
                operands.push(self.expression(level + 1)?);
                self.expect("AND")?;
                operands.push(self.expression(level)?);
            }
            _ => {
                operands.push(self.expression(level + 1)?);
                // A long chain of conditions does not make a deep tree.
                while (matches!(operator, "OR" | "AND") && self.take(operator))
                    || (operator == "LIKE" && self.take("ESCAPE"))
                {
                    operands.push(self.expression(level + 1)?);
                }
            }
        }

        self.call(at, operator, operands)
    }

    /// Parses an operand with its prefix operators, a parenthesized expression, or an INTERVAL.
    fn prefixed(&mut self, weakest: usize) -> Result<SyntaxNode, Error> {
        let at = self.at();
        if weakest <= COMPARISON && self.take("NOT") {
            let operand = self.expression(COMPARISON)?;
            return self.call(at, "NOT", vec![operand]);
        }

        if let Some(operator) =
            ["-", "+", "!", "BINARY"].into_iter().find(|operator| self.take(operator))
        {
            let operand = self.expression(LEVELS.len())?;
            return self.call(at, operator, vec![operand]);
        }

        if self.take("(") {
            let inner = self.expression(0)?;
            return self.expect(")").map(|()| inner);
        }
        if self.take("INTERVAL") {
            let amount = self.expression(0)?;
            let unit = self.unit()?;
            return self.call(at, "INTERVAL", vec![amount, unit]);
        }

        let operand = self.operand()?;
        if matches!(operand.form, SyntaxKind::Column(_)) {
            self.json_path(operand)
        } else {
            Ok(operand)
        }
    }

    /// The column, with the `->'$.a'` or `->>'$.a'` that may follow it.
    fn json_path(&mut self, column: SyntaxNode) -> Result<SyntaxNode, Error> {
        let at = self.at();
        let unquotes = self.take("->>");
        if !unquotes && !self.take("->") {
            return Ok(column);
        }

        let path = self.operand()?;
        let value = self.call(at, "JSON_EXTRACT", vec![column, path])?;
        if unquotes { self.call(at, "JSON_UNQUOTE", vec![value]) } else { Ok(value) }
    }

    fn operand(&mut self) -> Result<SyntaxNode, Error> {
        let at = self.at();
        let text = self.text;
        let expected = || Error::at(text, at, "expected a column, a value or a function");

        // MEMBER is no reserved word, so a column may have this name.
        let is_operator = self.operator().is_some_and(|(_, name)| name != "MEMBER");
        let Some((token, rest)) = self.tokens.split_first() else { return Err(expected()) };
        self.tokens = rest;

        let raw = &self.text[token.span.start..token.span.end];
        let is_before_text = rest.first().is_some_and(|next| next.kind == TokenKind::Text);
        let form = match (token.kind, raw.to_uppercase().as_str()) {
            (TokenKind::Number, _) => SyntaxKind::Number(raw.to_lowercase()),
            (TokenKind::Text, _) => SyntaxKind::Text(unquote(raw.trim_start_matches(['n', 'N']))),
            (TokenKind::QuotedName, _) => {
                SyntaxKind::Column(raw[1..raw.len() - 1].replace("``", "`"))
            }
            (TokenKind::Word, "NULL") => SyntaxKind::Null,
            (TokenKind::Word, "TRUE") => SyntaxKind::Boolean(true),
            (TokenKind::Word, "FALSE") => SyntaxKind::Boolean(false),
            (TokenKind::Word, "_UTF8MB4" | "_UTF8MB3" | "_UTF8") if is_before_text => {
                return self.operand();
            }
            (TokenKind::Word, name @ ("DATE" | "TIME" | "TIMESTAMP")) if is_before_text => {
                let text = self.operand()?;
                return self.call(at, name, vec![text]);
            }
            (TokenKind::Word, "CAST") if self.n_tokens_of("(").is_some() => return self.cast(at),
            (TokenKind::Word, name)
                if self.n_tokens_of("(").is_some()
                    || BARE_FUNCTIONS.contains(&name)
                    || name == "CASE" =>
            {
                if !(self.is_function)(name) || (is_operator && name != "MOD") {
                    return Err(Error::at(self.text, at, format!("{name} is not supported")));
                }
                let arguments = self.arguments_of(name)?;
                return self.call(at, name, arguments);
            }
            (TokenKind::Word, _) if !is_operator => SyntaxKind::Column(raw.to_owned()),
            (TokenKind::Word | TokenKind::Symbol(_), _) => return Err(expected()),
        };

        Ok(SyntaxNode { at, form, depth: 0, cost: 1 })
    }

    /// `CAST(value AS DECIMAL(5, 2))` becomes a call of `CAST AS DECIMAL` with three arguments.
    fn cast(&mut self, at: usize) -> Result<SyntaxNode, Error> {
        self.expect("(")?;
        let mut arguments = vec![self.expression(0)?];
        self.expect("AS")?;

        let name = format!("CAST AS {}", self.word("expected a type")?);
        if !(self.is_function)(&name) {
            return Err(Error::at(self.text, at, format!("{name} is not supported")));
        }

        let has_integer = name.ends_with("SIGNED") && (self.take("INTEGER") || self.take("INT"));
        if !has_integer && self.n_tokens_of("(").is_some() {
            arguments.extend(self.arguments()?);
        }
        self.expect(")")?;

        self.call(at, &name, arguments)
    }

    /// The arguments of a function. Some functions have none, or a unit of time as their first.
    fn arguments_of(&mut self, function: &str) -> Result<Vec<SyntaxNode>, Error> {
        if !self.take("(") || self.take(")") {
            return Ok(Vec::new());
        }

        let separator = match function {
            "EXTRACT" => "FROM",
            "TIMESTAMPADD" | "TIMESTAMPDIFF" => ",",
            _ => return self.rest_of_list(),
        };

        let mut arguments = vec![self.unit()?];
        self.expect(separator)?;
        arguments.extend(self.rest_of_list()?);

        Ok(arguments)
    }

    /// A unit of time, as a string.
    fn unit(&mut self) -> Result<SyntaxNode, Error> {
        let at = self.at();
        Ok(SyntaxNode {
            at,
            form: SyntaxKind::Text(self.word("expected a unit such as DAY")?),
            depth: 0,
            cost: 1,
        })
    }

    /// The next word, in upper case.
    fn word(&mut self, expected: &str) -> Result<String, Error> {
        let next = self.tokens.split_first().filter(|(token, _)| token.kind == TokenKind::Word);
        let Some((token, rest)) = next else { return Err(self.error(expected)) };
        self.tokens = rest;
        Ok(self.text[token.span.start..token.span.end].to_uppercase())
    }

    fn arguments(&mut self) -> Result<Vec<SyntaxNode>, Error> {
        self.expect("(")?;
        self.rest_of_list()
    }

    /// Expressions with commas between them, and the closing bracket.
    fn rest_of_list(&mut self) -> Result<Vec<SyntaxNode>, Error> {
        let mut arguments = vec![self.expression(0)?];
        while self.take(",") {
            arguments.push(self.expression(0)?);
        }
        self.expect(")").map(|()| arguments)
    }

    /// Builds the node for a call at byte `at`, unless it exceeds the limit for depth or cost.
    fn call(&self, at: usize, name: &str, arguments: Vec<SyntaxNode>) -> Result<SyntaxNode, Error> {
        let depth = 1 + arguments.iter().map(|node| node.depth).max().unwrap_or(0);
        if depth > MAX_DEPTH {
            return Err(self.error("the expression is nested too deeply"));
        }

        let cost = cost(name, &arguments);
        if cost > MAX_COST {
            return Err(Error::at(
                self.text,
                at,
                "the expression needs too many steps for one row",
            ));
        }

        Ok(SyntaxNode { at, form: SyntaxKind::Call(name.to_owned(), arguments), depth, cost })
    }

    /// The number of tokens that spell `wanted`, if that word or operator comes next. Each symbol
    /// is a token of its own, so `<=>` has three.
    fn n_tokens_of(&self, wanted: &str) -> Option<usize> {
        let n_tokens = if self.tokens.first()?.kind == TokenKind::Word { 1 } else { wanted.len() };
        self.text[self.at()..self.tokens.get(n_tokens - 1)?.span.end]
            .eq_ignore_ascii_case(wanted)
            .then_some(n_tokens)
    }

    fn take(&mut self, wanted: &str) -> bool {
        let Some(n_tokens) = self.n_tokens_of(wanted) else { return false };
        self.tokens = &self.tokens[n_tokens..];
        true
    }

    fn expect(&mut self, wanted: &str) -> Result<(), Error> {
        if self.take(wanted) { Ok(()) } else { Err(self.error(&format!("expected `{wanted}`"))) }
    }

    fn at(&self) -> usize {
        self.tokens.first().map_or(self.text.len(), |token| token.span.start)
    }

    fn error(&self, reason: &str) -> Error {
        Error::at(self.text, self.at(), reason)
    }
}

/// The number of nodes in a call. An argument counts as often as the function evaluates it, or
/// multiplies its size.
fn cost(function: &str, arguments: &[SyntaxNode]) -> usize {
    let n_uses = |idx: usize| match function {
        "IN" | "BETWEEN" | "JSON_EXTRACT" if idx == 0 => arguments.len() - 1,
        "<=>" | "JSON_QUOTE" | "JSON_ARRAY" => 2,
        _ => 1,
    };

    let costs = arguments
        .iter()
        .enumerate()
        .map(|(idx, argument)| argument.cost.saturating_mul(n_uses(idx)));

    costs.fold(1, usize::saturating_add)
}

/// The value of a quoted string. `\%` and `\_` keep their backslash, which LIKE needs.
fn unquote(raw: &str) -> String {
    let mut text = String::new();
    let mut characters = raw[1..raw.len() - 1].chars();
    while let Some(c) = characters.next() {
        match c {
            '\\' => match characters.next() {
                Some('0') => text.push('\0'),
                Some('b') => text.push('\u{8}'),
                Some('n') => text.push('\n'),
                Some('r') => text.push('\r'),
                Some('t') => text.push('\t'),
                Some('Z') => text.push('\u{1a}'),
                Some(wildcard @ ('%' | '_')) => text.extend(['\\', wildcard]),
                other => text.extend(other),
            },
            // A doubled quote stands for one quote.
            quote if raw.starts_with(quote) => text.extend(characters.next()),
            c => text.push(c),
        }
    }

    text
}
