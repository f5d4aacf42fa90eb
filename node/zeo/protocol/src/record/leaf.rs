//! Merges concurrent changes of a BTrees leaf: a bucket, a set, or a tree that is still one of those.
//!
//! Whatever this merges, BTrees' own `_p_resolveConflict` merges to the same state, in C and in
//! Python. The reverse does not hold: where the result would depend on Python code, such as the order
//! of keys that are neither integers nor strings, this declines and the client decides.

mod compare;
mod graph;
mod write;

use std::borrow::Cow;
use std::io::Write as _;
use std::ops::RangeInclusive;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::ZlibEncoder;

use self::compare::Comparer;
use self::graph::{Graph, Id, Kind, Pickles};
use super::{inflate, is_compressed, read_class};
use crate::limits::{CLASS_BYTES_MAX, LEAF_BYTES_MAX, LEAF_OPERATION_BYTES, ZLIB_STATE_BYTES};
use crate::pickle::{Op, Ops, Text};

/// The letters of the key and the value type, as in `IOBTree`.
const FAMILIES: [&[u8; 2]; 21] = [
    b"IO", b"II", b"IF", b"IU", b"UO", b"UU", b"UF", b"UI", b"LO", b"LL", b"LF", b"LQ", b"QO",
    b"QQ", b"QF", b"QL", b"OO", b"OI", b"OU", b"OL", b"OQ",
];

/// One of BTrees' own classes. A subclass may resolve conflicts differently.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Class {
    key: u8,
    value: u8,
    is_set: bool,
    is_tree: bool,
}

impl Class {
    fn named(module: &[u8], name: &[u8]) -> Option<Self> {
        let family = module.strip_prefix(b"BTrees.")?.strip_suffix(b"BTree")?;
        let &&[key, value] = FAMILIES.iter().find(|known| **known == family)?;
        let (is_set, is_tree) = match name.strip_prefix(family)? {
            b"Bucket" => (false, false),
            b"Set" => (true, false),
            b"BTree" => (false, true),
            b"TreeSet" => (true, true),
            _ => return None,
        };
        Some(Self {
            key,
            value,
            is_set,
            is_tree,
        })
    }

    /// Reads `class`, `(class, None)` or `((module, name), None)`.
    fn read(graph: &Graph<'_>, description: Id) -> Option<Self> {
        let class = match graph.tuple(description) {
            Some(&[class, arguments]) if graph.atom(arguments) == Some(Op::None) => class,
            _ => description,
        };
        match graph.tuple(class) {
            Some(&[module, name]) if class != description => {
                let (_, module) = graph.text(module)?;
                let (_, name) = graph.text(name)?;
                Self::named(&module, &name)
            }
            _ => match graph.atom(class)? {
                Op::Global(module, name) => Self::named(module, name),
                _ => None,
            },
        }
    }
}

/// Keys of one variant and [`Text`] are ordered as in Python.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Key<'a> {
    Integer(i128),
    Text(Text, Cow<'a, [u8]>),
}

impl<'a> Key<'a> {
    fn read(graph: &Graph<'a>, id: Id, letter: u8) -> Option<Self> {
        match graph.text(id) {
            Some((kind, text)) if letter == b'O' => {
                // Some builds of Python 2 order characters beyond U+FFFF by their surrogates.
                let is_basic = |text: &str| text.chars().all(|character| character <= '\u{ffff}');
                (kind != Text::Str || str::from_utf8(&text).is_ok_and(is_basic))
                    .then_some(Self::Text(kind, text))
            }
            _ => graph
                .integer(id)
                .filter(|key| integers(letter).contains(key))
                .map(Self::Integer),
        }
    }

    fn kind(&self) -> Option<Text> {
        match self {
            Self::Integer(_) => None,
            Self::Text(kind, _) => Some(*kind),
        }
    }
}

/// The range of a key or value type.
fn integers(letter: u8) -> RangeInclusive<i128> {
    match letter {
        b'I' => i32::MIN.into()..=i32::MAX.into(),
        b'U' => 0..=u32::MAX.into(),
        b'L' => i64::MIN.into()..=i64::MAX.into(),
        b'Q' => 0..=u64::MAX.into(),
        _ => i128::MIN..=i128::MAX,
    }
}

