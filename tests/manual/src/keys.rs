//! The reference of a configuration file, from the structs that serde reads it into.
//!
//! Names and types come from the fields. A field's doc comment has the meaning, and ends with
//! `Default: ….` or `Required.`, unless the key is a section or the comment begins with `Ignored`.

use anyhow::{Context, Result, bail, ensure};
use dm_tidy::{citations::anchor, tree::Source};
use syn::{
    Attribute, Expr, ExprLit, Field, GenericArgument, Item, ItemStruct, Lit, PathArguments, Type,
};

use crate::{markdown, tokens};

/// One table for the struct `root` in `file`, and one for each struct below it. `title` heads the
/// first table.
///
/// # Errors
/// A key lacks its meaning or default, or has a type that this module cannot name.
pub fn render(sources: &[Source], file: &str, root: &str, title: &str) -> Result<String> {
    let mut structs = Vec::new();
    for source in sources.iter().filter(|source| source.text.contains("kebab-case")) {
        for item in syn::parse_file(&source.text)?.items {
            if let Item::Struct(item) = item
                && serde_option(&item.attrs, "rename_all").is_some()
            {
                structs.push(Struct { source, item });
            }
        }
    }

    let root = structs.iter().find(|it| it.source.path.ends_with(file) && it.item.ident == root);
    let root = root.with_context(|| format!("find the top-level struct in {file}"))?;
    let mut page = Page { structs: &structs, sections: vec![(String::new(), root)] };
    let columns = ["Key", "Type", "Default", "Meaning"];
    let mut text = markdown::table(title, columns) + &page.rows("", root)?;

    for (key, reason) in ignored_toml_keys(root.source)? {
        if !text.contains(&format!("\n| `{key}` |")) {
            text += &markdown::row([
                &format!("`{key}`"),
                "any",
                "none",
                &format!("Ignored: {reason}."),
            ]);
        }
    }

    let mut n_done = 1;
    while let Some((path, section)) = page.sections.get(n_done).cloned() {
        text += &markdown::table(&format!("`{path}`"), columns);
        text += &page.rows(&format!("{path}."), section)?;
        n_done += 1;
    }

    Ok(text)
}

struct Struct<'a> {
    source: &'a Source,
    item: ItemStruct,
}

struct Page<'a> {
    structs: &'a [Struct<'a>],
    /// Each struct that was reached so far, with the first path of keys that led to it.
    sections: Vec<(String, &'a Struct<'a>)>,
}

impl<'a> Page<'a> {
    fn rows(&mut self, prefix: &str, owner: &Struct) -> Result<String> {
        let mut rows = Vec::new();
        for field in &owner.item.fields {
            if serde_option(&field.attrs, "flatten").is_some() {
                rows.push(self.rows(prefix, self.resolve(&field.ty, owner)?)?);
                continue;
            }

            let name = field.ident.as_ref().context("name a field")?.to_string().replace('_', "-");
            let key = serde_option(&field.attrs, "rename").unwrap_or(name);
            let at = || format!("{}: key `{prefix}{key}`", owner.source.path.display());
            let kind =
                self.type_name(&field.ty, format!("{prefix}{key}"), owner).with_context(at)?;
            let (meaning, default) = describe(field, &kind).with_context(at)?;
            rows.push(markdown::row([&format!("`{key}`"), &kind, &default, &meaning]));
        }

        rows.sort_by_key(|row| row.contains("| Ignored"));

        Ok(rows.concat())
    }

    fn type_name(&mut self, ty: &Type, path: String, owner: &Struct) -> Result<String> {
        let segment = type_path(ty)?.segments.last().context("name a type")?;
        let inner = match &segment.arguments {
            PathArguments::AngleBracketed(generics) => generics.args.last(),
            _ => None,
        };

        Ok(match (segment.ident.to_string().as_str(), inner) {
            ("Option", Some(GenericArgument::Type(inner))) => self.type_name(inner, path, owner)?,
            ("Vec", Some(GenericArgument::Type(inner))) => {
                format!("list of {}", self.type_name(inner, path + "[]", owner)?)
            }
            ("Named" | "BTreeMap", Some(GenericArgument::Type(inner))) => {
                format!("map of {}", self.type_name(inner, path + ".NAME", owner)?)
            }
            ("String" | "Bytes", _) => "string".to_owned(),
            ("bool", _) => "boolean".to_owned(),
            ("u8" | "u16" | "u32" | "u64" | "usize" | "i32" | "i64", _) => "integer".to_owned(),
            ("f64", _) => "number".to_owned(),
            ("GoDuration", _) => "duration".to_owned(),
            ("IgnoredAny", _) => "any".to_owned(),
            _ => self.link(path, self.resolve(ty, owner)?),
        })
    }

