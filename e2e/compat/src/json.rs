//! The shapes of the JSON objects that a program prints.
//!
//! Rust type names are internal, so an object is identified by its keys alone: it is compatible as
//! long as some object still has all of them, with the same types.

use heck::{ToKebabCase, ToLowerCamelCase, ToSnakeCase};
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
