//! Pickled values of types that are not modeled.

use bytes::Bytes;

use super::Value;

/// The instructions that rebuild a Python object. They are kept to be written back, never run.
#[derive(Debug, Clone, PartialEq)]
pub struct Object {
    pub(crate) origin: Origin,
    pub(crate) steps: Vec<Step>,
}

/// How an object is created.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Origin {
    /// A class or function, by module and name.
    Global(Bytes, Bytes),
    /// A callable and its argument tuple (`REDUCE`).
    Call(Value, Value),
    /// A class and the argument tuple of its `__new__` (`NEWOBJ`).
    New(Value, Value),
    /// A Python 2 classic class followed by its arguments (`OBJ`).
    Instance(Vec<Value>),
}

/// A change to an object after its creation.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    State(Value),
    Append(Vec<Value>),
    /// Keys and values, alternating.
    SetItems(Vec<Value>),
}

impl Origin {
    pub fn global(module: &'static str, name: &'static str) -> Value {
        Self::Global(module.into(), name.into()).into()
    }
}

impl From<Origin> for Value {
    fn from(origin: Origin) -> Self {
        Self::Object(Box::new(Object {
            origin,
            steps: Vec::new(),
        }))
    }
}

impl Object {
    /// The module and name of the global, or of the class or function that creates the object.
    pub(crate) fn class(&self) -> Option<(&[u8], &[u8])> {
        let creator = match &self.origin {
            Origin::Global(module, name) => return Some((module, name)),
            Origin::Call(creator, _) | Origin::New(creator, _) => creator,
            Origin::Instance(parts) => parts.first()?,
        };
        match creator {
            Value::Object(creator) => creator.class(),
            _ => None,
        }
    }

    /// An attribute in the object's pickled state.
    pub(crate) fn attribute(&self, name: &str) -> Option<&Value> {
        self.steps.iter().rev().find_map(|step| match step {
            Step::State(state) => state.get(name),
            _ => None,
        })
    }

    pub(super) fn weight(&self) -> usize {
        let all =
            |items: &[Value]| size_of::<Step>() + items.iter().map(Value::weight).sum::<usize>();
        let origin = match &self.origin {
            Origin::Global(module, name) => module.len() + name.len(),
            Origin::Call(creator, args) | Origin::New(creator, args) => {
                creator.weight() + args.weight()
            }
            Origin::Instance(parts) => all(parts),
        };
        let steps = self.steps.iter().map(|step| match step {
            Step::State(state) => state.weight(),
            Step::Append(items) | Step::SetItems(items) => all(items),
        });
        size_of::<Self>() + origin + steps.sum::<usize>()
    }
}
