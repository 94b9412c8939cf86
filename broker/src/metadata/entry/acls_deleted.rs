//! Removes ACLs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::acl::Acl;
use crate::metadata::image::Image;

/// Removes ACLs; those that do not exist are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclsDeleted {
    pub acls: Vec<Acl>,
}

impl AclsDeleted {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let all = Arc::make_mut(&mut image.acls);
        for acl in &self.acls {
            all.remove(acl);
        }
        Ok(())
    }
}
