//! Converts texts to bytes such that texts which are equal for the target become equal bytes.
//!
//! The classes of equal characters are those of the servers ([`classes`]). Texts that differ in accents, case or
//! trailing spaces become the same bytes even if the collation distinguishes them, which only reduces parallelism. For
//! a collation without classes the result is [`Fold::Uncertain`].

mod classes;

use dm_ddl::table::{Column, Table};

use crate::literal::{
    Dialect,
    charset::{charset_of_collation, name_of},
};

/// How texts are made comparable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fold {
    /// Equal bytes only.
    Bytes,
    /// Equal characters after trailing spaces are cut; `narrow` as below.
    Bin { narrow: bool },
    Classes {
        id: classes::Id,
        /// The charset has no characters beyond U+FFFF: a lenient server stores `?` for them.
        narrow: bool,
    },
    /// It is not known which texts are equal.
    Uncertain,
}

/// The fold of a column of `table`, from its collation, or from its charset's default collation if the structure
/// contains none.
pub fn fold_of(table: &Table, column: &Column, dialect: Dialect) -> Fold {
    let charset = name_of(table, column).map(str::to_ascii_lowercase);
    // A column with a charset but without a collation has the charset's default, even if the table has the same
    // charset: MySQL writes it like this when the table's collation was changed later.
    let inherited = table.collation.as_deref().filter(|_| column.charset.is_none());
    match (column.collation.as_deref().or(inherited), charset.as_deref()) {
        (Some(collation), charset) => fold_of_collation(collation, charset, dialect),
        (None, Some("binary")) => Fold::Bytes,
        (None, Some(charset)) => fold_of_collation(default_collation(charset), Some(charset), dialect),
        (None, None) => Fold::Uncertain,
    }
}

/// Servers omit a collation only if it is the charset's old default (or, on TiDB, a binary one, which distinguishes
/// more).
fn default_collation(charset: &str) -> &'static str {
    match charset {
        "utf8" | "utf8mb3" | "utf8mb4" | "ucs2" | "utf16" | "utf16le" | "utf32" => "utf8mb4_general_ci",
        "latin1" => "latin1_swedish_ci",
        "armscii8" => "armscii8_general_ci",
        "ascii" => "ascii_general_ci",
        "big5" => "big5_chinese_ci",
        "cp1250" => "cp1250_general_ci",
        "cp1251" => "cp1251_general_ci",
        "cp1256" => "cp1256_general_ci",
        "cp1257" => "cp1257_general_ci",
        "cp850" => "cp850_general_ci",
        "cp852" => "cp852_general_ci",
        "cp866" => "cp866_general_ci",
        "cp932" => "cp932_japanese_ci",
        "dec8" => "dec8_swedish_ci",
        "eucjpms" => "eucjpms_japanese_ci",
        "euckr" => "euckr_korean_ci",
        "gb18030" => "gb18030_chinese_ci",
        "gb2312" => "gb2312_chinese_ci",
        "gbk" => "gbk_chinese_ci",
        "geostd8" => "geostd8_general_ci",
        "greek" => "greek_general_ci",
        "hebrew" => "hebrew_general_ci",
        "hp8" => "hp8_english_ci",
        "keybcs2" => "keybcs2_general_ci",
        "koi8r" => "koi8r_general_ci",
        "koi8u" => "koi8u_general_ci",
        "latin2" => "latin2_general_ci",
        "latin5" => "latin5_turkish_ci",
        "latin7" => "latin7_general_ci",
        "macce" => "macce_general_ci",
        "macroman" => "macroman_general_ci",
        "sjis" => "sjis_japanese_ci",
        "swe7" => "swe7_swedish_ci",
        "tis620" => "tis620_thai_ci",
        "ujis" => "ujis_japanese_ci",
        _ => "",
    }
}

/// The fold of a collation by its name. MariaDB's newer ones do not name their charset, which is given beside them.
pub fn fold_of_collation(collation: &str, charset: Option<&str>, dialect: Dialect) -> Fold {
    let lower = collation.to_ascii_lowercase();
    if lower == "binary" {
        return Fold::Bytes;
    }
    let (charset, rest) = if lower.starts_with("uca1400") {
        (charset.unwrap_or("utf8mb4"), lower.as_str())
    } else {
        let charset = charset_of_collation(&lower);
        (charset, lower.strip_prefix(charset).and_then(|rest| rest.strip_prefix('_')).unwrap_or_default())
    };
    let is_unicode = matches!(charset, "utf8" | "utf8mb3" | "utf8mb4" | "ucs2" | "utf16" | "utf16le" | "utf32");
    let narrow = matches!(charset, "utf8" | "utf8mb3" | "ucs2");
    match rest {
        "0900_bin" => return Fold::Bytes,
        "bin" | "nopad_bin" if is_unicode => return Fold::Bin { narrow },
        _ => {}
    }
    let coarse = coarser(rest);
    let name = match (is_unicode, coarse.starts_with("uca1400")) {
        (true, true) => coarse,
        (true, false) => format!("utf8mb4_{coarse}"),
        (false, _) => format!("{charset}_{coarse}"),
    };
    let of_mariadb = (dialect == Dialect::MariaDb).then(|| classes::find(&format!("mariadb:{name}"))).flatten();
    match of_mariadb.or_else(|| classes::find(&name)) {
        Some(id) => Fold::Classes { id, narrow },
        None => Fold::Uncertain,
    }
}

/// A collation with classes that considers equal everything that this one does: for the same language if it has special
/// rules.
fn coarser(collation: &str) -> String {
    let padded = collation.replace("nopad_", "");
    match padded.as_str() {
        "general_mysql500_ci" | "tolower_ci" => return "general_ci".to_owned(),
        "zh_0900_as_cs" => return "0900_ai_ci".to_owned(),
        "ja_0900_as_cs" | "ja_0900_as_cs_ks" => return "ja_0900_as_cs".to_owned(),
        _ => {}
    }
    let finer = ["_as_cs", "_as_ci", "_ai_cs"].into_iter().find_map(|suffix| padded.strip_suffix(suffix));
    finer.map_or_else(|| padded.clone(), |root| format!("{root}_ai_ci"))
}

/// Appends the same bytes for all texts that are equal to `text`.
pub fn push_folded(fold: Fold, text: &str, out: &mut Vec<u8>) {
    #[cfg(test)]
    let fold = if crate::mutants::is(crate::mutants::Mutant::KeysAsBytes) { Fold::Bytes } else { fold };
    match fold {
        _ if dm_model::KnownFault::KeysAsBytes.is_back() => out.extend_from_slice(text.as_bytes()),
        Fold::Bytes => out.extend_from_slice(text.as_bytes()),
        Fold::Bin { narrow } => {
            let text = text.trim_end_matches(' ');
            match narrow && text.chars().any(is_wide) {
                true => out.extend_from_slice(text.replace(is_wide, "?").as_bytes()),
                false => out.extend_from_slice(text.as_bytes()),
            }
        }
        Fold::Classes { id, narrow: false } => classes::push(id, text.chars(), out),
        Fold::Classes { id, narrow: true } => {
            classes::push(id, text.chars().map(|c| if is_wide(c) { '?' } else { c }), out);
        }
        Fold::Uncertain => {}
    }
}

fn is_wide(c: char) -> bool {
    u32::from(c) > 0xFFFF
}

#[cfg(test)]
mod tests;
