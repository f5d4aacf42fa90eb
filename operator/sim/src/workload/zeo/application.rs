//! The transactions of the simulated application. A job is run again from its start whenever an
//! input that it lacked has arrived.

use std::collections::BTreeMap;

use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_store::limits::PIECE_BYTES;

use super::object::{CONTENT_BYTES_MAX, Class, Object};
use crate::rng::Rng;

/// The objects that the root refers to, in order.
const LAYOUT: [Class; 8] = [
    Class::Folder,
    Class::Folder,
    Class::Counter,
    Class::Length,
    Class::Account,
    Class::Account,
    Class::Account,
    Class::Account,
];
const COUNTERS: usize = 2;
const ACCOUNTS: usize = 4;
/// A folder drops its oldest document, which becomes garbage, to stay within this size.
const FOLDER_DOCUMENTS_MAX: usize = 3;

/// The objects that a transaction has read, with their serials.
pub type Reads = BTreeMap<Oid, (Tid, Object)>;

/// A new revision of an object.
#[derive(Clone, Debug)]
pub struct Write {
    pub oid: Oid,
    /// The revision that was read; zero for a new object.
    pub serial: Tid,
    pub object: Object,
}

#[derive(Clone, Debug)]
pub enum Job {
    /// Creates the root and what it refers to.
    Install,
    Transfer {
        from: usize,
        to: usize,
        amount: i32,
    },
    /// Adds one to the first or the second counter.
    Count(usize),
    /// Adds a document to a folder.
    Add(usize, Object),
    /// Replaces the content of a folder's oldest document.
    Edit(usize, Object),
    /// Moves a folder's oldest document to the other folder.
    Move(usize),
    /// Reads all accounts.
    Sum,
    /// Reads a folder's oldest document and its blob.
    Download(usize),
}

/// What a job lacks.
pub enum Need {
    Object(Oid),
    Oids,
}

/// What remains to do once a job has its inputs.
pub enum Action {
    Commit(Vec<Write>),
    CheckSum(i32),
    LoadBlob(Oid, Tid),
    Nothing,
}

fn draw_document(rng: &mut Rng) -> Object {
    let mut size = |large_permille| {
        if rng.permille(large_permille) {
            PIECE_BYTES + rng.index(CONTENT_BYTES_MAX - PIECE_BYTES)
        } else {
            1 + rng.index(2_000)
        }
    };
    let padding = size(30);
    let blob_bytes = size(30);
    Object {
        value: i32::try_from(rng.below(1 << 30)).expect("the value fits"),
        padding,
        blob_bytes: if rng.permille(500) { blob_bytes } else { 0 },
        ..Object::new(Class::Document)
    }
}

impl Job {
    pub fn draw(rng: &mut Rng, read_only: bool) -> Self {
        let which = rng.index(2);
        match rng.between(if read_only { 85 } else { 0 }, 100) {
            0..30 => {
                let from = rng.index(ACCOUNTS);
                Self::Transfer {
                    from,
                    to: (from + 1 + rng.index(ACCOUNTS - 1)) % ACCOUNTS,
                    amount: i32::try_from(rng.between(1, 100)).expect("the value fits"),
                }
            }
            30..62 => Self::Count(which),
            62..72 => Self::Add(which, draw_document(rng)),
            72..78 => Self::Edit(which, draw_document(rng)),
            78..85 => Self::Move(which),
            85..94 => Self::Sum,
            _ => Self::Download(which),
        }
    }

    /// Runs the job on what it has read so far. `unused` holds oids for new objects.
    pub fn run(&self, reads: &Reads, unused: &[Oid]) -> Result<Action, Need> {
        let read = |oid: Oid| {
            let (serial, object) = reads.get(&oid).cloned().ok_or(Need::Object(oid))?;
            Ok(Write {
                oid,
                serial,
                object,
            })
        };
        let child = |at: usize| read(read(Oid::ROOT)?.object.references[at]);
        let add = |at: usize, amount: i32| {
            let mut write = child(at)?;
            write.object.value += amount;
            Ok(write)
        };
        let oldest = |folder: usize| {
            let oid = child(folder)?.object.references.first().copied();
            oid.map(read).transpose()
        };
        let account = |at: usize| LAYOUT.len() - ACCOUNTS + at;
        Ok(match self {
            Self::Install => Action::Commit(install(unused)?),
            Self::Transfer { from, to, amount } => Action::Commit(vec![
                add(account(*from), -amount)?,
                add(account(*to), *amount)?,
            ]),
            Self::Count(which) => Action::Commit(vec![add(COUNTERS + which, 1)?]),
            Self::Add(folder, document) => {
                let oid = *unused.first().ok_or(Need::Oids)?;
                Action::Commit(vec![
                    create(oid, document.clone()),
                    link(child(*folder)?, oid),
                ])
            }
            // The folder is written too, so that an edit conflicts with the document's removal.
            Self::Edit(folder, document) => match oldest(*folder)? {
                Some(old) => {
                    let object = document.clone();
                    Action::Commit(vec![Write { object, ..old }, child(*folder)?])
                }
                None => Action::Nothing,
            },
            Self::Move(folder) => {
                let mut from = child(*folder)?;
                let to = child(1 - folder)?;
                if from.object.references.is_empty() {
                    return Ok(Action::Nothing);
                }
                let oid = from.object.references.remove(0);
                Action::Commit(vec![from, link(to, oid)])
            }
            Self::Sum => {
                let balances = (0..ACCOUNTS).map(|at| Ok(child(account(at))?.object.value));
                Action::CheckSum(balances.sum::<Result<_, _>>()?)
            }
            Self::Download(folder) => oldest(*folder)?
                .filter(|document| document.object.blob_bytes > 0)
                .map_or(Action::Nothing, |one| Action::LoadBlob(one.oid, one.serial)),
        })
    }
}

fn create(oid: Oid, object: Object) -> Write {
    Write {
        oid,
        serial: Tid::ZERO,
        object,
    }
}

fn link(mut folder: Write, document: Oid) -> Write {
    let documents = &mut folder.object.references;
    if documents.len() == FOLDER_DOCUMENTS_MAX {
        documents.remove(0);
    }
    documents.push(document);
    folder
}

fn install(unused: &[Oid]) -> Result<Vec<Write>, Need> {
    let oids = unused.get(..LAYOUT.len()).ok_or(Need::Oids)?;
    let root = Object {
        references: oids.to_vec(),
        ..Object::new(Class::Folder)
    };
    let children = oids.iter().zip(LAYOUT);
    let children = children.map(|(oid, class)| create(*oid, Object::new(class)));
    Ok(children.chain([create(Oid::ROOT, root)]).collect())
}
