//! Serves a [`Disk`] through FUSE.
//!
//! Inode numbers change with each boot, and the name of the volume is never cached. The kernel's
//! caches therefore do not outlive a power loss.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner,
    Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory,
    ReplyEmpty, ReplyEntry, ReplyStatfs, ReplyWrite, Request, SecurityContext, SetAttr, WriteFlags,
};
use parking_lot::Mutex;

use crate::disk::{Disk, FREE_BYTES, Operation};
use crate::tree::{Id, ROOT};

/// The only entry of the mount point.
pub const VOLUME: &str = "volume";
const CACHED: Duration = Duration::from_hours(1);
const BLOCK_BYTES: u32 = 4096;

type Result<T> = std::result::Result<T, Errno>;

fn size(value: u64) -> usize {
    usize::try_from(value).expect("a 64-bit machine")
}

fn text(name: &OsStr) -> String {
    name.to_string_lossy().into_owned()
}

impl Disk {
    fn number(&self, id: Id) -> INodeNo {
        INodeNo((u64::from(self.boots + 1) << Id::BITS) + u64::from(id))
    }

    fn attributes(&mut self, id: Id) -> FileAttr {
        let ino = self.number(id);
        let inode = self.tree.inode(id);
        FileAttr {
            ino,
            size: inode.visible.size as u64,
            blocks: 0,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: if inode.is_directory {
                FileType::Directory
            } else {
                FileType::RegularFile
            },
            perm: 0o700,
            // Links are not counted. With 1, removing one name would make the file look deleted.
            nlink: 1_000,
            uid: 0,
            gid: 0,
            rdev: 0,
            flags: 0,
            blksize: BLOCK_BYTES,
        }
    }

    fn id(&self, number: INodeNo) -> Result<Id> {
        Id::try_from(number.0.wrapping_sub(self.number(ROOT).0)).map_err(|_| Errno::EIO)
    }

    fn child(&mut self, parent: Id, name: &OsStr) -> Result<Id> {
        let entries = &self.tree.inode(parent).visible.entries;
        entries.get(&text(name)).copied().ok_or(Errno::ENOENT)
    }

    fn require_empty(&mut self, id: Id) -> Result<()> {
        let is_empty = self.tree.inode(id).visible.entries.is_empty();
        is_empty.then_some(()).ok_or(Errno::ENOTEMPTY)
    }

    fn honors(&self, sync: Operation, path: &str) -> bool {
        self.ignored_syncs
            .is_none_or(|ignored| !ignored(sync, path))
    }
}

pub struct Server(pub Arc<Mutex<Disk>>);

impl Server {
    fn with<T>(&self, number: INodeNo, act: impl FnOnce(&mut Disk, Id) -> Result<T>) -> Result<T> {
        let mut disk = self.0.lock();
        let id = disk.id(number)?;
        act(&mut disk, id)
    }

    /// Changes an inode or its entry `name`, if the power lasts.
    fn change<T>(
        &self,
        operation: Operation,
        (number, name): (INodeNo, &str),
        act: impl FnOnce(&mut Disk, Id) -> Result<T>,
    ) -> Result<T> {
        self.with(number, |disk, id| {
            let path = format!("{}{name}", disk.tree.inode(id).path);
            if !disk.admit(operation, &path) {
                return Err(Errno::EIO);
            }
            act(disk, id)
        })
    }

    fn make(&self, parent: INodeNo, name: &OsStr, is_directory: bool) -> Result<FileAttr> {
        self.change(Operation::Create, (parent, &text(name)), |disk, parent| {
            let id = disk.tree.create(parent, &text(name), is_directory);
            Ok(disk.attributes(id))
        })
    }
}

fn send_entry(reply: ReplyEntry, result: Result<FileAttr>) {
    match result {
        Ok(attributes) => reply.entry(&CACHED, &attributes, Generation(0)),
        Err(error) => reply.error(error),
    }
}

fn send_attributes(reply: ReplyAttr, result: Result<FileAttr>) {
    match result {
        Ok(attributes) => reply.attr(&CACHED, &attributes),
        Err(error) => reply.error(error),
    }
}

fn send(reply: ReplyEmpty, result: Result<()>) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error),
    }
}

