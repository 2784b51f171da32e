//! Strict YAML: unknown and repeated keys are errors that name the key and its position. Errors
//! never contain the surrounding text, because it may contain passwords.

use serde::de::DeserializeOwned;

use crate::Error;

pub(crate) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    // Generated files often have `port: "3306"`.
    let options = serde_saphyr::options! { with_snippet: false, coerce_quoted_scalars: true };
    serde_saphyr::from_str_with_options(text, options).map_err(|error| {
        let (line, column) = error.location().map_or((0, 0), |at| (at.line(), at.column()));
        Error::Yaml { line, column, problem: problem(&error) }
    })
}

fn problem(error: &serde_saphyr::Error) -> String {
    match error {
        serde_saphyr::Error::SerdeUnknownField { field, .. } => format!("unknown key `{field}`"),
        serde_saphyr::Error::DuplicateMappingKey { key: Some(key), .. } => {
            format!("key `{key}` is given twice")
        }
        other => other.render().trim().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_numbers_and_booleans_are_accepted() {
        let parsed: (u16, bool, String) = parse(r#"["3306", 'true', 007]"#).unwrap();

        assert_eq!(parsed, (3306, true, "007".to_owned()));
    }
}