/// Whether BTrees can load the value, and stores it as it is.
#[expect(clippy::cast_possible_truncation, reason = "detects the rounding")]
#[expect(clippy::float_cmp, reason = "detects the rounding")]
fn is_storable(graph: &Graph<'_>, id: Id, letter: u8) -> bool {
    match letter {
        b'O' => !graph.has_unknown_global(id),
        b'F' => {
            matches!(graph.number(id), Some(Op::Float(value)) if f64::from(value as f32) == value)
        }
        _ => graph
            .integer(id)
            .is_some_and(|value| integers(letter).contains(&value)),
    }
}

struct Item<'a> {
    key: Key<'a>,
    key_id: Id,
    /// `None` in a set.
    value: Option<Id>,
}

/// One revision of a leaf.
struct Leaf<'a> {
    pickles: Pickles,
    class: Class,
    /// In strictly ascending order.
    items: Vec<Item<'a>>,
    /// The reference to the tree's next bucket.
    next: Option<Id>,
}

impl<'a> Leaf<'a> {
    fn read(graph: &mut Graph<'a>, record: &'a [u8]) -> Option<Self> {
        let pickles = graph.read(record)?;
        let class = Class::read(graph, pickles.class)?;
        let (ids, next) = contents(graph, pickles.state, class)?;
        let width = if class.is_set { 1 } else { 2 };
        let mut items: Vec<Item<'a>> = Vec::with_capacity(ids.len() / width);
        for ids in ids.chunks(width) {
            let key = Key::read(graph, ids[0], class.key)?;
            let value = ids.get(1).copied();
            let is_valid = ids.len() == width
                && value.is_none_or(|value| is_storable(graph, value, class.value))
                && items.last().is_none_or(|last| last.key < key);
            if !is_valid {
                return None;
            }
            items.push(Item {
                key,
                key_id: ids[0],
                value,
            });
        }
        Some(Self {
            pickles,
            class,
            items,
            next,
        })
    }

    fn has(&self, key: &Key<'_>) -> bool {
        self.items
            .binary_search_by(|item| item.key.cmp(key))
            .is_ok()
    }
}

/// A bucket's state is `(items,)` or `(items, next)`. A tree's is `None` while it is empty, and
/// `((bucket_state,),)` while it has one bucket, which then has no record of its own.
fn contents<'g>(graph: &'g Graph<'_>, state: Id, class: Class) -> Option<(&'g [Id], Option<Id>)> {
    let only = |id| match graph.tuple(id)? {
        &[only] => Some(only),
        _ => None,
    };
    if class.is_tree {
        if graph.atom(state) == Some(Op::None) {
            return Some((&[], None));
        }
        let bucket_state = only(only(state)?)?;
        return Some((graph.tuple(only(bucket_state)?)?, None));
    }
    match *graph.tuple(state)? {
        [items] => Some((graph.tuple(items)?, None)),
        [items, next] if graph.kind(next) == Some(Kind::Reference) => {
            Some((graph.tuple(items)?, Some(next)))
        }
        _ => None,
    }
}

/// Whether the record has a class that [`resolve_leaf`] merges.
pub fn is_btrees(data: &[u8]) -> bool {
    inflate(data, CLASS_BYTES_MAX).is_ok_and(|pickles| {
        read_class(&mut Ops::new(&pickles))
            .is_some_and(|[module, name]| Class::named(&module, &name).is_some())
    })
}

