//! Segments: objects of the store that hold batches of many partitions, indexed by a footer.
//!
//! Owns the object format, the block cache and the requests to the store. The metadata says which object
//! holds which offsets; this module only checks it.

mod cache;
mod chunk;
mod content;
mod damage;
mod file_pages;
mod format;
mod index_pages;
mod pages;
mod parallel;
mod prefetch;
mod read;
mod read_ahead;
mod store;

pub(crate) use chunk::{byte_range, page_chunks, split_chunk};
pub use file_pages::FilePages;
pub use format::PageInfo;
pub(crate) use format::{Cover, SegmentBuilder, checksum_of, disagreement, footer_of, is_intact};
pub use pages::Pages;
pub(crate) use parallel::{RangeRead, RangeResults, is_small};
pub(crate) use prefetch::RANGES_AHEAD_MAX;
pub(crate) use read::size_bytes;
pub use read::{ReadLimits, SegmentRead};
pub use store::{SegmentError, SegmentStore};
