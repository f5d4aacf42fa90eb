//! Writes values of a graph as a record. What was shared stays shared, under new memo numbers.

use super::graph::{Graph, Id, Kind, Node, Pickles};
use crate::limits::DEPTH_MAX;
use crate::pickle::opcode as code;

/// `None` if a value is nested too deeply.
pub(super) fn record(graph: &Graph<'_>, pickles: Pickles) -> Option<Vec<u8>> {
    let mut writer = Writer {
        graph,
        has_short_tuples: pickles.protocol >= Some(2),
        out: Vec::new(),
        memo: vec![None; graph.len()],
        puts: 0,
    };
    for value in [pickles.class, pickles.state] {
        if let Some(protocol) = pickles.protocol {
            writer.out.extend([code::PROTO, protocol]);
        }
        writer.value(value, DEPTH_MAX)?;
        writer.out.push(code::STOP);
    }
    Some(writer.out)
}

struct Writer<'g, 'a> {
    graph: &'g Graph<'a>,
    has_short_tuples: bool,
    out: Vec<u8>,
    /// The memo number of each shared value that has been written.
    memo: Vec<Option<u32>>,
    puts: u32,
}

impl Writer<'_, '_> {
    fn value(&mut self, id: Id, depth_left: usize) -> Option<()> {
        if let Some(number) = self.memo[id] {
            self.memo_op([code::BINGET, code::LONG_BINGET], number);
            return Some(());
        }
        match self.graph.node(id) {
            Node::Atom(raw) => self.out.extend_from_slice(raw),
            Node::Compound(kind, parts) => {
                self.compound(*kind, parts, depth_left.checked_sub(1)?)?;
            }
        }
        if self.graph.is_shared(id) {
            self.memo[id] = Some(self.puts);
            self.memo_op([code::BINPUT, code::LONG_BINPUT], self.puts);
            self.puts += 1;
        }
        Some(())
    }

    fn compound(&mut self, kind: Kind, parts: &[Id], depth_left: usize) -> Option<()> {
        let (before, after): (&[u8], u8) = match (kind, parts.len()) {
            (Kind::Tuple, 0) => (&[], code::EMPTY_TUPLE),
            (Kind::Tuple, count @ 1..=3) if self.has_short_tuples => {
                (&[], [code::TUPLE1, code::TUPLE2, code::TUPLE3][count - 1])
            }
            (Kind::Tuple, _) => (&[code::MARK], code::TUPLE),
            (Kind::List, 0) => (&[], code::EMPTY_LIST),
            (Kind::List, _) => (&[code::EMPTY_LIST, code::MARK], code::APPENDS),
            (Kind::Reference, _) => (&[], code::BINPERSID),
            (Kind::Instance(opcode), 2) => (&[], opcode),
            (Kind::Instance(_), _) => {
                self.compound(kind, &parts[..2], depth_left)?;
                return self.sequence(&[], &parts[2..], code::BUILD, depth_left);
            }
        };
        self.sequence(before, parts, after, depth_left)
    }

    fn sequence(
        &mut self,
        before: &[u8],
        parts: &[Id],
        after: u8,
        depth_left: usize,
    ) -> Option<()> {
        self.out.extend_from_slice(before);
        for part in parts {
            self.value(*part, depth_left)?;
        }
        self.out.push(after);
        Some(())
    }

    fn memo_op(&mut self, [short, long]: [u8; 2], number: u32) {
        if let Ok(number) = u8::try_from(number) {
            self.out.extend([short, number]);
        } else {
            self.out.push(long);
            self.out.extend(number.to_le_bytes());
        }
    }
}
