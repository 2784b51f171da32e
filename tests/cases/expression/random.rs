//! Random conditions and rows. A condition grows from a grammar in which `@x` stands for any choice
//! of the rule `x`.

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

const TEXTS: &str = concat!(
    r"''; 'a'; 'A'; 'a '; ' a'; 'ä'; 'ab'; 'Abc'; 'a_c'; 'a%'; 'é1'; ",
    r"'2'; '1.5x'; '-3e0'; 'a\n'; 'it''s'"
);
const DATES: &str = "'2024-02-29'; '2024-01-31 23:59:59'; '2023-12-31 16:00:00.5'; '2024-03-01'; \
                     '2024-02-29 07:30:00'";
const INTEGERS: &str = "0; 1; 2; 3; -1; -2; 7; 12";

const DOCUMENTS: &str = concat!(
    r#"'{"a": 1, "b": "ab", "c": [1, "2", [3], {"a": 2}], "d": "2024-02-29"}'; "#,
    r#"'{"a": "1", "b": "Ab", "c": []}'; '{"a": 1.5, "b": null, "c": {"a": 1, "b": true}}'; "#,
    r#"'{"a": true, "b": "2", "d": "2024-03-01 07:30:00"}'; '{"a": -2, "b": 1.0, "c": ["ab", 2]}'; "#,
    r#"'[1, 2, {"a": 1}]'; '"ab"'; '2'; 'null'; '{}'"#,
);

/// The server whose answers are expected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reference {
    /// It gets rule `a`, in which TiDB has deviations from MySQL, such as those for zero dates.
    MySql,
    /// It gets rule `z`, in which the original DM's meaning is not MySQL's.
    TiDb,
}

/// Definitions, with the values that they get.
const COLUMNS: [(&str, &str); 26] = [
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
    ("born DATE", "'2024-02-29'; '2024-03-01'; '2023-01-01'; '2024-12-30'; '2021-01-03'"),
    (
        "made DATETIME",
        "'2024-02-29 07:30:00'; '2024-01-31 23:59:59'; '2024-03-01'; '2023-01-29 12:00:00'",
    ),
    ("padded_number INT(4) ZEROFILL", "0; 2; 12"),
    ("doc JSON", DOCUMENTS),
    ("doc_text LONGTEXT", DOCUMENTS),
];

