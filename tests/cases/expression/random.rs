//! Random conditions and rows. A condition grows from a grammar in which `@x` stands for any choice of the rule `x`.

use rand::{Rng, rngs::StdRng, seq::IndexedRandom};

const TEXTS: &str =
    r"''; 'a'; 'A'; 'a '; ' a'; 'ä'; 'ab'; 'Abc'; 'a_c'; 'a%'; 'é1'; '2'; '1.5x'; '-3e0'; 'a\n'; 'it''s'";
const DATES: &str = "'2024-02-29'; '2024-01-31 23:59:59'; '2023-12-31 16:00:00.5'; '2024-03-01'; '2024-02-29 07:30:00'";
const INTEGERS: &str = "0; 1; 2; 3; -1; -2; 7; 12";

/// Definitions, with the values that they get.
const COLUMNS: [(&str, &str); 21] = [
    ("i INT", INTEGERS),
    ("j TINYINT", INTEGERS),
    ("u BIGINT UNSIGNED", "0; 2; 18446744073709551615; 18446744073709551614"),
    ("m DECIMAL(8,2)", "0; 1.5; -2.5; 0.33; 3; 12.05"),
    ("f DOUBLE", "0; 1.5; -2.5; 0.1; 3"),
    ("g FLOAT", "0.1; 1.5; 2"),
    ("b BIT(10)", "0; 1; 513"),
    ("y YEAR", "0; 2023; 2024"),
    ("general VARCHAR(9) COLLATE utf8mb4_general_ci", TEXTS),
    ("modern TEXT COLLATE utf8mb4_0900_ai_ci", TEXTS),
    ("uni VARCHAR(9) COLLATE utf8mb4_unicode_ci", TEXTS),
    ("latin CHAR(9) COLLATE latin1_swedish_ci", TEXTS),
    ("exact VARCHAR(9) COLLATE utf8mb4_bin", TEXTS),
    ("bytes VARBINARY(9)", TEXTS),
    ("padded BINARY(2)", "'a'; 'ab'"),
    ("e ENUM('ab', 'A')", "'ab'; 'A'"),
    ("s SET('a', 'ab')", "''; 'a'; 'ab'; 'a,ab'"),
    ("d DATE", "'2024-02-29'; '2024-03-01'; '2023-12-31'; '0000-00-00'; '2024-02-00'"),
    ("dt DATETIME(3)", DATES),
    ("ts TIMESTAMP(1) NULL", DATES),
    ("t TIME(1)", "'07:30:00'; '-07:30:00'; '100:00:00'; '07:30:00.5'"),
];