impl Filesystem for Server {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        if parent == INodeNo::ROOT && name == VOLUME {
            return reply.entry(
                &Duration::ZERO,
                &self.0.lock().attributes(ROOT),
                Generation(0),
            );
        }
        let found = self.with(parent, |disk, parent| {
            disk.child(parent, name).map(|id| disk.attributes(id))
        });
        send_entry(reply, found);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        if ino == INodeNo::ROOT {
            let volume = self.0.lock().attributes(ROOT);
            return reply.attr(&CACHED, &FileAttr { ino, ..volume });
        }
        send_attributes(reply, self.with(ino, |disk, id| Ok(disk.attributes(id))));
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        attributes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let changed = self.change(Operation::Write, (ino, ""), |disk, id| {
            if let Some(length) = attributes.size {
                disk.tree.inode(id).truncate(size(length));
            }
            Ok(disk.attributes(id))
        });
        send_attributes(reply, changed);
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        send_entry(reply, self.make(parent, name, true));
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let flags = FopenFlags::empty();
        match self.make(parent, name, false) {
            Ok(file) => reply.created(&CACHED, &file, Generation(0), FileHandle(0), flags),
            Err(error) => reply.error(error),
        }
    }

    fn link(&self, _: &Request, ino: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let linked = self.change(Operation::Create, (parent, &text(name)), |disk, parent| {
            let id = disk.id(ino)?;
            disk.tree.set_names(parent, vec![(text(name), Some(id))]);
            Ok(disk.attributes(id))
        });
        send_entry(reply, linked);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let removed = self.change(Operation::Remove, (parent, &text(name)), |disk, parent| {
            let id = disk.child(parent, name)?;
            disk.require_empty(id)?;
            disk.tree.set_names(parent, vec![(text(name), None)]);
            Ok(())
        });
        send(reply, removed);
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.unlink(request, parent, name, reply);
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        from: &OsStr,
        new_parent: INodeNo,
        to: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        // A node renames only within a directory.
        if parent != new_parent || !flags.is_empty() {
            return reply.error(Errno::EXDEV);
        }
        let renamed = self.change(Operation::Rename, (parent, &text(to)), |disk, parent| {
            if let Ok(replaced) = disk.child(parent, to) {
                disk.require_empty(replaced)?;
            }
            let names = vec![
                (text(from), None),
                (text(to), Some(disk.child(parent, from)?)),
            ];
            disk.tree.set_names(parent, names);
            Ok(())
        });
        send(reply, renamed);
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        count: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let read = self.with(ino, |disk, id| {
            Ok(disk
                .tree
                .inode(id)
                .visible
                .read(size(offset), count as usize))
        });
        match read {
            Ok(bytes) => reply.data(&bytes),
            Err(error) => reply.error(error),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let written = self.change(Operation::Write, (ino, ""), |disk, id| {
            disk.tree.inode(id).write(size(offset), bytes);
            u32::try_from(bytes.len()).map_err(|_| Errno::EINVAL)
        });
        match written {
            Ok(count) => reply.written(count),
            Err(error) => reply.error(error),
        }
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        let synced = self.change(Operation::Sync, (ino, ""), |disk, id| {
            let path = disk.tree.inode(id).path.clone();
            if disk.honors(Operation::Sync, &path) {
                disk.tree.inode(id).sync();
            }
            Ok(())
        });
        send(reply, synced);
    }

    fn fsyncdir(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.fsync(request, ino, handle, false, reply);
    }

    fn syncfs(&self, _: &Request, _: INodeNo, reply: ReplyEmpty) {
        let root = self.0.lock().number(ROOT);
        let synced = self.change(Operation::SyncFileSystem, (root, ""), |disk, _| {
            if disk.honors(Operation::SyncFileSystem, "/") {
                disk.tree.sync_all();
            }
            Ok(())
        });
        send(reply, synced);
    }

    fn readdir(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let listed = self.with(ino, |disk, id| {
            // An entry's offset is the hash of its name, so that a removal moves no other entry.
            let hasher = BuildHasherDefault::<DefaultHasher>::default();
            let entries = disk.tree.inode(id).visible.entries.clone().into_iter();
            let entries: BTreeMap<_, _> = entries
                .map(|entry| {
                    let (name, ..) = &entry;
                    (hasher.hash_one(name) >> 1, entry)
                })
                .collect();
            for (offset, (name, id)) in entries.range(offset + 1..) {
                let FileAttr { ino, kind, .. } = disk.attributes(*id);
                if reply.add(ino, *offset, kind, name) {
                    break;
                }
            }
            Ok(())
        });
        match listed {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error),
        }
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let bytes = [FREE_BYTES, self.0.lock().free_bytes()];
        let [total, free] = bytes.map(|bytes| bytes / u64::from(BLOCK_BYTES));
        reply.statfs(total, free, free, 0, 0, BLOCK_BYTES, 255, BLOCK_BYTES);
    }
}