/// Choices that end a rule, and choices that go deeper.
fn rule(name: char) -> (&'static str, &'static str) {
    match name {
        'c' => (
            "@A",
            "@c AND @c; @c OR @c; @c XOR @c; NOT @c; (@c) IS TRUE; (@c) IS NOT FALSE; \
             (@c) IS NULL; !(@c) || (@c) && @c",
        ),
        'a' => (
            "@n @o @n; @n @o @n; @i @o @i; @n @! BETWEEN @n AND @n; @i @! IN (@i, @I, @I); \
             @n @! IN (@I, 1.5, NULL); @n IS @! NULL; \
             @r @o @n; @r @o @r; @i @o @T; @s @o @I; u @o 18446744073709551614; \
             u @o '18446744073709551615'; u % 2 @o @I; \
             @i & @i @o @I; i | j ^ 2 @o u; b @o b'1'; b & 0x200 @o 0; y @o 2024; @s @e @T; \
             @s @e @T; @s @! IN (@T, @T); \
             @s @! LIKE @L; @s @! LIKE @L; @s LIKE 'a!_%' ESCAPE '!'; @s @! REGEXP @R; @b @o @T; \
             @b @! LIKE @L; @b BETWEEN @T AND @T; \
             e @e @T; s @e @T; s LIKE @L; @d @o @d; @d @o @D; @d @! BETWEEN @D AND @D; \
             @d IN (@D, @D); @d IS NULL; \
             d @o '0000-00-00'; t @o '07:30:00'; YEAR(@d) @o 2024; DATE_FORMAT(@d, \
             '%Y-%m-%d %H:%i:%s') @e @D; i LIKE '1%'; \
             @S @o @O; @S @! BETWEEN @O AND @O; e @o @O; TIMESTAMPADD(@U, 1, @V) @o @D",
            "",
        ),
        // Dates, JSON and literals, about which MySQL and TiDB agree.
        'x' => (
            "@v @o @v; @v @o @N; @v @o @F; @v @! BETWEEN @F AND @N; @k @o @k; @k @o @I; \
             UNIX_TIMESTAMP(@v) @o UNIX_TIMESTAMP(); born @o 20240229; made @o 20240301; \
             made @o 20240229073000; \
             @V @! LIKE '2024-02%'; LEFT(@V, 7) @o '2024-02'; IFNULL(born, '9999-12-31') @o NOW(); \
             TIME(made) @o '07:30:00'; TIME(made) @o CURTIME(); t @o @H; HOUR(t) @o 7; \
             TIME_TO_SEC(dt) @o 27000; \
             MONTHNAME(@v) @e 'February'; DAYNAME(@v) @e 'Thursday'; \
             DATE_FORMAT(@v, '%a %e %b %y, %l:%i %p') @e 'Thu 29 Feb 24, 7:30 AM'; \
             DATE_FORMAT(@v, '%j %w %T') @o '060 4 07:30:00'; YEARWEEK(@v, @M) @o YEAR(@v) * 100 \
             + 9; @j @o @J; \
             @j @o @J; @j @e @j; @j @e i; @j @! IN (@J, @J); @j IS @! NULL; @t @o @T; @t @o @I; \
             @t @! IN (@T, 'Ab', 'true'); @t @! LIKE @L; IFNULL(@t, 0) @e '0'; \
             JSON_UNQUOTE(@q->'$.d') @o made; \
             JSON_TYPE(@j) @e @Y; JSON_LENGTH(@j) @o @I; JSON_DEPTH(@q) @o @I; \
             JSON_LENGTH(JSON_KEYS(@q)) @o @I; \
             JSON_CONTAINS(@j, @C); JSON_CONTAINS(@q, @C, '$.c'); JSON_OVERLAPS(@j, @C); \
             @j @e CAST(@C AS JSON); \
             JSON_CONTAINS_PATH(@q, 'one', @P, @P); JSON_CONTAINS_PATH(@q, 'all', @P, @P); \
             (@J) MEMBER OF (@j); \
             JSON_VALID(exact); CAST(@t AS SIGNED) @o @I; CAST(@t AS DECIMAL(8, 1)) @o 1.5; \
             doc->'$.a' + 1 @o @I; \
             y @o 24; y @o '2023'; e @o 2; s & 2 @o 0; b @o '513'; padded_number @o '12'; \
             bytes @o x'6162'; \
             exact @e 0x61; modern @o @O",
            "",
        ),
        'z' => (
            "@V @o @Z; @V @! BETWEEN @Z AND @Z; @V IN (@Z, @Z); doc->'$.a' @! BETWEEN @I AND @I; \
             IFNULL(doc->>'$.d', 'null') @o NOW()",
            "",
        ),
        'v' => (
            "@V; @V; @N",
            "DATE(@v); LAST_DAY(@v); CAST(@v AS DATETIME); TIMESTAMP(@v); @v + INTERVAL @I @U; \
             (INTERVAL '1' @U + @V); \
             @v - INTERVAL '1:30' HOUR_MINUTE; @v + INTERVAL '-1 2' DAY_HOUR; ADDDATE(@v, j); \
             FROM_UNIXTIME(UNIX_TIMESTAMP(@V) + i); CONVERT_TZ(@v, '+08:00', '-05:30')",
        ),
        'k' => (
            "WEEK(@v); WEEK(@v, @M); WEEKOFYEAR(@v); EXTRACT(@U FROM @v); \
             TIMESTAMPDIFF(@U, @v, @v); TO_DAYS(@v) - 739310; MICROSECOND(@V)",
            "",
        ),
        'j' => ("@q->@P; @q->@P; JSON_EXTRACT(@q, @P, @P); doc", "JSON_EXTRACT(@j, @P)"),
        't' => ("@q->>@P; JSON_UNQUOTE(JSON_EXTRACT(@q, @P))", ""),
        'q' => ("doc; doc; doc_text", ""),
        'P' => (
            r#"'$.a'; '$.a'; '$.b'; '$.b'; '$.c'; '$."c"[0]'; '$.c[last]'; '$.c[*].a'; '$.c.*'; '$[1]'; '$[0]'; '$.gone'"#,
            "",
        ),
        'J' => ("1; 2; -2; 1.5; 1.0; '1'; 'ab'; 'Ab'; TRUE; FALSE", ""),
        'C' => {
            (r#"'1'; '"ab"'; '[1, "2"]'; '[]'; '{"a": 1}'; '{"b": true, "a": 1.0}'; 'null'"#, "")
        }
        'Y' => ("'INTEGER'; 'DOUBLE'; 'STRING'; 'ARRAY'; 'OBJECT'; 'NULL'; 'BOOLEAN'", ""),
        'V' => ("born; made; dt; ts", ""),
        'N' => {
            ("NOW(); CURRENT_TIMESTAMP; CURDATE(); UTC_TIMESTAMP(); NOW() - INTERVAL 1 MONTH", "")
        }
        'F' => (
            "'2024-2-29'; '2024/03/01'; '24-02-29 7:30'; '20240229073000'; \
             '2024-01-31T23:59:59'; DATE '2024-02-29'; TIMESTAMP '2023-12-31 16:00:00.5'; \
             STR_TO_DATE('29.02.2024 07:30', '%d.%m.%Y %H:%i')",
            "",
        ),
        'Z' => (
            "'2024-02-28 23:30:00+00:00'; '2024-02-28T23:30:00Z'; '2023-12-31 02:30:00.5-05:30'; \
             '2024-02-29 17:00:00+01'",
            "",
        ),
        'H' => {
            ("'7:30'; '100:00:00'; '-07:30:00'; '4 04:00:00'; 73000; -73000; TIME '07:30:00.5'", "")
        }
        'M' => ("0; 1; 2; 3; 4; 5; 6; 7", ""),
        'S' => ("general; modern; uni; latin; exact", ""),
        'O' => ("''; 'a'; 'A '; 'ab'; 'B'; '_'; 'a_c'; 'a-'; '2'; 'f'", ""),
        'i' => (
            "i; j; `I`; @I",
            "@i + @i; @i - @i; @i * @i; (@i); - @i; @i % @i; MOD(@i, 2); (@n) DIV 2; ABS(@i); \
             CHAR_LENGTH(@s); LENGTH(@b); \
             IFNULL(@i, @i); IF(@c, @i, @i); MONTH(@d); DAY(@d); HOUR(@d); MINUTE(@d); SECOND(@d); \
             QUARTER(@d); WEEKDAY(@d); \
             DAYOFWEEK(@d); DAYOFYEAR(@d); DATEDIFF(@d, @D)",
        ),
        'n' => (
            "m; @i; 1.5; 0.3333",
            "@n + @n; @n * @n; @n / @i; @n % m; FLOOR(@n); CEIL(@n); ROUND(@n); ROUND(@n, 1); \
             COALESCE(m, @n)",
        ),
        'r' => (
            "f; g; 1e-1",
            "@r + i; @r * m; @r / @r; @r % 2; ROUND(@r); FLOOR(@r); SQRT(@r); ABS(@r); \
             general + 1; IFNULL(f, i)",
        ),
        's' => (
            "general; modern; uni; latin; exact",
            "LOWER(@s); UPPER(@s); TRIM(@s); LTRIM(@s); RTRIM(@s); LEFT(@s, j); RIGHT(@s, @I); \
             SUBSTRING(@s, j); SUBSTR(@s, @I, j); CONCAT(@s, @T); CONCAT(i, @s); IFNULL(@s, @T)",
        ),
        'b' => ("bytes; padded; exact; BINARY general", "LEFT(@b, j); UPPER(@b)"),
        'd' => (
            "d; dt; ts",
            "DATE(@d); @d + INTERVAL j @U; @d - INTERVAL @I @U; DATE_ADD(@d, INTERVAL 1 @U); \
             COALESCE(dt, ts)",
        ),
        'o' => ("=; <>; <; <=; >; >=; <=>", ""),
        'e' => ("=; !=; <=>", ""),
        '!' => ("NOT; ", ""),
        'U' => ("SECOND; MINUTE; HOUR; DAY; WEEK; MONTH; QUARTER; YEAR", ""),
        'L' => (r"'a%'; '%a'; '_'; '%b%'; 'a\_c'; 'a\%'; '_%_'; 'A'; '%'; 'e_'; 'a_c'; '% '", ""),
        'R' => {
            (r"'^a'; 'a$'; '^[a-c]+$'; '^.{2}$'; 'B|1'; '^[[:alpha:]]'; '\\d'; '[^a]'; '\\.5'", "")
        }
        'I' => (INTEGERS, ""),
        'T' => (TEXTS, ""),
        'D' => (DATES, ""),
        _ => panic!("no rule {name}"),
    }
}

pub(super) fn condition(reference: Reference, rng: &mut StdRng) -> String {
    expand(pick("@c; NOT (@c)", rng), 0, reference, rng)
}

pub(super) fn columns() -> String {
    COLUMNS.map(|(definition, _)| definition).join(", ")
}

pub(super) fn row(rng: &mut StdRng) -> String {
    COLUMNS
        .map(|(_, values)| if rng.random_bool(0.1) { "NULL" } else { pick(values, rng) })
        .join(", ")
}

fn expand(template: &str, depth: usize, reference: Reference, rng: &mut StdRng) -> String {
    let mut parts = template.split('@');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (ends, deeper) = match (char::from(part.as_bytes()[0]), reference) {
            ('A', Reference::MySql) => ("@a; @x", ""),
            ('A', Reference::TiDb) => ("@x; @x; @x; @x; @z", ""),
            (name, _) => rule(name),
        };

        // Rule `A` only chooses among other rules.
        let depth = if part.starts_with('A') { depth } else { depth + 1 };
        let choices =
            if depth <= 5 && !deeper.is_empty() && rng.random_bool(0.45) { deeper } else { ends };
        text += &expand(pick(choices, rng), depth, reference, rng);
        text += &part[1..];
    }

    text
}

fn pick(choices: &'static str, rng: &mut StdRng) -> &'static str {
    choices.split("; ").collect::<Vec<_>>().choose(rng).copied().unwrap_or_default()
}
