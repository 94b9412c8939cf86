//! Keeps producers from writing to a topic of the target between its last check and its deletion. Kafka has no
//! conditional DeleteTopics, and ACLs may be disabled, but a `max.message.bytes` of 0 rejects every batch.

use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::admin::{
    ConfigChange, ConfigResource, ConfigSource, alter_configs, describe_topic_configs,
};

use super::follow::Follow;
use super::settings::{MESSAGE_BYTES, value};

const REJECTS_ALL: &str = "0";
/// Each broker applies a config shortly after the controller has acknowledged it, and then replicates the batches
/// that it had accepted.
const EFFECTIVE_WITHIN: Duration = Duration::from_secs(2);

impl Follow {
    /// The change that ends [`Follow::reject_writes`]. After a crash, writes may already be rejected, and the
    /// earlier value is unknown; the link's comparison of configs then sets it again.
    pub(super) async fn change_that_admits_writes(&self, name: &str) -> Result<ConfigChange, LinkerError> {
        let failed = || LinkerError::cluster(Side::Target, format!("describe topic {name}"));
        let mut described = describe_topic_configs(&self.mirror.target, &[name]).await.map_err(failed())?;
        let configs = described.remove(name).transpose().map_err(failed())?.unwrap_or_default();
        let is_own = configs.get(MESSAGE_BYTES).is_some_and(|config| config.source == ConfigSource::Resource);
        Ok(match value(&configs, MESSAGE_BYTES) {
            Some(bytes) if is_own && bytes != REJECTS_ALL => {
                ConfigChange::Set(MESSAGE_BYTES.to_owned(), bytes.to_owned())
            }
            Some(_) | None => ConfigChange::Unset(MESSAGE_BYTES.to_owned()),
        })
    }

    pub(super) async fn reject_writes(&self, name: &str) -> Result<(), LinkerError> {
        let change = ConfigChange::Set(MESSAGE_BYTES.to_owned(), REJECTS_ALL.to_owned());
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
        alter_configs(&self.mirror.target, &ConfigResource::Topic(name.to_owned()), &[change])
            .await
            .map_err(LinkerError::cluster(Side::Target, format!("change {MESSAGE_BYTES} of topic {name}")))
    }
}
