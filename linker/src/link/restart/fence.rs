//! Keeps producers from writing to a topic of the target between its last check and its deletion. Kafka has no
//! conditional DeleteTopics, and ACLs may be disabled, but a tiny `max.message.bytes` rejects the producers' batches.

use std::time::Duration;

use towpath_linker_base::cluster::removal::alter_topic;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::topics::restart::{Restart, TargetAction};
use towpath_wire::client::admin::{ConfigChange, ConfigSource, describe_topic_configs};

use crate::link::configs::settings::MESSAGE_BYTES;
use crate::link::topics::sync::TopicSync;

/// The size of a batch with a transaction marker. The limit also applies to markers, and Kafka's coordinator does
/// not retry one that is too large: its transaction would stay open, also on other topics. A producer's batch
/// fits only with at most 10 bytes of keys and values, and the last check still finds it.
pub(super) const ONLY_MARKERS: &str = "78";
/// Each broker applies a config shortly after the controller has acknowledged it, and then replicates the batches
/// that it had accepted.
const EFFECTIVE_WITHIN: Duration = Duration::from_secs(2);

impl TopicSync {
    /// Ends a [`TopicSync::reject_writes`] that a crash or a stop has interrupted. The next attempt may never reach
    /// the deletion, and the link does not compare the configs of a topic that awaits its restart.
    pub(super) async fn end_earlier_rejection(
        &self,
        name: &str,
        restart: &Restart,
    ) -> Result<(), LinkerError> {
        let TargetAction::Replace { deleted_id: Some(deleted_id), .. } = &restart.target else {
            return Ok(());
        };
        let found = self.find_topic(Side::Target, name).await?;
        if found.is_some_and(|topic| topic.topic_id == *deleted_id)
            && self.own_message_bytes(name).await?.as_deref() == Some(ONLY_MARKERS)
        {
            self.change_target_config(name, self.change_to_agreed_bytes(name)).await?;
        }
        Ok(())
    }

    /// The change that ends [`TopicSync::reject_writes`].
    pub(super) async fn change_that_admits_writes(&self, name: &str) -> Result<ConfigChange, LinkerError> {
        Ok(match self.own_message_bytes(name).await? {
            // A broker may still describe the value that `end_earlier_rejection` has replaced.
            Some(bytes) if bytes == ONLY_MARKERS => self.change_to_agreed_bytes(name),
            Some(bytes) => ConfigChange::Set(MESSAGE_BYTES.to_owned(), bytes),
            None => ConfigChange::Unset(MESSAGE_BYTES.to_owned()),
        })
    }

    fn change_to_agreed_bytes(&self, name: &str) -> ConfigChange {
        let agreed =
            self.context.agreed.get().remove(name).and_then(|mut topic| topic.configs.remove(MESSAGE_BYTES));
        match agreed.and_then(|agreed| agreed.values().target.clone()) {
            Some(bytes) => ConfigChange::Set(MESSAGE_BYTES.to_owned(), bytes),
            None => ConfigChange::Unset(MESSAGE_BYTES.to_owned()),
        }
    }

    /// `None` if the target's topic inherits its value.
    async fn own_message_bytes(&self, name: &str) -> Result<Option<String>, LinkerError> {
        let failed = || LinkerError::cluster(Side::Target, format!("describe topic {name}"));
        let mut described = describe_topic_configs(&self.mirror.target, &[name]).await.map_err(failed())?;
        let mut configs = described.remove(name).transpose().map_err(failed())?.unwrap_or_default();
        let own = configs.remove(MESSAGE_BYTES).filter(|config| config.source == ConfigSource::Resource);
        Ok(own.and_then(|config| config.value))
    }

    pub(super) async fn reject_writes(&self, name: &str) -> Result<(), LinkerError> {
        let change = ConfigChange::Set(MESSAGE_BYTES.to_owned(), ONLY_MARKERS.to_owned());
        if let Err(error) = self.change_target_config(name, change).await {
            return Err(LinkerError::refused(
                format!("the link cannot stop the writes to topic {name}: {}", error.one_line()),
                "stop the producers that write to it on the target, and delete it there yourself",
            ));
        }
        self.mirror.env.sleep(EFFECTIVE_WITHIN).await;
        Ok(())
    }

    pub(super) async fn change_target_config(
        &self,
        name: &str,
        change: ConfigChange,
    ) -> Result<(), LinkerError> {
        alter_topic(&self.mirror.target, name, &[change], &[])
            .await
            .map_err(LinkerError::cluster(Side::Target, format!("change {MESSAGE_BYTES} of topic {name}")))
    }
}
