//! Placeholder.

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::Image;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamageChanged {}

impl DamageChanged {
    pub(super) fn apply(&self, _image: &mut Image) -> Result<(), Rejection> {
        Ok(())
    }
}
