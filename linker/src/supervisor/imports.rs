//! Ends the mode IMPORT of a family's subjects if `complete` or `cancel` could not.

use towpath_env::retry::RetryPolicy;
use towpath_linker_base::operation::Operation;
use towpath_plans::Plan;
use towpath_plans::model::Schemas;

use super::Supervisor;
use crate::family::Running;
use crate::schemas::{Imports, Registries};

impl Supervisor {
    /// Makes the copied subjects writable on the target, if the family has been completed or cancelled.
    pub(crate) async fn release_schemas(&self, running: &Running, operation: &Operation) {
        if let Some(schemas) = running.link.schemas.as_ref().filter(|_| running.record().state.is_over()) {
            let mut live = self.families.running();
            live.retain(|other| !other.record().state.is_over());
            let live: Vec<_> = live.iter().filter_map(|other| other.link.schemas.clone()).collect();
            Box::pin(schemas.release(&live, operation)).await;
            self.keep_releasing_subjects(&running.link.plan);
        }
    }

    pub(crate) fn imports_of(&self, family: &str) -> Imports {
        Imports { family: family.to_owned(), store: self.store.clone(), journal: self.journal.clone() }
    }

    /// Retries in the background until the subjects of a family that has ended are released.
    pub(crate) fn keep_releasing_subjects(&self, plan: &Plan) {
        let registries = Registries::of(&self.config, plan, &self.env);
        let Some(registries) = registries.filter(|_| plan.schemas == Schemas::Copy) else { return };
        let (imports, env, stop) =
            (self.imports_of(&plan.family), self.env.clone(), self.tasks.stop().clone());
        let releasing = async move {
            let (mut delays, mut is_logged) = (RetryPolicy::FOREVER.delays(&env), false);
            while let Err(error) = imports.release(&registries.target).await {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(
                        family = imports.family,
                        "subjects remain in the mode IMPORT: {}",
                        error.one_line()
                    );
                }
                env.sleep(delays.next_delay().unwrap_or_default()).await;
            }
        };
        self.tasks.spawn(async move {
            stop.run_until_cancelled(releasing).await;
        });
    }
}
