//! Limits on the methods and fields of the product's types, and on the modules of a folder.
//!
//! Methods are counted over all `impl` blocks of a crate, because small files can hide a large
//! type.

use std::collections::BTreeMap;

use syn::{ImplItem, Item, ItemImpl, Type};

use crate::{outline, tree::Source};

const MAX_METHODS: usize = 60;
const MAX_FIELDS: usize = 20;
const MAX_MODULES: usize = 17;

/// A recursive-descent parser has one method for each rule of its grammar.
const EXEMPT: &str = "Parser";

/// The size of one type.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct TypeSize {
    /// Associated functions of inherent `impl` blocks.
    n_methods: usize,
    n_fields: usize,
    /// Whether a method takes `&mut self`. Other structs are records, such as the keys of a
    /// configuration file.
    holds_state: bool,
}

/// The product's types by crate folder and name. Types of one crate that have the same name count
/// as one.
fn measure(sources: &[Source]) -> BTreeMap<(String, String), TypeSize> {
    let mut types: BTreeMap<_, TypeSize> = BTreeMap::new();
    for source in sources.iter().filter(|source| is_product(source)) {
        let path = source.path.to_string_lossy();
        let key = |name: &syn::Ident| {
            (path.split("/src/").next().unwrap_or_default().to_owned(), name.to_string())
        };

        for item in outline::parse(&source.text) {
            if let Item::Struct(definition) = &item {
                let size = types.entry(key(&definition.ident)).or_default();
                size.n_fields = size.n_fields.max(definition.fields.len());
            } else if let Item::Impl(ItemImpl { trait_: None, self_ty, items, .. }) = &item
                && let Type::Path(owner) = &**self_ty
                && let Some(name) = owner.path.segments.last()
            {
                let size = types.entry(key(&name.ident)).or_default();
                for item in items {
                    let ImplItem::Fn(method) = item else { continue };
                    size.n_methods += 1;
                    size.holds_state |= method.sig.receiver().is_some_and(|receiver| {
                        matches!(receiver.kind, syn::ReceiverKind::Reference(_, _, Some(_)))
                    });
                }
            }
        }
    }

    types
}

/// Every type and folder above a limit, as a sentence.
pub fn violations(sources: &[Source]) -> Vec<String> {
    let mut found = Vec::new();
    for ((folder, name), size) in measure(sources) {
        if size.n_methods > MAX_METHODS && name != EXEMPT {
            found.push(format!(
                "{folder}: `{name}` has {} methods, more than {MAX_METHODS}",
                size.n_methods
            ));
        }

        if size.n_fields > MAX_FIELDS && size.holds_state {
            found.push(format!(
                "{folder}: `{name}` has {} fields, more than {MAX_FIELDS}",
                size.n_fields
            ));
        }
    }

    let mut folders: BTreeMap<_, usize> = BTreeMap::new();
    let is_module =
        |source: &&Source| !source.path.ends_with("lib.rs") && !source.path.ends_with("main.rs");
    for folder in sources
        .iter()
        .filter(|it| is_product(it))
        .filter(is_module)
        .filter_map(|it| it.path.parent())
    {
        *folders.entry(folder).or_default() += 1;
    }

    for (folder, n_modules) in folders.into_iter().filter(|(_, n_modules)| *n_modules > MAX_MODULES)
    {
        found.push(format!(
            "{}: {n_modules} modules side by side, more than {MAX_MODULES}",
            folder.display()
        ));
    }

    found
}

fn is_product(source: &Source) -> bool {
    !source.is_test() && !source.path.to_string_lossy().contains("/simulation")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(files: &[String]) -> Vec<String> {
        let source = |(n, text): (usize, &String)| Source {
            path: format!("a/src/m{n}.rs").into(),
            text: text.clone(),
        };
        violations(&files.iter().enumerate().map(source).collect::<Vec<_>>())
    }

    #[test]
    fn methods_are_counted_across_files() {
        let block =
            |n_methods| format!("impl<'a> Big<'a> {{ {} }}", "fn f(&self) {}".repeat(n_methods));
        assert!(check(&[block(30), block(30)]).is_empty());
        assert_eq!(check(&[block(30), block(31)]), ["a: `Big` has 61 methods, more than 60"]);
    }

    #[test]
    fn only_a_record_may_have_many_fields() {
        let file = |receiver| {
            format!("struct S({}); impl S {{ fn f({receiver}) {{}} }}", "u8,".repeat(21))
        };
        assert!(check(&[file("&self")]).is_empty());
        assert_eq!(check(&[file("&mut self")]), ["a: `S` has 21 fields, more than 20"]);
    }

    #[test]
    fn a_crowded_folder_is_reported() {
        assert_eq!(
            check(&vec![String::new(); 18]),
            ["a/src: 18 modules side by side, more than 17"]
        );
    }
}
