//! An open transaction's data: stages it through the log, and reads it back.

use std::mem;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use standby_zeo_protocol::{Exception, Oid, Tid};
use standby_zeo_store::limits::PIECE_BYTES;
use standby_zeo_store::{Command, Metadata, Reader, StageId};
use tokio::io::AsyncReadExt as _;

use super::Outcome;
use super::pending_undo::Undo;
use crate::commit::{ClientId, Conflict, Refusal, Transaction, Vote, split_piece};
use crate::errors::{Failure, missing_object, transaction_error};
use crate::limits::{BLOB_BYTES_MAX, TRANSACTION_OBJECT_BYTES, UNRESERVED_BYTES};
use crate::pools::{Pools, Share};
use crate::shared::Shared;
use crate::space::{Claim, Need};
use crate::term::Term;

/// A blob that is being staged.
struct Upload {
    stage: StageId,
    buffer: BytesMut,
    size: u64,
}

/// An object's new data: an applied range of the stage, followed by bytes that were not staged yet.
pub(super) struct NewData {
    stage: StageId,
    staged: Range<u64>,
    buffered: Bytes,
}

impl NewData {
    pub(super) fn size(&self) -> usize {
        let staged = usize::try_from(self.staged.end - self.staged.start);
        staged.map_or(usize::MAX, |staged| staged + self.buffered.len())
    }

    /// Reads the data. This may block on the disk.
    pub(super) fn read(&self, reader: &Reader) -> Outcome<Bytes> {
        if self.staged.is_empty() {
            return Ok(self.buffered.clone());
        }
        let size = self.size() - self.buffered.len();
        let staged = reader.read_stage(self.stage, self.staged.start, size)?;
        Ok([staged, self.buffered.clone()].concat().into())
    }

