//! Bounds on what a file may make the reader do.

use std::ops::RangeInclusive;

/// The page sizes that are read. bbolt uses that of the operating system which created the file.
pub const PAGE_SIZES: RangeInclusive<u32> = 1024..=64 * 1024;
/// The page size of written files.
pub const WRITTEN_PAGE_BYTES: u32 = 4096;
/// Maximum size of a page with its overflow. bbolt puts up to four values of any size in one.
pub const PAGE_BYTES_MAX: u64 = 256 << 20;
/// Maximum size of the branch pages on one path, which are in memory together.
pub const BRANCH_BYTES_MAX: usize = 16 << 20;
/// Maximum depth of a bucket's tree. Every branch has two children, so this allows 2^32 pages.
pub const DEPTH_MAX: usize = 32;
/// Maximum size of a key. This is bbolt's.
pub const KEY_BYTES_MAX: usize = 32_768;
/// Size of the reads that verify the checksum.
pub const CHECKSUM_READ_BYTES: usize = 256 << 10;
