//! Adds ACLs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::acl::Acl;
use crate::metadata::image::Image;

/// Adds ACLs; those that exist already are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclsCreated {
    pub acls: Vec<Acl>,
}

impl AclsCreated {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let all = Arc::make_mut(&mut image.acls);
        for acl in &self.acls {
            all.insert(acl.clone());
        }
        Ok(())
    }
}
