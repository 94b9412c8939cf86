//! Checks requested keys against a numeric `erase.column`, in which a key of another form would match
//! nothing.

use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::BoxFuture;

use super::{Erasures, Request, spellings};
use crate::rows::keys::Key;
use crate::rows::{NumericColumn, Rules};
use crate::{Error, Result, Table, files};

/// Spells each key as the column stores it, for example `47` as `47.00`.
///
/// # Errors
/// A key can be no value of the column, and matches no row in another way: in `_rest`, or as the key of a
/// tombstone.
pub fn fit_to_column<'a>(
    table: &'a Table,
    rules: &'a Rules,
    mut keys: Vec<Bytes>,
) -> BoxFuture<'a, Result<Vec<Bytes>>> {
    Box::pin(async move {
        let erase = &rules.file().erase;
        let Some(column) = NumericColumn::of(table.schema(), erase) else { return Ok(keys) };
        let (mut positions, mut misfits) = (Vec::new(), Vec::new());
        for (index, key) in keys.iter_mut().enumerate() {
            // An encoded key is meant for the record keys of tombstones.
            if (Key { bytes: key, schema_header: None }).encoding().is_some() {
                continue;
            }
            let text = String::from_utf8_lossy(key);
            // `007` is not the same identifier as `7`.
            let is_plain = |number: &String| text.split('.').next() == number.split('.').next();
            match spellings::number(key).filter(is_plain).and_then(|number| column.fit(&text, &number)) {
                Some(stored) => *key = stored.into(),
                None => {
                    positions.push(index + 1);
                    misfits.push(Request::new(&[0; 32], rules, None, key, i64::MAX));
                }
            }
        }
        if misfits.is_empty() {
            return Ok(keys);
        }
        let misfits = Erasures::new([0; 32], &misfits);
        for live in table.files().await? {
            if !live.is_data() {
                continue;
            }
            let mut batches =
                files::read(table, live.file.file_path(), live.file.file_size_in_bytes(), table.schema())
                    .await?;
            while let Some(batch) = batches.try_next().await? {
                misfits.matches(rules, table.schema(), &batch)?;
                tokio::task::yield_now().await;
            }
        }
        match misfits.unmatched().first() {
            None => Ok(keys),
            Some(index) => Err(Error::rejected(
                format!(
                    "key {} of the request cannot be a value of {}, which has numbers",
                    positions[*index],
                    erase.named()
                ),
                "correct that key to plain digits, and repeat the request; none of its keys was recorded",
            )),
        }
    })
}
