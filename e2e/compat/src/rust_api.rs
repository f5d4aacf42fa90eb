//! The public items of a library crate, with their signatures. The values of constants count too:
//! annotations and labels are among them.

use syn::{Attribute, Fields, Signature, UseTree, Visibility};

use crate::Item;
use crate::source::{self, File, Source, text};

pub fn items(source: &Source) -> Vec<Item> {
    let mut items = Vec::new();
    for file in source
        .files
        .iter()
        .filter(|file| is_exported(source, &file.module))
    {
        let prefix = file
            .module
            .iter()
            .fold("rust ".to_owned(), |path, part| path + part + "::");
        for item in &file.items {
            items.extend(describe(&prefix, item));
        }
        for item in reexported_types(source, file) {
            items.extend(describe(&prefix, item));
        }
    }
    items
}

/// The types that `parent` re-exports from its private submodules, and their `impl` blocks. To
/// users they are items of `parent`.
fn reexported_types<'a>(source: &'a Source, parent: &File) -> Vec<&'a syn::Item> {
    let names = parent.items.iter().flat_map(|item| match item {
        syn::Item::Use(item) if is_public(&item.vis) => reexports(&item.tree),
        _ => Vec::new(),
    });
    let names: Vec<String> = names.collect();
    let is_private_child = |file: &&File| {
        let above = file.module.split_last().map(|(_, above)| above);
        above == Some(parent.module.as_slice()) && !is_exported(source, &file.module)
    };
    let is_reexported = |item: &&syn::Item| match item {
        syn::Item::Struct(item) => names.contains(&item.ident.to_string()),
        syn::Item::Enum(item) => names.contains(&item.ident.to_string()),
        syn::Item::Impl(block) => names.contains(&text(&block.self_ty)),
        _ => false,
    };
    let children = source.files.iter().filter(is_private_child);
    let items = children.flat_map(|file| &file.items);
    items.filter(is_reexported).collect()
}

/// Whether every module on the path is declared `pub`.
fn is_exported(source: &Source, module: &[String]) -> bool {
    let Some((name, parent)) = module.split_last() else {
        return true;
    };
    let files = source.files.iter().filter(|file| file.module == parent);
    let declared = files.flat_map(|file| &file.items).any(
        |item| matches!(item, syn::Item::Mod(item) if item.ident == name && is_public(&item.vis)),
    );
    declared && is_exported(source, parent)
}

fn describe(prefix: &str, item: &syn::Item) -> Vec<Item> {
    let named = |name: &dyn std::fmt::Display| Item::new(format!("{prefix}{name}"));
    match item {
        syn::Item::Const(item) if is_public(&item.vis) => {
            vec![named(&item.ident).with(constant(&item.ty, &item.expr))]
        }
        syn::Item::Fn(item) if is_public(&item.vis) => {
            vec![named(&item.sig.ident).with(signature(&item.sig))]
        }
        syn::Item::Type(item) if is_public(&item.vis) => {
            vec![named(&item.ident).with(format!("type {}", text(&item.ty)))]
        }
        syn::Item::Use(item) if is_public(&item.vis) => reexports(&item.tree)
            .iter()
            .map(|name| named(name))
            .collect(),
        syn::Item::Struct(item) if is_public(&item.vis) => {
            let public = item
                .fields
                .iter()
                .enumerate()
                .filter(|(_, field)| is_public(&field.vis));
            let fields = public.map(|(index, field)| {
                let name = field
                    .ident
                    .as_ref()
                    .map_or(index.to_string(), ToString::to_string);
                named(&format!("{}.{name}", item.ident)).with(text(&field.ty))
            });
            let has_literal = item.fields.iter().all(|field| is_public(&field.vis));
            let size = exhaustive(&item.attrs, item.fields.len()).filter(|_| has_literal);
            fields
                .chain([named(&item.ident)
                    .with_all(derives(&item.attrs))
                    .with_all(size)])
                .collect()
        }
        syn::Item::Enum(item) if is_public(&item.vis) => {
            let variants = item.variants.iter().map(|variant| {
                named(&format!("{}::{}", item.ident, variant.ident))
                    .with_all(payload(&variant.fields))
            });
            let size = exhaustive(&item.attrs, item.variants.len());
            variants
                .chain([named(&item.ident)
                    .with_all(derives(&item.attrs))
                    .with_all(size)])
                .collect()
        }
        syn::Item::Impl(block) => implementation(prefix, block),
        _ => Vec::new(),
    }
}

/// Literals and matches depend on the number of members, so a new one is a break, and so is adding
/// `#[non_exhaustive]`.
fn exhaustive(attributes: &[Attribute], members: usize) -> Option<String> {
    let is_open = attributes
        .iter()
        .any(|attribute| attribute.path().is_ident("non_exhaustive"));
    (!is_open).then(|| format!("exhaustive with {members}"))
}

fn implementation(prefix: &str, block: &syn::ItemImpl) -> Vec<Item> {
    let owner = text(&block.self_ty);
    if let Some((name, _)) = &block.trait_ {
        return vec![Item::new(format!("{prefix}<{owner} as {}>", text(name)))];
    }
    let member = |name| Item::new(format!("{prefix}{owner}::{name}"));
    let members = block.items.iter().filter_map(|item| match item {
        syn::ImplItem::Fn(item) if is_public(&item.vis) => {
            Some(member(&item.sig.ident).with(signature(&item.sig)))
        }
        syn::ImplItem::Const(item) if is_public(&item.vis) => {
            Some(member(&item.ident).with(constant(&item.ty, &item.expr)))
        }
        _ => None,
    });
    members.collect()
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn constant(ty: &syn::Type, value: &syn::Expr) -> String {
    match value {
        syn::Expr::Lit(literal) => format!("const {} = {}", text(ty), text(literal)),
        _ => format!("const {}", text(ty)),
    }
}

/// The type that a method takes as `self`.
fn receiver_type(kind: &syn::ReceiverKind) -> String {
    match kind {
        syn::ReceiverKind::Reference(_, lifetime, mutability) => {
            text(&quote::quote!(&#lifetime #mutability Self))
        }
        syn::ReceiverKind::Typed(_, ty) => text(ty),
        _ => "Self".to_owned(),
    }
}

/// A signature without parameter names, which callers do not depend on.
fn signature(signature: &Signature) -> String {
    let inputs = signature.inputs.iter().map(|input| match input {
        syn::FnArg::Receiver(receiver) => receiver_type(&receiver.kind),
        syn::FnArg::Typed(parameter) => text(&parameter.ty),
    });
    let inputs = inputs.collect::<Vec<_>>().join(", ");
    format!("fn({inputs}) {}", text(&signature.output))
        .trim_end()
        .to_owned()
}

fn payload(fields: &Fields) -> impl Iterator<Item = String> {
    fields
        .iter()
        .enumerate()
        .map(|(index, field)| match &field.ident {
            Some(name) => format!("{name}: {}", text(&field.ty)),
            None => format!("{index}: {}", text(&field.ty)),
        })
}

fn derives(attributes: &[Attribute]) -> Vec<String> {
    source::arguments(attributes, "derive")
        .iter()
        .map(source::key)
        .collect()
}

fn reexports(tree: &UseTree) -> Vec<String> {
    match tree {
        UseTree::Path(path) => reexports(&path.tree),
        UseTree::Group(group) => group.items.iter().flat_map(reexports).collect(),
        UseTree::Name(name) => vec![name.ident.to_string()],
        UseTree::Rename(rename) => vec![rename.rename.to_string()],
        UseTree::Glob(_) => Vec::new(),
    }
}

#[cfg(test)]
mod tests;
