//! The items of a Rust file without the bodies of its functions, which would take most of the time
//! to parse. A file with a syntax error has no items; the compiler reports it.

use std::mem;

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use syn::Item;

/// The items of a file. An emptied body keeps its span.
pub(crate) fn parse(text: &str) -> Vec<Item> {
    from_tokens(text.parse().unwrap_or_default())
}

/// As [`parse`], for a caller that also needs the tokens.
pub(crate) fn from_tokens(tokens: TokenStream) -> Vec<Item> {
    syn::parse2::<syn::File>(without_bodies(tokens)).map(|file| file.items).unwrap_or_default()
}

fn without_bodies(tokens: TokenStream) -> TokenStream {
    let mut is_function = false;
    let outline = |token| match token {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
            let content = if mem::take(&mut is_function) {
                TokenStream::new()
            } else {
                without_bodies(group.stream())
            };

            let mut outline = Group::new(Delimiter::Brace, content);
            outline.set_span(group.span());
            outline.into()
        }
        other => {
            is_function |= matches!(&other, TokenTree::Ident(word) if word == "fn");
            is_function &= !matches!(&other, TokenTree::Punct(mark) if mark.as_char() == ';');
            other
        }
    };

    tokens.into_iter().map(outline).collect()
}