    /// Links to the table of a struct, and queues that table if it is new.
    fn link(&mut self, mut path: String, section: &'a Struct<'a>) -> String {
        match self.sections.iter().find(|(_, known)| std::ptr::eq(*known, section)) {
            Some((first, _)) => path.clone_from(first),
            None => self.sections.push((path.clone(), section)),
        }
        format!("[section](#{})", anchor(&path))
    }

    /// Among structs of one name, `route::Rule` means that in `route.rs`, and `Rule` that in the
    /// owner's file.
    fn resolve(&self, ty: &Type, owner: &Struct) -> Result<&'a Struct<'a>> {
        let mut names = type_path(ty)?.segments.iter().rev().map(|segment| &segment.ident);
        let name = names.next().context("name a type")?;
        let file =
            names.next().map_or(owner.source.path.clone(), |module| format!("{module}.rs").into());
        let candidates = self.structs.iter().filter(|it| it.item.ident == *name);

        candidates
            .max_by_key(|it| it.source.path.ends_with(&file))
            .with_context(|| format!("unknown type `{name}`"))
    }
}

fn type_path(ty: &Type) -> Result<&syn::Path> {
    let Type::Path(ty) = ty else { bail!("unknown kind of type") };
    Ok(&ty.path)
}

/// The meaning and the default of a key.
fn describe(field: &Field, kind: &str) -> Result<(String, String)> {
    let lines = field.attrs.iter().filter_map(|attribute| {
        match &attribute.meta.require_name_value().ok()?.value {
            Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) => Some(line.value()),
            _ => None,
        }
    });

    let comment: String = lines.collect();
    let is_exempt = kind.contains("[section]") || comment.starts_with(" Ignored");
    let (meaning, default) = comment
        .rsplit_once(" Default: ")
        .or(comment.strip_suffix(" Required.").map(|meaning| (meaning, "required")))
        .or(is_exempt.then_some((&comment, "none")))
        .context("the doc comment must end with `Default: ….` or `Required.`")?;
    ensure!(!meaning.is_empty(), "the doc comment must explain the key");

    Ok((meaning.trim().to_owned(), default.trim_end_matches('.').to_owned()))
}

/// The value of `#[serde(name = "value")]`; empty for an option without a value.
fn serde_option(attributes: &[Attribute], name: &str) -> Option<String> {
    let lists = attributes
        .iter()
        .filter(|it| it.path().is_ident("serde"))
        .filter_map(|it| it.meta.require_list().ok());
    lists.map(|list| list.tokens.to_string()).find_map(|options| {
        let mut options =
            options.split(',').map(|option| option.split_once('=').unwrap_or((option, "")));
        options
            .find(|(key, _)| key.trim() == name)
            .map(|(_, value)| tokens::string(value).unwrap_or_default())
    })
}

/// The pairs in `Keys { ignored: &[(key, reason)] }`, which need no field.
fn ignored_toml_keys(source: &Source) -> Result<Vec<(String, String)>> {
    let file = tokens::File::parse(source)?;
    let pairs = file.groups.iter().filter(|group| group.callees == ["Keys"]).filter_map(|group| {
        let strings: Vec<_> =
            file.arguments(group).iter().filter_map(|text| tokens::string(text)).collect();
        let [key, reason] = strings.as_slice() else { return None };
        Some((key.clone(), reason.clone()))
    });

    Ok(pairs.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(comment: &str) -> Result<String> {
        let text = format!(
            "#[serde(rename_all = \"kebab-case\")] struct A {{ {comment}\n \
             pool_size: Option<u32> }}"
        );
        render(&[Source { path: "a.rs".into(), text }], "a.rs", "A", "Top level")
    }

    #[test]
    fn a_key_needs_a_meaning_and_a_default() {
        assert!(
            page("/// Writers. Default: `4`.")
                .unwrap()
                .ends_with("| `pool-size` | integer | `4` | Writers. |\n")
        );
        for comment in ["", "/// Writers.", "/// Default: `4`."] {
            assert_eq!(page(comment).unwrap_err().to_string(), "a.rs: key `pool-size`");
        }
    }
}