    /// Compares the data with `other` piece by piece. This may block on the disk.
    pub(super) fn equals(&self, reader: &Reader, other: &[u8]) -> Outcome<bool> {
        let staged = other.strip_suffix(&self.buffered[..]);
        let Some(staged) = staged.filter(|_| other.len() == self.size()) else {
            return Ok(false);
        };
        let offsets = self.staged.clone().step_by(PIECE_BYTES);
        for (offset, piece) in offsets.zip(staged.chunks(PIECE_BYTES)) {
            if reader.read_stage(self.stage, offset, piece.len())? != piece {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Dropping a draft drops its stages.
pub(super) struct Draft {
    pub(super) transaction: Transaction,
    pub(super) vote: Vote,
    pub(super) undo: Undo,
    /// Objects whose committed state differs from what the client sent, so it must reload them.
    pub(super) resolved: Vec<Oid>,
    /// Conflicts handed to the client or resolved here.
    pub(super) conflicts: u64,
    /// The conflicts that the last vote handed to the client, with their classes.
    pub(super) merging: Vec<(Conflict, Option<String>)>,
    /// The conflicts that the server has tried to merge before the lock, in ascending order of oids.
    pub(super) declined: Vec<Conflict>,
    term: Arc<Term>,
    client: ClientId,
    upload: Option<Upload>,
    /// The staged bytes that are known to be applied, and so readable.
    flushed: u64,
    /// The size of the uploaded blobs.
    blob_bytes: u64,
    pub(super) claim: Option<Claim>,
    memory: Arc<Pools>,
    /// The reservation for buffering full pieces.
    buffers: Share,
    /// The reservation for the transaction's index of its objects.
    index: Share,
    _metadata: [Share; 2],
}

impl Draft {
    pub(super) fn new(
        term: Arc<Term>,
        client: ClientId,
        memory: Arc<Pools>,
        metadata: Metadata,
        tid: Option<Tid>,
    ) -> Result<Self, Exception> {
        Ok(Self {
            _metadata: memory.reserve_metadata(metadata_bytes(&metadata))?,
            transaction: Transaction::new(metadata, tid, term.new_stage()),
            vote: Vote::default(),
            undo: Undo::default(),
            resolved: Vec::new(),
            conflicts: 0,
            merging: Vec::new(),
            declined: Vec::new(),
            term,
            client,
            upload: None,
            flushed: 0,
            blob_bytes: 0,
            claim: None,
            memory,
            buffers: Share::default(),
            index: Share::default(),
        })
    }

    /// Returns the size at which a buffer that now has `buffered` bytes is staged. That is a full piece
    /// if the memory for one can be reserved, and a small piece otherwise.
    fn piece_bytes(&mut self, buffered: u64) -> usize {
        let is_covered = buffered < UNRESERVED_BYTES as u64
            || self
                .memory
                .drafts
                .try_grow(&mut self.buffers, 2 * PIECE_BYTES);
        if is_covered {
            PIECE_BYTES
        } else {
            UNRESERVED_BYTES
        }
    }

    /// Reserves the memory for the transaction's objects. It fails instead of waiting, because two
    /// transactions could wait for each other's memory.
    pub(super) fn reserve_index(&mut self) -> Outcome {
        let objects = self.transaction.objects();
        // Every node also keeps each blob's stage in memory, and the vote's reply lists each object
        // that is undone or merged.
        let entries = objects + self.transaction.staged_blobs() + self.resolved.len();
        let bytes = entries * TRANSACTION_OBJECT_BYTES;
        let reserved = self.memory.reserve_objects(&mut self.index, bytes, objects);
        Ok(reserved?)
    }

    /// Submits the full pieces. While this waits, the client's socket is not read.
    pub(super) async fn stage_pieces(&mut self) -> Outcome {
        self.reserve_index()?;
        let min_bytes = self.piece_bytes(self.transaction.size() - self.transaction.staged());
        while let Some(piece) = self.transaction.take_piece(min_bytes) {
            self.term.stage(&piece, false).await?;
        }
        Ok(())
    }

    /// Claims the disk space for applying the commit, in place of an earlier vote's claim.
    pub(super) async fn claim_space(&mut self) -> Outcome {
        self.claim = None;
        let need = Need::of_commit(&self.transaction, self.blob_bytes, self.client);
        self.claim = Some(self.term.claim(need).await?);
        Ok(())
    }

    /// The object's new data; `None` if the transaction deletes it or does not write it.
    pub(super) async fn data(&mut self, shared: &Shared, oid: Oid) -> Outcome<Option<Bytes>> {
        match self.locate(oid).await? {
            Some(data) if data.staged.is_empty() => Ok(Some(data.buffered)),
            Some(data) => shared.read(move |reader| data.read(reader).map(Some)).await,
            None => Ok(None),
        }
    }

    /// Like [`Draft::data`], but leaves the reading to the caller.
    pub(super) async fn locate(&mut self, oid: Oid) -> Outcome<Option<NewData>> {
        let Some((stage, staged, buffered)) = self.transaction.locate(oid) else {
            return Ok(None);
        };
        let buffered = Bytes::copy_from_slice(buffered);
        if !staged.is_empty() && self.flushed < staged.end {
            self.term.writer.flush().await?;
            self.flushed = self.transaction.staged();
        }
        Ok(Some(NewData {
            stage,
            staged,
            buffered,
        }))
    }

    /// The first conflict that the client has not merged. A ZEO client stops at the first one that it
    /// cannot merge, so this is the cause of its abort.
    pub(super) fn unmerged(&self) -> Option<&(Conflict, Option<String>)> {
        let is_open =
            |conflict: &Conflict| self.transaction.serial(conflict.oid) == Some(conflict.read);
        self.merging.iter().find(|(conflict, _)| is_open(conflict))
    }

    pub(super) fn is_uploading(&self) -> bool {
        self.upload.is_some()
    }

    pub(super) fn start_blob(&mut self) -> Outcome {
        if self.is_uploading() {
            return Err(interleaved_blobs());
        }
        self.upload = Some(Upload {
            stage: self.term.new_stage(),
            buffer: BytesMut::new(),
            size: 0,
        });
        Ok(())
    }

    pub(super) async fn append_blob(&mut self, chunk: &[u8]) -> Outcome {
        let size = self.upload.as_ref().map_or(0, |upload| upload.size) + chunk.len() as u64;
        let min_bytes = self.piece_bytes(size);
        let upload = self.upload.as_mut().ok_or_else(interleaved_blobs)?;
        upload.size += chunk.len() as u64;
        if upload.size > BLOB_BYTES_MAX {
            return Err(transaction_error(format!(
                "a blob may have at most {BLOB_BYTES_MAX} bytes"
            ))
            .into());
        }
        upload.buffer.extend_from_slice(chunk);
        while let Some(bytes) = split_piece(&mut upload.buffer, min_bytes) {
            let stage = upload.stage;
            self.term
                .stage(&Command::Piece { stage, bytes }, true)
                .await?;
        }
        Ok(())
    }

    /// Stages the rest of the blob, and passes its stage to `write`, which adds it to the transaction.
    pub(super) async fn end_blob(
        &mut self,
        write: impl FnOnce(&mut Transaction, StageId) -> Result<(), Refusal>,
    ) -> Outcome {
        let upload = self.upload.as_mut().ok_or_else(interleaved_blobs)?;
        let stage = upload.stage;
        let bytes = mem::take(&mut upload.buffer).freeze();
        // An empty blob needs one piece to create its stage.
        if !bytes.is_empty() || upload.size == 0 {
            self.term
                .stage(&Command::Piece { stage, bytes }, true)
                .await?;
        }
        write(&mut self.transaction, stage)?;
        self.blob_bytes += upload.size;
        self.upload = None;
        Ok(())
    }

    /// Starts a blob with the content of a file in the shared blob directory, and removes the file.
    pub(super) async fn take_blob_file(&mut self, path: PathBuf) -> Outcome {
        let unreadable =
            |error| transaction_error(format!("cannot read {}: {error}", path.display()));
        // A symbolic link could expose any file of the server to the client.
        if !tokio::fs::symlink_metadata(&path)
            .await
            .map_err(unreadable)?
            .is_file()
        {
            return Err(
                transaction_error(format!("{} is not a regular file", path.display())).into(),
            );
        }
        let mut file = tokio::fs::File::open(&path).await.map_err(unreadable)?;
        tokio::fs::remove_file(&path).await.map_err(unreadable)?;
        self.start_blob()?;
        let mut chunk = BytesMut::with_capacity(PIECE_BYTES);
        while file.read_buf(&mut chunk).await.map_err(unreadable)? > 0 {
            self.append_blob(&chunk).await?;
            chunk.clear();
        }
        Ok(())
    }

    /// Starts a blob with the content of a committed one.
    pub(super) async fn copy_blob(&mut self, shared: &Shared, oid: Oid, tid: Tid) -> Outcome {
        let blob = shared
            .read(move |reader| Ok(reader.open_blob(oid, tid)?))
            .await?;
        let mut blob = blob.ok_or_else(|| missing_object(oid))?;
        self.start_blob()?;
        loop {
            let chunk;
            (chunk, blob) = shared
                .read(move |_| Ok((blob.next_chunk(PIECE_BYTES)?, blob)))
                .await?;
            match chunk {
                Some(chunk) => self.append_blob(&chunk).await?,
                None => return Ok(()),
            }
        }
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        let upload = (self.upload.take()).map(|upload| Command::DropStage {
            stage: upload.stage,
        });
        for command in self.transaction.abort().into_iter().chain(upload) {
            // If the writer is closed, the next term drops the stages.
            let _ = self.term.writer.submit(command.encode());
        }
    }
}

pub(super) fn metadata_bytes(metadata: &Metadata) -> usize {
    metadata.user.len() + metadata.description.len() + metadata.extension.len()
}

/// Blob chunks carry no ID, so interleaved uploads cannot be told apart.
pub(super) fn interleaved_blobs() -> Failure {
    Failure::Raise(transaction_error(
        "blob uploads were interleaved, so nothing was committed; upgrade the client to ZEO 5.3 or later",
    ))
}
