//! Parses the non-test Rust files of a directory.

use std::path::Path;

use anyhow::{Context, Result};
use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::punctuated::Punctuated;
use syn::{Attribute, Meta, Token};
use walkdir::WalkDir;

/// A parsed file without its `#[cfg(test)]` items.
pub struct File {
    /// The module path below the crate root, such as `["status"]`.
    pub module: Vec<String>,
    pub items: Vec<syn::Item>,
}

/// The files of one crate, or a single file.
pub struct Source {
    pub files: Vec<File>,
}

impl Source {
    pub fn read(root: &Path) -> Result<Self> {
        let mut files = Vec::new();
        let entries = WalkDir::new(root).sort_by_file_name().into_iter();
        for entry in entries.filter_entry(|entry| !is_test_path(entry.path())) {
            let path = entry?.into_path();
            if path.extension().is_some_and(|extension| extension == "rs") {
                let file = parse(root, &path).with_context(|| path.display().to_string())?;
                files.push(file);
            }
        }
        Ok(Self { files })
    }

    pub fn items(&self) -> impl Iterator<Item = &syn::Item> {
        self.files.iter().flat_map(|file| &file.items)
    }

    /// The struct or enum with this name.
    pub fn find_type(&self, name: &str) -> impl Iterator<Item = &syn::Item> {
        self.items().filter(move |item| match item {
            syn::Item::Struct(item) => item.ident == name,
            syn::Item::Enum(item) => item.ident == name,
            _ => false,
        })
    }

    /// The structs and enums outside the crate's own binaries.
    pub fn into_library_types(mut self) -> Vec<File> {
        for file in &mut self.files {
            file.items
                .retain(|item| matches!(item, syn::Item::Struct(_) | syn::Item::Enum(_)));
        }
        self.files
    }

    pub fn string_literals(&self) -> Vec<String> {
        self.items()
            .flat_map(|item| string_literals(item.to_token_stream()))
            .collect()
    }
}

fn is_test_path(path: &Path) -> bool {
    path.file_stem()
        .is_some_and(|stem| stem.to_string_lossy().ends_with("tests") || stem == "testkit")
}

fn parse(root: &Path, path: &Path) -> Result<File> {
    let mut items = syn::parse_file(&std::fs::read_to_string(path)?)?.items;
    items.retain(
        |item| !matches!(item, syn::Item::Mod(module) if has(&module.attrs, "cfg", "test")),
    );
    let module = path
        .strip_prefix(root)?
        .with_extension("")
        .iter()
        .map(|part| part.to_string_lossy().into_owned())
        .filter(|part| part != "lib" && part != "mod")
        .collect();
    Ok(File { module, items })
}

/// The comma-separated arguments of all `#[name(...)]` attributes.
pub fn arguments(attributes: &[Attribute], name: &str) -> Vec<Meta> {
    attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident(name))
        .filter_map(|attribute| {
            attribute
                .parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated)
                .ok()
        })
        .flatten()
        .collect()
}

/// The last path segment of an attribute argument.
pub fn key(argument: &Meta) -> String {
    let last = argument.path().segments.last();
    last.map_or_default(|segment| segment.ident.to_string())
}

/// Whether `#[name(argument)]` or `#[name(argument = ...)]` is present.
pub fn has(attributes: &[Attribute], name: &str, argument: &str) -> bool {
    arguments(attributes, name)
        .iter()
        .any(|meta| key(meta) == argument)
}

/// The value in `#[name(argument = value)]`, without quotes.
pub fn value(attributes: &[Attribute], name: &str, argument: &str) -> Option<String> {
    arguments(attributes, name)
        .iter()
        .find_map(|meta| match meta {
            Meta::NameValue(pair) if key(meta) == argument => Some(unquoted(&pair.value)),
            _ => None,
        })
}

pub fn unquoted(expression: &syn::Expr) -> String {
    text(expression).trim_matches(['"', '\'']).to_owned()
}

/// Source text with normalized spacing.
pub fn text(node: &impl ToTokens) -> String {
    let mut text = node.to_token_stream().to_string();
    for tight in ["::", "<", "(", "&", "["] {
        text = text.replace(&format!("{tight} "), tight);
    }
    for tight in ["::", "<", ">", ",", ";"] {
        text = text.replace(&format!(" {tight}"), tight);
    }
    text
}

/// Splits `path::Name<.., Last>` into `Name` and `Last`; references are looked through.
pub fn split_type(ty: &syn::Type) -> (String, Option<&syn::Type>) {
    match ty {
        syn::Type::Reference(reference) => split_type(&reference.elem),
        syn::Type::Slice(slice) => ("Vec".to_owned(), Some(&slice.elem)),
        syn::Type::Array(array) => ("Vec".to_owned(), Some(&array.elem)),
        syn::Type::Path(path) if let Some(last) = path.path.segments.last() => {
            let inner = match &last.arguments {
                syn::PathArguments::AngleBracketed(list) => match list.args.last() {
                    Some(syn::GenericArgument::Type(inner)) => Some(inner),
                    _ => None,
                },
                _ => None,
            };
            (last.ident.to_string(), inner)
        }
        other => (text(other), None),
    }
}

fn string_literal(token: &TokenTree) -> Option<String> {
    let TokenTree::Literal(literal) = token else {
        return None;
    };
    match syn::Lit::new(literal.clone()) {
        syn::Lit::Str(text) => Some(text.value()),
        _ => None,
    }
}

/// All string literals in `tokens`, including those inside macro calls.
pub fn string_literals(tokens: TokenStream) -> Vec<String> {
    tokens
        .into_iter()
        .flat_map(|token| match token {
            TokenTree::Group(group) => string_literals(group.stream()),
            other => Vec::from_iter(string_literal(&other)),
        })
        .collect()
}

/// The value of `item` if it is a string constant, or those of the constants in it if it is a module.
pub fn string_constants(item: &syn::Item) -> Vec<String> {
    match item {
        syn::Item::Const(constant) => string_literals(constant.expr.to_token_stream()),
        syn::Item::Mod(module) => {
            let items = module.content.iter().flat_map(|(_, items)| items);
            items.flat_map(string_constants).collect()
        }
        _ => Vec::new(),
    }
}

pub fn is_number(type_name: &str) -> bool {
    let width = type_name.strip_prefix(['u', 'i', 'f']);
    width.is_some_and(|width| width == "size" || width.parse::<u8>().is_ok())
}
