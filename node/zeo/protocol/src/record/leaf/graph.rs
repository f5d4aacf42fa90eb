//! Parses records into a graph of values, in which a memo reference is an edge and never a copy.
//!
//! Only what can be compared without Python is accepted: scalars, strings, globals, tuples, lists,
//! persistent references and a few classes. Memory and time are linear in the number of operations.

use std::borrow::Cow;

use crate::limits::NUMBER_BYTES_MAX;
use crate::pickle::{Op, Ops, Text, opcode as code};

/// ZODB neither reads nor writes a later protocol.
const PROTOCOL_MAX: u8 = 3;

/// Classes whose instances are ordered, and equal if their pickles are.
const KNOWN_CLASSES: [&[u8]; 4] = [
    b"cDateTime.DateTime\nDateTime\n",
    b"cdatetime\ndatetime\n",
    b"cdatetime\ndate\n",
    b"czope.i18nmessageid.message\nMessage\n",
];

/// What a Zope catalog stores for an attribute that an object lacks.
const MISSING_VALUE: &[u8] = b"cMissing\nV\n";

/// An index into the graph's values.
pub(super) type Id = usize;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Tuple,
    List,
    /// Its only part is the persistent ID.
    Reference,
    /// An object, with the opcode that creates it. Its parts are the class, the arguments, and the state
    /// if it has one.
    Instance(u8),
}

pub(super) enum Node<'a> {
    /// One operation as it was written, so that a string of Python 2 stays one.
    Atom(&'a [u8]),
    Compound(Kind, Vec<Id>),
}

/// The two pickles of a record.
#[derive(Clone, Copy)]
pub(super) struct Pickles {
    /// `None` for protocols 0 and 1, which have no header.
    pub protocol: Option<u8>,
    pub class: Id,
    pub state: Id,
}

/// The values of several records. It has no cycles.
pub(super) struct Graph<'a> {
    nodes: Vec<Node<'a>>,
    /// Whether a memo reference leads to the value. It may then no longer change.
    shared: Vec<bool>,
    /// See [`Graph::has_unknown_global`].
    unknown: Vec<bool>,
}

/// The number of operations in a record.
pub(super) fn operations(record: &[u8]) -> Option<usize> {
    let mut ops = Ops::new(record);
    let mut count = 0;
    while ops.offset() < record.len() {
        ops.read().ok()?;
        count += 1;
    }
    Some(count)
}

impl<'a> Graph<'a> {
    pub fn with_capacity(values: usize) -> Self {
        Self {
            nodes: Vec::with_capacity(values),
            shared: Vec::with_capacity(values),
            unknown: Vec::with_capacity(values),
        }
    }

    /// Adds the values of a record.
    pub fn read(&mut self, record: &'a [u8]) -> Option<Pickles> {
        let mut parser = Parser {
            graph: self,
            record,
            ops: Ops::new(record),
            stack: Vec::new(),
            marks: Vec::new(),
            memo: Vec::new(),
        };
        // One pickler writes both pickles, so the second can refer to the memo of the first.
        let (protocol, class) = parser.pickle()?;
        let (state_protocol, state) = parser.pickle()?;
        (protocol == state_protocol && parser.ops.offset() == record.len()).then_some(Pickles {
            protocol,
            class,
            state,
        })
    }

    pub fn add(&mut self, kind: Kind, parts: Vec<Id>) -> Id {
        self.push(Node::Compound(kind, parts))
    }

    fn push(&mut self, node: Node<'a>) -> Id {
        self.unknown.push(match &node {
            Node::Atom(raw) => raw.first() == Some(&code::GLOBAL) && *raw != MISSING_VALUE,
            Node::Compound(Kind::Reference, _) => false,
            Node::Compound(Kind::Instance(_), parts) => self.unknown[parts[1]],
            Node::Compound(_, items) => items.iter().any(|id| self.unknown[*id]),
        });
        self.nodes.push(node);
        self.shared.push(false);
        self.nodes.len() - 1
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn node(&self, id: Id) -> &Node<'a> {
        &self.nodes[id]
    }

    pub fn is_shared(&self, id: Id) -> bool {
        self.shared[id]
    }

    /// Whether the value names a class or function outside a persistent reference. ZODB refuses the
    /// merge if it cannot import one.
    pub fn has_unknown_global(&self, id: Id) -> bool {
        self.unknown[id]
    }

    pub fn kind(&self, id: Id) -> Option<Kind> {
        match self.nodes[id] {
            Node::Atom(_) => None,
            Node::Compound(kind, _) => Some(kind),
        }
    }

    pub fn tuple(&self, id: Id) -> Option<&[Id]> {
        match &self.nodes[id] {
            Node::Compound(Kind::Tuple, items) => Some(items),
            _ => None,
        }
    }

