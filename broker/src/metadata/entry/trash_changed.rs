//! Placeholder.

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::Image;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trash {}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashChanged {}

impl TrashChanged {
    pub(super) fn apply(&self, _image: &mut Image) -> Result<(), Rejection> {
        Ok(())
    }
}
