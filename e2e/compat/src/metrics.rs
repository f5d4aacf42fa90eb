//! Metric names, types and label names, from the calls that create them.

use quote::ToTokens;
use syn::visit::{self, Visit};

use crate::Item;
use crate::source::{self, Source};

const TYPES: [&str; 3] = ["counter", "gauge", "histogram"];
const PREFIXES: [&str; 3] = ["standby_", "etcd_", "grpc_"];

pub fn items(source: &Source) -> Vec<Item> {
    let mut metrics = Metrics(Vec::new());
    source.items().for_each(|item| metrics.visit_item(item));
    // Metrics that are defined in tables, or written as text, are known only by their names.
    let names = source
        .string_literals()
        .into_iter()
        .filter(|text| is_name(text));
    metrics
        .0
        .extend(names.map(|name| Item::new(format!("metric {name}"))));
    metrics.0
}

fn is_name(text: &str) -> bool {
    PREFIXES.iter().any(|prefix| text.starts_with(prefix))
        && !text.ends_with('_')
        && text
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte == b'_')
}

struct Metrics(Vec<Item>);

impl Visit<'_> for Metrics {
    fn visit_expr_call(&mut self, call: &syn::ExprCall) {
        match metric(call) {
            Some(item) => self.0.push(item),
            None => visit::visit_expr_call(self, call),
        }
    }
}

/// Recognizes `IntGauge::new("name", ..)`, `gauge("name", ..)` and the `*Vec` forms with labels.
fn metric(call: &syn::ExprCall) -> Option<Item> {
    let function = source::text(&call.func).to_lowercase();
    let kind = TYPES.into_iter().find(|kind| function.contains(kind))?;
    let literals = source::string_literals(call.args.first()?.to_token_stream());
    let name = literals.first().filter(|name| is_name(name))?;
    let labels = call
        .args
        .iter()
        .filter(|argument| matches!(argument, syn::Expr::Reference(_)))
        .flat_map(|labels| source::string_literals(labels.to_token_stream()));
    Some(
        Item::new(format!("metric {name}"))
            .with(kind)
            .with_all(labels.map(|label| format!("label {label}"))),
    )
}
