//! Topics as Apache Iceberg tables.

#![forbid(unsafe_code)]
