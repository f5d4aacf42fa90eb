//! The shapes of the JSON objects that a program prints.
//!
//! Rust type names are internal, so an object is identified by its keys alone: it is compatible as
//! long as some object still has all of them, with the same types.

use heck::{ToKebabCase, ToLowerCamelCase, ToSnakeCase};
use proc_macro2::{Delimiter, TokenStream, TokenTree};
use quote::ToTokens;
use syn::{Attribute, Fields, Ident};

use crate::Item;
use crate::source::{self, Source, has, split_type, value};

/// The structs and enums that derive `Serialize`.
pub fn derived(program: &str, source: &Source) -> Vec<Item> {
    let serialized = |attributes: &[Attribute]| has(attributes, "derive", "Serialize");
    let item = |item: &syn::Item| match item {
        syn::Item::Struct(item) if serialized(&item.attrs) => Some(
            Item::new(format!("json {program} object")).with_all(keys(&item.attrs, &item.fields)),
        ),
        syn::Item::Enum(item) if serialized(&item.attrs) => {
            let variants = item.variants.iter();
            let names = variants
                .map(|variant| serialized_name(&item.attrs, &variant.attrs, &variant.ident));
            Some(Item::new(format!("json {program} enum")).with_all(names))
        }
        _ => None,
    };
    source.items().filter_map(item).collect()
}

fn keys(container: &[Attribute], fields: &Fields) -> Vec<String> {
    fields
        .iter()
        .filter(|field| !has(&field.attrs, "serde", "skip"))
        .filter_map(|field| {
            if has(&field.attrs, "serde", "flatten") {
                return Some("(flattened)".to_owned());
            }
            let name = serialized_name(container, &field.attrs, field.ident.as_ref()?);
            Some(format!("{name}: {}", json_type(&field.ty)))
        })
        .collect()
}

fn serialized_name(container: &[Attribute], own: &[Attribute], identifier: &Ident) -> String {
    let name = identifier.to_string();
    value(own, "serde", "rename").unwrap_or_else(|| {
        match value(container, "serde", "rename_all").as_deref() {
            Some("camelCase") => name.to_lower_camel_case(),
            Some("kebab-case") => name.to_kebab_case(),
            Some("snake_case") => name.to_snake_case(),
            Some("lowercase") => name.to_lowercase(),
            _ => name,
        }
    })
}

fn json_type(ty: &syn::Type) -> String {
    let (name, inner) = split_type(ty);
    match (name.as_str(), inner.map(json_type)) {
        ("Option" | "Box", Some(inner)) => inner,
        ("Vec" | "BTreeSet", Some(inner)) => format!("[{inner}]"),
        ("BTreeMap" | "HashMap", Some(inner)) => format!("{{{inner}}}"),
        ("String" | "str" | "PathBuf", _) => "string".to_owned(),
        ("bool", _) => "bool".to_owned(),
        (name, _) if source::is_number(name) => "number".to_owned(),
        // A struct or enum, which has an item of its own.
        _ => "value".to_owned(),
    }
}

/// The objects that are written with `serde_json::json!`.
pub fn literal(program: &str, source: &Source) -> Vec<Item> {
    let mut objects = Vec::new();
    for item in source.items() {
        collect_objects(item.to_token_stream(), &mut objects);
    }
    let item = |keys| Item::new(format!("json {program} object")).with_all(keys);
    objects.into_iter().map(item).collect()
}

/// Collects the keys of every `{ "key": ... }`, which is valid only inside `json!`.
fn collect_objects(tokens: TokenStream, objects: &mut Vec<Vec<String>>) {
    for token in tokens {
        let TokenTree::Group(group) = token else {
            continue;
        };
        let inside = Vec::from_iter(group.stream());
        let keys: Vec<String> = inside
            .windows(2)
            .filter(|pair| matches!(&pair[1], TokenTree::Punct(mark) if mark.as_char() == ':'))
            .filter_map(|pair| source::string_literal(&pair[0]))
            .collect();
        if group.delimiter() == Delimiter::Brace && !keys.is_empty() {
            objects.push(keys);
        }
        collect_objects(group.stream(), objects);
    }
}
