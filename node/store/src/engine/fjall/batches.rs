//! Finds where the intact batches of a fjall journal end. fjall's own reader is private, and
//! truncates the file as it reads.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _};
use std::path::Path;

use fjall::SeqNo;
use xxhash_rust::xxh3::Xxh3Default;

use crate::limits::SCAN_CHUNK_BYTES;

pub(super) const TAG_START: u8 = 1;
pub(super) const TAG_ITEM: u8 = 2;
pub(super) const TAG_END: u8 = 3;
pub(super) const TRAILER: [u8; 4] = *b"FJL\x03";

/// The intact batches at the start of a journal.
#[derive(Default)]
pub(super) struct Intact {
    pub bytes: u64,
    /// One more than the last one's sequence number; zero if there is none.
    pub end: SeqNo,
    /// The sequence number of a broken batch that follows them, if its header is readable.
    pub broken: Option<SeqNo>,
}

pub(super) fn scan(journal: &Path) -> io::Result<Intact> {
    let mut reader = Reader {
        file: BufReader::with_capacity(SCAN_CHUNK_BYTES, File::open(journal)?),
        offset: 0,
        checksum: Xxh3Default::new(),
    };
    let mut intact = Intact::default();
    loop {
        if let Err(error) = reader.batch(&mut intact) {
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
}

impl Reader {
    /// Reads the next batch, and adds it to `intact`.
    fn batch(&mut self, intact: &mut Intact) -> io::Result<()> {
        self.require([TAG_START])?;
        let items = u32::from_le_bytes(self.field()?);
        let seqno = u64::from_le_bytes(self.field()?);
        intact.broken = Some(seqno);
        // The checksum covers only the items.
        self.checksum.reset();
        for _ in 0..items {
            self.require([TAG_ITEM])?;
            let _type_compression_and_keyspace: [u8; 10] = self.field()?;
            let key_bytes = u16::from_le_bytes(self.field()?);
            let _uncompressed_bytes: [u8; 4] = self.field()?;
            let value_bytes = u32::from_le_bytes(self.field()?);
            self.skip(usize::from(key_bytes) + value_bytes as usize)?;
        }
        let checksum = self.checksum.digest();
        self.require([TAG_END])?;
        self.require(checksum.to_le_bytes())?;
        self.require(TRAILER)?;
        *intact = Intact {
            bytes: self.offset,
            end: seqno.saturating_add(1),
            broken: None,
        };
        Ok(())
    }

    fn field<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.file.read_exact(&mut bytes)?;
        self.checksum.update(&bytes);
        self.offset += N as u64;
        Ok(bytes)
    }

    fn require<const N: usize>(&mut self, expected: [u8; N]) -> io::Result<()> {
        if self.field()? != expected {
            return Err(ErrorKind::InvalidData.into());
        }
        Ok(())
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
