//! The handles that the parts of a service are built from. Each part keeps only the handles that it uses.

use std::sync::Arc;

use object_store::ObjectStore;
use prometheus::Registry;
use towpath_env::Env;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::operation::Operations;
use towpath_linker_base::state::journal::Journal;

use crate::family::Families;
use crate::family::locks::FamilyLocks;
use crate::tasks::Tasks;

pub(crate) struct Handles {
    pub config: Arc<ServiceConfig>,
    pub env: Env,
    pub store: Arc<dyn ObjectStore>,
    pub journal: Journal,
    pub operations: Arc<Operations>,
    pub families: Families,
    pub locks: Arc<FamilyLocks>,
    pub registry: Registry,
    pub tasks: Tasks,
}