    pub fn atom(&self, id: Id) -> Option<Op<'a>> {
        match self.nodes[id] {
            Node::Atom(raw) => Ops::new(raw).read().ok(),
            Node::Compound(..) => None,
        }
    }

    pub fn text(&self, id: Id) -> Option<(Text, Cow<'a, [u8]>)> {
        match self.atom(id)? {
            Op::Text(kind, text) => Some((kind, text)),
            _ => None,
        }
    }

    /// Like [`Graph::atom`], but does not decode what is too long for a number.
    pub fn number(&self, id: Id) -> Option<Op<'a>> {
        match self.nodes[id] {
            Node::Atom(raw) if raw.len() <= NUMBER_BYTES_MAX => self.atom(id),
            _ => None,
        }
    }

    pub fn integer(&self, id: Id) -> Option<i128> {
        match self.number(id)? {
            Op::Int(value) => Some(value.into()),
            Op::BigDecimal(digits) => str::from_utf8(digits).ok()?.parse().ok(),
            Op::BigInt(bytes) => {
                let mut word = [if *bytes.last()? < 0x80 { 0 } else { 0xff }; 16];
                word.get_mut(..bytes.len())?.copy_from_slice(bytes);
                Some(i128::from_le_bytes(word))
            }
            _ => None,
        }
    }
}

struct Parser<'g, 'a> {
    graph: &'g mut Graph<'a>,
    record: &'a [u8],
    ops: Ops<'a>,
    stack: Vec<Id>,
    marks: Vec<usize>,
    memo: Vec<Option<Id>>,
}

impl<'a> Parser<'_, 'a> {
    /// Reads one pickle, and returns its protocol and its value.
    fn pickle(&mut self) -> Option<(Option<u8>, Id)> {
        let begin = self.ops.offset();
        let mut protocol = None;
        loop {
            let start = self.ops.offset();
            // The opcodes of later protocols are higher.
            if *self.record.get(start)? > code::LONG4 {
                return None;
            }
            match self.ops.read().ok()? {
                Op::Protocol(version @ ..=PROTOCOL_MAX) if start == begin => {
                    protocol = Some(version);
                }
                Op::Stop => {
                    let value = self.stack.pop()?;
                    let is_all = self.stack.is_empty() && self.marks.is_empty();
                    return is_all.then_some((protocol, value));
                }
                op => self.step(&op, &self.record[start..self.ops.offset()])?,
            }
        }
    }

    fn step(&mut self, op: &Op<'_>, raw: &'a [u8]) -> Option<()> {
        let node = match *op {
            Op::None
            | Op::Bool(_)
            | Op::Int(_)
            | Op::BigInt(_)
            | Op::BigDecimal(_)
            | Op::Float(_)
            | Op::Text(..)
            | Op::Global(..) => Node::Atom(raw),
            Op::Tuple(count) => Node::Compound(Kind::Tuple, self.pop(count)?),
            Op::List(count) => Node::Compound(Kind::List, self.pop(count)?),
            Op::PersistentId => Node::Compound(Kind::Reference, self.pop(Some(1))?),
            Op::Reduce | Op::NewObj => {
                let parts = self.pop(Some(2))?;
                let class = self.graph.node(parts[0]);
                if !matches!(class, Node::Atom(global) if KNOWN_CLASSES.contains(global)) {
                    return None;
                }
                Node::Compound(Kind::Instance(raw[0]), parts)
            }
            _ => return self.change(op),
        };
        self.stack.push(self.graph.push(node));
        Some(())
    }

    /// Runs an operation that creates no value.
    fn change(&mut self, op: &Op<'_>) -> Option<()> {
        match *op {
            Op::Mark => self.marks.push(self.stack.len()),
            Op::Put(key) => {
                // Picklers number their entries consecutively, from 0 or 1. A larger key is refused, so
                // that it cannot cause a huge allocation.
                let key = key.map(|key| key as usize);
                let key = key.filter(|key| *key <= self.memo.len() + 1)?;
                self.memo.resize(self.memo.len().max(key + 1), None);
                self.memo[key] = Some(self.top()?);
            }
            Op::Get(key) => {
                let id = (*self.memo.get(key as usize)?)?;
                self.graph.shared[id] = true;
                self.stack.push(id);
            }
            Op::Append(count) => self.extend(count, |kind, _| kind == Kind::List)?,
            Op::Build => {
                self.extend(Some(1), |kind, parts| {
                    matches!(kind, Kind::Instance(_)) && parts == 2
                })?;
            }
            _ => return None,
        }
        Some(())
    }

    /// The values above the last mark.
    fn frame(&self) -> &[Id] {
        &self.stack[self.marks.last().copied().unwrap_or(0)..]
    }

    fn top(&self) -> Option<Id> {
        self.frame().last().copied()
    }

    /// Pops values into the one below them, if its kind and its number of parts allow that.
    fn extend(&mut self, count: Option<usize>, allows: fn(Kind, usize) -> bool) -> Option<()> {
        let more = self.pop(count)?;
        // Only a change of a shared value can make a cycle.
        let id = self.top().filter(|id| !self.graph.shared[*id])?;
        let Graph { nodes, unknown, .. } = self.graph;
        match &mut nodes[id] {
            Node::Compound(kind, parts) if allows(*kind, parts.len()) => {
                unknown[id] |= more.iter().any(|part| unknown[*part]);
                parts.extend(more);
                Some(())
            }
            _ => None,
        }
    }

    /// Pops `count` values, or all since the last mark.
    fn pop(&mut self, count: Option<usize>) -> Option<Vec<Id>> {
        let start = match count {
            Some(count) if count > self.frame().len() => return None,
            Some(count) => self.stack.len() - count,
            None => self.marks.pop()?,
        };
        Some(self.stack.drain(start..).collect())
    }
}
