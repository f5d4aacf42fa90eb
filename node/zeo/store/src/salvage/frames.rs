//! Reads the frames of a record file without an index, and finds the next intact one after damage.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use standby_zeo_protocol::{Oid, Tid};

use crate::command::Metadata;
use crate::error::Result;
use crate::files::{File, FileName, FileSystem};
use crate::frame::{FILE_HEADER, Frame, Header, PREFIX_BYTES, frame_len, invert_checksum};
use crate::limits::IO_BYTES;
use crate::scanner::Scanner;

/// A frame, and where it is.
pub(super) struct Found {
    pub frame: Frame,
    pub offset: u64,
    pub len: usize,
    /// Whether the frame is the placeholder of a loss.
    pub is_lost: bool,
}

/// A damaged part of a file.
pub(super) struct Skipped {
    pub bytes: Range<u64>,
    /// What the user loses with it.
    pub loss: String,
}

/// Reads the frames of one file.
pub(super) struct Frames {
    file: Arc<dyn File>,
    end: u64,
    scanner: Scanner,
    /// Where the frame begins that was read last.
    offset: u64,
    /// The substitute for a damaged header, which is returned next.
    substitute: Option<Found>,
    /// The transaction of the last header.
    pub tid: Tid,
}

impl Frames {
    pub fn open(files: &dyn FileSystem, id: u32, len: u64) -> Result<Self> {
        let file = files.open(FileName::Records(id))?;
        let offset = FILE_HEADER.len() as u64;
        let end = file.size()?.min(len).max(offset);
        Ok(Self {
            scanner: Scanner::new(Arc::clone(&file), offset..end),
            file,
            end,
            offset,
            substitute: None,
            tid: Tid::ZERO,
        })
    }

    pub fn next(&mut self) -> Result<Option<Found>> {
        if let Some(substitute) = self.substitute.take() {
            return Ok(Some(substitute));
        }
        self.offset = self.scanner.offset();
        let Some(bytes) = self.scanner.next_frame()? else {
            return Ok(None);
        };
        let intact = Frame::decode(bytes.clone(), self.tid);
        let is_lost = intact.is_err();
        let frame = intact.or_else(|_| Frame::decode(invert_checksum(&bytes), self.tid))?;
        if let Frame::Header(header) = &frame {
            self.tid = header.tid;
        }
        Ok(Some(Found {
            frame,
            offset: self.offset,
            len: bytes.len(),
            is_lost,
        }))
    }

    /// Like [`Frames::next`], but passes over damage.
    pub fn next_intact(&mut self) -> Result<Option<Found>> {
        loop {
            match self.next() {
                Err(error) if error.is_corruption() => self.skip_damage()?,
                found => return found,
            };
        }
    }

    /// Moves past the frame at which [`Frames::next`] has failed, and past any damage that follows.
    pub fn skip_damage(&mut self) -> Result<Skipped> {
        let (end, loss) = if let Some(single) = self.skip_one_frame()? {
            single
        } else {
            let loss = format!(
                "revisions in or right after transaction {} are lost, and their objects revert",
                self.tid
            );
            (self.search()?, loss)
        };
        self.scanner = Scanner::new(Arc::clone(&self.file), end..self.end);
        let bytes = self.offset..end;
        Ok(Skipped { bytes, loss })
    }

    /// Returns the end of the damaged frame and the loss, if an intact frame follows at the length
    /// that it states.
    fn skip_one_frame(&mut self) -> Result<Option<(u64, String)>> {
        let prefix = self.read(self.offset, PREFIX_BYTES)?;
        let Some((len, id)) = frame_len(&prefix).zip(Frame::unverified_id(&prefix)) else {
            return Ok(None);
        };
        let end = self.offset + len as u64;
        if !Frame::is_header(&prefix) {
            let is_single = end == self.end || self.frame_at(end, self.tid)?.is_some();
            let loss = format!(
                "the revision of object {} in transaction {} is lost, and the object reverts",
                Oid(id),
                self.tid
            );
            return Ok(is_single.then_some((end, loss)));
        }
        // A record's checksum covers its tid, so an intact record confirms the header's.
        let tid = Tid(id);
        if tid <= self.tid || !matches!(self.frame_at(end, tid)?, Some(Frame::Record(_))) {
            return Ok(None);
        }
        self.tid = tid;
        let metadata = Metadata::default();
        self.substitute = Some(Found {
            frame: Frame::Header(Header { tid, metadata }),
            offset: self.offset,
            len,
            is_lost: true,
        });
        let loss = format!("the user and the description of transaction {tid} are lost");
        Ok(Some((end, loss)))
    }

    /// The offset of the next intact frame, or the end of the file.
    fn search(&self) -> Result<u64> {
        for start in (self.offset + 1..self.end).step_by(IO_BYTES) {
            let window = self.read(start, IO_BYTES + PREFIX_BYTES)?;
            for at in 0..window.len().min(IO_BYTES) {
                let offset = start + at as u64;
                let end = frame_len(&window[at..]).map(|len| offset + len as u64);
                let Some(end) = end.filter(|end| *end <= self.end) else {
                    continue;
                };
                // A look at what follows rules out most false starts, which would be long to read.
                let is_followed =
                    end == self.end || frame_len(&self.read(end, PREFIX_BYTES)?).is_some();
                if is_followed && self.frame_at(offset, self.tid)?.is_some() {
                    return Ok(offset);
                }
            }
        }
        Ok(self.end)
    }

    /// The frame at `offset`, if it is an intact record of `tid` or the header of a later transaction.
    fn frame_at(&self, offset: u64, tid: Tid) -> Result<Option<Frame>> {
        let len = frame_len(&self.read(offset, PREFIX_BYTES)?);
        let Some(len) = len.filter(|len| offset + *len as u64 <= self.end) else {
            return Ok(None);
        };
        let frame = Frame::decode(self.read(offset, len)?, tid).ok();
        Ok(frame.filter(|frame| !matches!(frame, Frame::Header(header) if header.tid <= tid)))
    }

    /// Reads `len` bytes, or as many as the file has from `offset` on.
    fn read(&self, offset: u64, len: usize) -> Result<Bytes> {
        let offset = offset.min(self.end);
        let left = usize::try_from(self.end - offset).unwrap_or(usize::MAX);
        let mut bytes = vec![0; len.min(left)];
        self.file.read_at(&mut bytes, offset)?;
        Ok(bytes.into())
    }
}
