//! Subcommands, flags, environment variables and exit codes, from clap's derive attributes.

use anyhow::{Result, ensure};
use heck::ToKebabCase;
use syn::visit::Visit;
use syn::{Attribute, Field, Fields, Meta};

use crate::Item;
use crate::source::{self, Source, has, split_type, value};

/// The command line of the `#[derive(Parser)]` types in `source`.
pub fn items(program: &str, source: &Source) -> Result<Vec<Item>> {
    let mut walker = Walker {
        source,
        items: Vec::new(),
    };
    let command = format!("cli {program}");
    for item in source.items() {
        match item {
            syn::Item::Struct(item) if has(&item.attrs, "derive", "Parser") => {
                walker.fields(&command, &item.fields);
            }
            syn::Item::Enum(item) if has(&item.attrs, "derive", "Parser") => {
                walker.subcommands(&command, item);
            }
            _ => {}
        }
    }
    ensure!(!walker.items.is_empty(), "{program} has no clap parser");
    Ok(walker.items)
}

struct Walker<'a> {
    source: &'a Source,
    items: Vec<Item>,
}

impl Walker<'_> {
    fn fields(&mut self, command: &str, fields: &Fields) {
        let mut position = 0;
        for field in fields {
            let nested = |kind| has(&field.attrs, "command", kind);
            if field.ident.is_none() || nested("flatten") || nested("subcommand") {
                self.nested(command, &field.ty);
            } else if has(&field.attrs, "arg", "long") {
                let identifier = field.ident.as_ref().map(ToString::to_string);
                let long = value(&field.attrs, "arg", "long")
                    .or(identifier.map(|name| name.to_kebab_case()));
                for name in spellings(&field.attrs, "arg", long.unwrap_or_default()) {
                    self.argument(format!("{command} --{name}"), field);
                }
            } else {
                position += 1;
                self.argument(format!("{command} <{position}>"), field);
            }
        }
    }

    /// Follows a `#[derive(Args)]` struct or a `#[derive(Subcommand)]` enum.
    fn nested(&mut self, command: &str, ty: &syn::Type) {
        let name = innermost(ty);
        let path = source::text(ty);
        let is_it = |item: &&syn::Item| match item {
            syn::Item::Struct(it) => it.ident == name && has(&it.attrs, "derive", "Args"),
            syn::Item::Enum(it) => it.ident == name && has(&it.attrs, "derive", "Subcommand"),
            _ => false,
        };
        let files = self.source.files.iter();
        let found = files.filter_map(|file| Some((&file.module, file.items.iter().find(is_it)?)));
        // Several types are named `Options`. Take the one in the named module, or else the outermost.
        let closest = found.min_by_key(|(module, _)| {
            let is_named = module
                .iter()
                .any(|part| path.contains(&format!("{part}::")));
            (!is_named, module.len())
        });
        match closest {
            Some((_, syn::Item::Struct(item))) => self.fields(command, &item.fields),
            Some((_, syn::Item::Enum(item))) => self.subcommands(command, item),
            _ => {}
        }
    }

    fn subcommands(&mut self, command: &str, item: &syn::ItemEnum) {
        for variant in &item.variants {
            if has(&variant.attrs, "command", "flatten") {
                self.fields(command, &variant.fields);
                continue;
            }
            for name in variant_spellings(variant, "command") {
                let subcommand = format!("{command} {name}");
                self.items.push(Item::new(&subcommand));
                self.fields(&subcommand, &variant.fields);
            }
        }
    }

    fn argument(&mut self, name: String, field: &Field) {
        let get = |key| value(&field.attrs, "arg", key);
        let initial = || Some(field.ident.as_ref()?.to_string()[..1].to_owned());
        let short = has(&field.attrs, "arg", "short").then(|| get("short").or_else(initial));
        let default = get("default_value").or_else(|| get("default_value_t"));
        let item = Item::new(name)
            .with_all(self.accepted_values(&innermost(&field.ty)))
            .with_all((split_type(&field.ty).0 == "Vec").then_some("repeatable"))
            .with_all(short.flatten().map(|short| format!("-{short}")))
            .with_all(get("env").map(|name| format!("env {name}")))
            .with_all(default.map(|default| format!("default {}", self.resolve(&default))));
        self.items.push(item);
    }

    /// The values of a `ValueEnum`, or else the kind of value that the type takes.
    fn accepted_values(&self, type_name: &str) -> Vec<String> {
        let variants = self
            .source
            .find_type(type_name)
            .find_map(|item| match item {
                syn::Item::Enum(item) if has(&item.attrs, "derive", "ValueEnum") => {
                    Some(&item.variants)
                }
                _ => None,
            });
        match (variants, type_name) {
            (Some(variants), _) => variants
                .iter()
                .flat_map(|variant| variant_spellings(variant, "value"))
                .map(|name| format!("value {name}"))
                .collect(),
            (None, "bool") => vec!["switch".to_owned()],
            (None, name) if source::is_number(name) => vec!["takes number".to_owned()],
            (None, _) => vec!["takes text".to_owned()],
        }
    }

    /// The text of a default: a literal, a constant's value, or an enum variant's spelling.
    fn resolve(&self, default: &str) -> String {
        let Some((_, name)) = default.rsplit_once("::").or_else(|| {
            default
                .starts_with(char::is_uppercase)
                .then_some(("", default))
        }) else {
            return default.to_owned();
        };
        let constant = self.source.items().find_map(|item| match item {
            syn::Item::Const(item) if item.ident == name => Some(source::unquoted(&item.expr)),
            _ => None,
        });
        constant.unwrap_or_else(|| name.to_kebab_case())
    }
}

/// `T` of `Option<T>` or `Vec<T>`.
fn innermost(ty: &syn::Type) -> String {
    match split_type(ty) {
        (_, Some(inner)) => innermost(inner),
        (name, None) => name,
    }
}

fn variant_spellings(variant: &syn::Variant, attribute: &str) -> Vec<String> {
    let name = value(&variant.attrs, attribute, "name");
    let name = name.unwrap_or_else(|| variant.ident.to_string().to_kebab_case());
    spellings(&variant.attrs, attribute, name)
}

/// A name and its aliases.
fn spellings(attributes: &[Attribute], attribute: &str, name: String) -> Vec<String> {
    let arguments = source::arguments(attributes, attribute);
    let aliases = arguments.iter().filter_map(|meta| match meta {
        Meta::NameValue(pair) if source::key(meta).ends_with("alias") => {
            Some(source::unquoted(&pair.value))
        }
        _ => None,
    });
    aliases.chain([name]).collect()
}

/// The integers that methods named `exit_code` can return.
pub fn exit_codes(program: &str, source: &Source) -> Vec<Item> {
    #[derive(Default)]
    struct Codes {
        in_exit_code: bool,
        found: Vec<String>,
    }
    impl Visit<'_> for Codes {
        fn visit_impl_item_fn(&mut self, method: &syn::ImplItemFn) {
            self.in_exit_code = method.sig.ident == "exit_code";
            self.visit_block(&method.block);
            self.in_exit_code = false;
        }

        fn visit_lit_int(&mut self, literal: &syn::LitInt) {
            if self.in_exit_code {
                self.found.push(literal.to_string());
            }
        }
    }
    let mut codes = Codes::default();
    source.items().for_each(|item| codes.visit_item(item));
    let item = |code| Item::new(format!("exit code {program} {code}"));
    codes.found.iter().map(item).collect()
}