/// Choices that end a rule, and choices that go deeper.
fn rule(name: char) -> (&'static str, &'static str) {
    match name {
        'c' => (
            "@a",
            "@c AND @c; @c OR @c; @c XOR @c; NOT @c; (@c) IS TRUE; (@c) IS NOT FALSE; (@c) IS NULL; !(@c) || (@c) && @c",
        ),
        'a' => (
            "@n @o @n; @n @o @n; @i @o @i; @n @! BETWEEN @n AND @n; @i @! IN (@i, @I, @I); @n @! IN (@I, 1.5, NULL); @n IS @! NULL; \
             @r @o @n; @r @o @r; @i @o @T; @s @o @I; u @o 18446744073709551614; u @o '18446744073709551615'; u % 2 @o @I; \
             @i & @i @o @I; i | j ^ 2 @o u; b @o b'1'; b & 0x200 @o 0; y @o 2024; @s @e @T; @s @e @T; @s @! IN (@T, @T); \
             @s @! LIKE @L; @s @! LIKE @L; @s LIKE 'a!_%' ESCAPE '!'; @s @! REGEXP @R; @b @o @T; @b @! LIKE @L; @b BETWEEN @T AND @T; \
             e @e @T; s @e @T; s LIKE @L; @d @o @d; @d @o @D; @d @! BETWEEN @D AND @D; @d IN (@D, @D); @d IS NULL; \
             d @o '0000-00-00'; t @o '07:30:00'; YEAR(@d) @o 2024; DATE_FORMAT(@d, '%Y-%m-%d %H:%i:%s') @e @D; i LIKE '1%'",
            "",
        ),
        'i' => (
            "i; j; `I`; @I",
            "@i + @i; @i - @i; @i * @i; (@i); - @i; @i % @i; MOD(@i, 2); (@n) DIV 2; ABS(@i); CHAR_LENGTH(@s); LENGTH(@b); \
             IFNULL(@i, @i); IF(@c, @i, @i); MONTH(@d); DAY(@d); HOUR(@d); MINUTE(@d); SECOND(@d); QUARTER(@d); WEEKDAY(@d); \
             DAYOFWEEK(@d); DAYOFYEAR(@d); DATEDIFF(@d, @D)",
        ),
        'n' => (
            "m; @i; 1.5; 0.3333",
            "@n + @n; @n * @n; @n / @i; @n % m; FLOOR(@n); CEIL(@n); ROUND(@n); ROUND(@n, 1); COALESCE(m, @n)",
        ),
        'r' => (
            "f; g; 1e-1",
            "@r + i; @r * m; @r / @r; @r % 2; ROUND(@r); FLOOR(@r); SQRT(@r); ABS(@r); general + 1; IFNULL(f, i)",
        ),
        's' => (
            "general; modern; uni; latin; exact",
            "LOWER(@s); UPPER(@s); TRIM(@s); LTRIM(@s); RTRIM(@s); LEFT(@s, j); RIGHT(@s, @I); SUBSTRING(@s, j); \
             SUBSTR(@s, @I, j); CONCAT(@s, @T); CONCAT(i, @s); IFNULL(@s, @T)",
        ),
        'b' => ("bytes; padded; exact; BINARY general", "LEFT(@b, j); UPPER(@b)"),
        'd' => (
            "d; dt; ts",
            "DATE(@d); @d + INTERVAL j @U; @d - INTERVAL @I @U; DATE_ADD(@d, INTERVAL 1 @U); COALESCE(dt, ts)",
        ),
        'o' => ("=; <>; <; <=; >; >=; <=>", ""),
        'e' => ("=; !=; <=>", ""),
        '!' => ("NOT; ", ""),
        'U' => ("SECOND; MINUTE; HOUR; DAY; WEEK; MONTH; QUARTER; YEAR", ""),
        'L' => (r"'a%'; '%a'; '_'; '%b%'; 'a\_c'; 'a\%'; '_%_'; 'A'; '%'; 'e_'; 'a_c'; '% '", ""),
        'R' => (r"'^a'; 'a$'; '^[a-c]+$'; '^.{2}$'; 'B|1'; '^[[:alpha:]]'; '\\d'; '[^a]'; '\\.5'", ""),
        'I' => (INTEGERS, ""),
        'T' => (TEXTS, ""),
        'D' => (DATES, ""),
        _ => panic!("no rule {name}"),
    }
}

pub(super) fn condition(dice: &mut StdRng) -> String {
    expand(pick("@c; NOT (@c)", dice), 0, dice)
}

pub(super) fn columns() -> String {
    COLUMNS.map(|(definition, _)| definition).join(", ")
}

pub(super) fn row(dice: &mut StdRng) -> String {
    COLUMNS.map(|(_, values)| if dice.random_bool(0.1) { "NULL" } else { pick(values, dice) }).join(", ")
}

fn expand(template: &str, depth: usize, dice: &mut StdRng) -> String {
    let mut parts = template.split('@');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (ends, deeper) = rule(char::from(part.as_bytes()[0]));
        let choices = if depth < 5 && !deeper.is_empty() && dice.random_bool(0.45) { deeper } else { ends };
        text += &expand(pick(choices, dice), depth + 1, dice);
        text += &part[1..];
    }
    text
}

fn pick(choices: &'static str, dice: &mut StdRng) -> &'static str {
    choices.split("; ").collect::<Vec<_>>().choose(dice).copied().unwrap_or_default()
}
