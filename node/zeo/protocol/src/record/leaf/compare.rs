//! Predicts Python's comparison of two values.
//!
//! BTrees in C evaluates `a < b` before `a == b`, and the merge fails if either raises. So values
//! differ only if they first differ at numbers or strings of one type, or in length. Different
//! persistent references raise, and `1 == 1.0 == True`: such pairs have no answer here.

use super::graph::{Graph, Id, Kind, Node};
use crate::limits::{COMPARED_BYTES_FACTOR, DEPTH_MAX};
use crate::pickle::{Op, opcode as code};

pub(super) struct Comparer<'g, 'a> {
    graph: &'g Graph<'a>,
    /// How much may still be compared. It is limited because memo references can repeat a value
    /// exponentially often.
    bytes_left: usize,
}

impl<'g, 'a> Comparer<'g, 'a> {
    /// `bytes` is the size of the graph's records.
    pub fn new(graph: &'g Graph<'a>, bytes: usize) -> Self {
        Self {
            graph,
            bytes_left: bytes * COMPARED_BYTES_FACTOR,
        }
    }

    /// Whether BTrees finds two values equal; `None` if that is unknown, or it raises.
    pub fn equal(&mut self, a: Id, b: Id) -> Option<bool> {
        let graph = self.graph;
        let has_opcode =
            |id, opcode: u8| matches!(graph.node(id), Node::Atom([first, ..]) if *first == opcode);
        let is_none = |id| has_opcode(id, code::NONE);
        let is_global = |id| has_opcode(id, code::GLOBAL);
        // A global has no order. Inside a tuple that does not matter while it stays the same.
        if is_global(a) || is_global(b) {
            return None;
        }
        // BTrees itself orders `None` before anything else, but only as a whole value.
        if is_none(a) != is_none(b) {
            let has_code = |id| matches!(graph.kind(id), Some(Kind::Reference | Kind::Instance(_)));
            return (!has_code(a) && !has_code(b)).then_some(false);
        }
        self.parts_equal(a, b, DEPTH_MAX)
    }

    fn parts_equal(&mut self, a: Id, b: Id, depth_left: usize) -> Option<bool> {
        match (self.graph.node(a), self.graph.node(b)) {
            (Node::Atom(left), Node::Atom(right)) => {
                self.bytes_left = self.bytes_left.checked_sub(left.len() + right.len())?;
                self.atoms_equal(a, b)
            }
            (Node::Compound(kind, left), Node::Compound(other, right)) if kind == other => {
                self.bytes_left = self.bytes_left.checked_sub(2)?;
                let is_sequence = matches!(kind, Kind::Tuple | Kind::List);
                for (a, b) in left.iter().zip(right) {
                    if !self.parts_equal(*a, *b, depth_left.checked_sub(1)?)? {
                        return is_sequence.then_some(false);
                    }
                }
                Some(left.len() == right.len()).filter(|equal| *equal || is_sequence)
            }
            _ => None,
        }
    }

    fn atoms_equal(&self, a: Id, b: Id) -> Option<bool> {
        match (self.graph.atom(a)?, self.graph.atom(b)?) {
            (Op::Text(kind, a), Op::Text(other, b)) if kind == other => Some(a == b),
            (Op::Bool(a), Op::Bool(b)) => Some(a == b),
            (Op::Float(a), Op::Float(b)) => Some(a.partial_cmp(&b)?.is_eq()),
            (a @ (Op::None | Op::Global(..)), b) => (a == b).then_some(true),
            _ => Some(self.graph.integer(a)? == self.graph.integer(b)?),
        }
    }
}
