//! Finds where the intact batches of a fjall journal end. fjall's own reader is private, and
//! truncates the file as it reads.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _};
use std::path::Path;

use bytes::Bytes;
use fjall::SeqNo;
use xxhash_rust::xxh3::Xxh3Default;

use crate::limits::{PEEKED_VALUE_MAX_BYTES, SCAN_CHUNK_BYTES};

pub(super) const TAG_START: u8 = 1;
pub(super) const TAG_ITEM: u8 = 2;
pub(super) const TAG_END: u8 = 3;
pub(super) const TRAILER: [u8; 4] = *b"FJL\x03";
/// No database reaches this sequence number, and fjall panics at twice as much.
pub(super) const SEQNO_END: SeqNo = 1 << 62;

/// A keyspace's number, and a key in it.
type Wanted<'a> = (u64, &'a [u8]);

/// The intact batches at the start of a journal.
#[derive(Default)]
pub(super) struct Intact {
    pub bytes: u64,
    /// One more than the last one's sequence number; zero if there is none.
    pub end: SeqNo,
    /// The sequence number of a broken batch that follows them, if its header is readable.
    pub broken: Option<SeqNo>,
    /// Whether an item of that batch states two different lengths.
    pub has_wrong_length: bool,
    /// The last value of the wanted key, and its sequence number.
    pub found: Option<(SeqNo, Bytes)>,
}

pub(super) fn scan(journal: &Path) -> io::Result<Intact> {
    scan_for(journal, None)
}

pub(super) fn scan_for(journal: &Path, wanted: Option<Wanted<'_>>) -> io::Result<Intact> {
    let mut reader = Reader {
        file: BufReader::with_capacity(SCAN_CHUNK_BYTES, File::open(journal)?),
        offset: 0,
        checksum: Xxh3Default::new(),
        before_last: (0, 0),
    };
    let mut intact = Intact::default();
    loop {
        if let Err(error) = reader.batch(&mut intact, wanted) {
            return match error.kind() {
                ErrorKind::InvalidData | ErrorKind::UnexpectedEof => Ok(intact),
                _ => Err(error),
            };
        }
    }
}

struct Reader {
    file: BufReader<File>,
    offset: u64,
    checksum: Xxh3Default,
    /// [`Intact::bytes`] and [`Intact::end`] without the last intact batch.
    before_last: (u64, SeqNo),
}

impl Reader {
    /// Reads the next batch, and adds it to `intact`.
    fn batch(&mut self, intact: &mut Intact, wanted: Option<Wanted<'_>>) -> io::Result<()> {
        self.require([TAG_START])?;
        let items = u32::from_le_bytes(self.field()?);
        let seqno = u64::from_le_bytes(self.field()?);
        intact.broken = Some(seqno);
        // The checksum covers only the items.
        self.checksum.reset();
        let mut found = None;
        for _ in 0..items {
            self.require([TAG_ITEM])?;
            let [_type, compression] = self.field()?;
            let keyspace = u64::from_le_bytes(self.field()?);
            let key_bytes = usize::from(u16::from_le_bytes(self.field()?));
            let uncompressed_bytes = u32::from_le_bytes(self.field()?) as usize;
            let value_bytes = u32::from_le_bytes(self.field()?) as usize;
            intact.has_wrong_length |= compression == 0 && uncompressed_bytes != value_bytes;
            let may_be_wanted =
                wanted.is_some_and(|(id, key)| (id, key.len()) == (keyspace, key_bytes));
            // The size is not verified yet, so it must be bounded before a buffer gets that large.
            if !may_be_wanted || value_bytes > PEEKED_VALUE_MAX_BYTES {
                self.skip(key_bytes + value_bytes)?;
                continue;
            }
            let mut pair = vec![0; key_bytes + value_bytes];
            self.fill(&mut pair)?;
            if wanted == Some((keyspace, &pair[..key_bytes])) {
                found = Some((seqno, Bytes::from(pair).slice(key_bytes..)));
            }
        }
        let checksum = self.checksum.digest();
        self.require([TAG_END])?;
        self.require(checksum.to_le_bytes())?;
        self.require(TRAILER)?;
        // fjall orders changes by this number, so a damaged one would bring old values back.
        if !(intact.end..SEQNO_END).contains(&seqno) {
            // The damage may as well have raised the number of the previous batch.
            (intact.bytes, intact.end) = self.before_last;
            return Err(ErrorKind::InvalidData.into());
        }
        self.before_last = (intact.bytes, intact.end);
        *intact = Intact {
            bytes: self.offset,
            end: seqno + 1,
            broken: None,
            has_wrong_length: false,
            found: found.or(intact.found.take()),
        };
        Ok(())
    }

    fn field<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        self.file.read_exact(bytes)?;
        self.checksum.update(bytes);
        self.offset += bytes.len() as u64;
        Ok(())
    }

    fn require<const N: usize>(&mut self, expected: [u8; N]) -> io::Result<()> {
        (self.field()? == expected).ok_or_else(|| ErrorKind::InvalidData.into())
    }

    /// Allocates nothing, because `bytes` may be garbage.
    fn skip(&mut self, mut bytes: usize) -> io::Result<()> {
        while bytes > 0 {
            let buffer = self.file.fill_buf()?;
            let count = buffer.len().min(bytes);
            if count == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            self.checksum.update(&buffer[..count]);
            self.file.consume(count);
            self.offset += count as u64;
            bytes -= count;
        }
        Ok(())
    }
}
