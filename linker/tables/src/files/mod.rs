//! A table's Parquet files: data files, their partitioning, and position deletes.

mod data;
mod deletes;
mod encoder;
pub(crate) mod partitioning;
mod reader;

pub(crate) use self::data::DataWriter;
pub(crate) use self::deletes::Deletes;
pub(crate) use self::reader::{project, read, read_selected};