/// Resolves a write conflict on a BTrees leaf as the class does. `None` leaves it to the client.
///
/// `reserve` is asked for each further number of bytes that the merge needs, and may refuse them. The
/// result is compressed if `new` is.
pub fn resolve_leaf(
    old: &[u8],
    committed: &[u8],
    new: &[u8],
    mut reserve: impl FnMut(usize) -> bool,
) -> Option<Bytes> {
    let mut sources = [old, committed, new].into_iter();
    if sources.any(is_compressed) && !reserve(ZLIB_STATE_BYTES) {
        return None;
    }
    let mut unpack = |data| {
        // The buffer doubles as it grows.
        if is_compressed(data) && !reserve(2 * LEAF_BYTES_MAX) {
            return None;
        }
        let pickles = inflate(data, LEAF_BYTES_MAX + 1).ok()?;
        (pickles.len() <= LEAF_BYTES_MAX).then_some(pickles)
    };
    let records = [unpack(old)?, unpack(committed)?, unpack(new)?];
    let bytes = records.iter().map(|record| record.len()).sum::<usize>();
    let operations = records.iter().map(|record| graph::operations(record));
    let operations = operations.sum::<Option<usize>>()?;
    // The bytes are for decoded keys, for the result as it grows, and for its compressed form.
    if !reserve(operations * LEAF_OPERATION_BYTES + 4 * bytes) {
        return None;
    }

    let mut graph = Graph::with_capacity(operations);
    let [old, committed, ours] = &records;
    let old = Leaf::read(&mut graph, old)?;
    let committed = Leaf::read(&mut graph, committed)?;
    let ours = Leaf::read(&mut graph, ours)?;
    let items = merge(&mut Comparer::new(&graph, bytes), &old, &committed, &ours)?;
    let items = graph.add(Kind::Tuple, items);
    let mut state = graph.add(Kind::Tuple, [items].into_iter().chain(ours.next).collect());
    if ours.class.is_tree {
        for _ in 0..2 {
            state = graph.add(Kind::Tuple, vec![state]);
        }
    }
    let record = write::record(
        &graph,
        Pickles {
            state,
            ..ours.pickles
        },
    )?;
    let compressed = is_compressed(new).then(|| compress(&record)).flatten();
    Some(compressed.unwrap_or(record).into())
}

/// Like `zc.zlibstorage`, returns `None` unless compression saves space.
fn compress(record: &[u8]) -> Option<Vec<u8>> {
    let mut encoder = ZlibEncoder::new(b".z".to_vec(), Compression::default());
    encoder.write_all(record).ok()?;
    encoder
        .finish()
        .ok()
        .filter(|compressed| compressed.len() < record.len())
}

/// Whether the changes stay within the leaf, and all keys have one order.
fn is_mergeable(comparer: &mut Comparer<'_, '_>, old: &Leaf<'_>, side: &Leaf<'_>) -> bool {
    // A split or the removal of a neighbor changes the link.
    let has_same_link = match (old.next, side.next) {
        (Some(old), Some(side)) => comparer.equal(old, side) == Some(true),
        (old, side) => old == side,
    };
    // An emptied bucket is unlinked from its tree, and the first key may be copied in its parent.
    let keeps_place =
        !side.items.is_empty() && old.items.first().is_none_or(|first| side.has(&first.key));
    // The protocol decides how Python reads the names of classes.
    let has_same_format = old.class == side.class && old.pickles.protocol == side.pickles.protocol;
    has_same_link && keeps_place && has_same_format
}

/// The keys and values after both changes. `None` if both sides changed the same key, even in the same way.
fn merge(
    comparer: &mut Comparer<'_, '_>,
    old: &Leaf<'_>,
    committed: &Leaf<'_>,
    new: &Leaf<'_>,
) -> Option<Vec<Id>> {
    let kind = new.items.first()?.key.kind();
    let leaves = [old, committed, new];
    let mut keys = leaves.iter().flat_map(|leaf| &leaf.items);
    if !keys.all(|item| item.key.kind() == kind)
        || !is_mergeable(comparer, old, committed)
        || !is_mergeable(comparer, old, new)
    {
        return None;
    }
    // Python compares the same pairs in the same order. Any other pair might make it raise.
    let mut is_unchanged = |old: &Item<'_>, side: &Item<'_>| match old.value.zip(side.value) {
        Some((old, side)) => comparer.equal(old, side),
        None => Some(true),
    };
    let mut rest = leaves.map(|leaf| leaf.items.as_slice());
    let mut merged = Vec::new();
    while let Some(key) = rest
        .iter()
        .filter_map(|items| Some(&items.first()?.key))
        .min()
    {
        // Takes the smallest key from each leaf that has it.
        let found = rest.each_mut().map(|items| match items.first() {
            Some(first) if first.key == *key => items.split_off_first(),
            _ => None,
        });
        let kept = match found {
            [None, Some(inserted), None] | [None, None, Some(inserted)] => inserted,
            [Some(old), Some(committed), Some(new)] if is_unchanged(old, committed)? => new,
            [Some(old), Some(committed), Some(new)] if is_unchanged(old, new)? => committed,
            [Some(old), Some(other), None] | [Some(old), None, Some(other)]
                if is_unchanged(old, other)? =>
            {
                continue;
            }
            _ => return None,
        };
        merged.push(kept.key_id);
        merged.extend(kept.value);
    }
    Some(merged)
}
