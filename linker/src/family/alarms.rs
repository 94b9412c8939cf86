//! Collects a family's alarms. The status, `migrate`, the metrics and the evidence all read this one list.

use towpath_linker_base::{files, outage};
use towpath_plans::alarms::{Alarm, AlarmKind, Ending, Fix, FixAction, arrange};
use towpath_plans::evidence::{Actor, PseudonymKind};

use crate::family::Running;

impl Running {
    /// The active alarms, the most severe first. Reads only the service's memory.
    pub fn alarms(&self) -> Vec<Alarm> {
        self.alarms_with(files::alarm(self.link.env.now_ms()))
    }

    /// As [`Running::alarms`], with the alarm about open files, which are counted once for all families.
    pub(crate) fn alarms_with(&self, open_files: Option<Alarm>) -> Vec<Alarm> {
        let link = &self.link;
        let mut raised: Vec<Alarm> = self.outages().iter().map(outage::alarm).collect();
        raised.extend(link.journal.store_alarm());
        raised.extend(open_files);
        raised.extend(self.switch_alarms());
        raised.extend(self.own_address_alarms());
        raised.extend(self.unplanned_alarms());
        raised.extend(self.migration_alarm());
        raised.extend(self.scorecard_alarms());
        raised.extend(link.alarms());
        raised.extend(self.diff.alarm());
        raised.extend(self.rights.alarms());
        raised.extend(self.access.iter().flat_map(|access| access.alarms()));
        raised.extend(self.producers.alarms());
        raised.extend(self.connectors.alarms());
        raised.extend(self.movers.values().flat_map(|mover| mover.alarms()));
        raised.extend(self.rollback_window_alarms());
        raised.extend(self.starvation.alarms());
        self.alarm_starts.lock().stamp(&mut raised, link.env.now_ms());
        let mut alarms = arrange(raised);
        for alarm in alarms.iter_mut().filter(|alarm| alarm.kind.spec().ending == Ending::Acknowledged) {
            alarm.fix = self.with_acknowledgement(&alarm.fix);
        }
        alarms
    }

    fn with_acknowledgement(&self, fix: &Fix) -> Fix {
        let action = if self.is_migrating() { FixAction::ResumeMigration } else { FixAction::Resume };
        Fix::with(action.of(self.link.family()), |command| {
            format!("{fix}; then acknowledge it with {command}")
        })
    }

    /// A pause by a person raises no alarm, because that person knows of it.
    fn migration_alarm(&self) -> Option<Alarm> {
        let family = self.link.family();
        let why = self.link.journal.with(|recorded| {
            let options = recorded.migration_of(family)?.migration.as_ref()?;
            if options.has_paused_itself { options.paused.clone() } else { None }
        })?;
        let fix = Fix::with(FixAction::ResumeMigration.of(family), |command| {
            format!("remove the cause, then run {command}")
        });
        Some(Alarm::new(AlarmKind::MigrationPaused, format!("the migration has paused itself: {why}"), fix))
    }

    pub(crate) fn has_unacknowledged_alarms(&self) -> bool {
        let mut alarms = self.movers.values().flat_map(|mover| mover.alarms());
        alarms.any(|alarm| alarm.kind.spec().ending == Ending::Acknowledged)
            || !self.lost_write_alarms().is_empty()
    }

    fn lost_write_alarms(&self) -> Vec<Alarm> {
        let mut alarms = self.producers.alarms();
        alarms.extend(self.link.mirror.rival_alarms());
        alarms.retain(|alarm| alarm.kind == AlarmKind::DirectWritesLost);
        alarms
    }

    /// Ends the alarms about past events, and returns a sentence for each of them.
    pub(crate) fn acknowledge_alarms(&self, actor: &str) -> Vec<String> {
        let actor = Actor::display_name(actor);
        let mut sentences = Vec::new();
        for (group, mover) in &self.movers {
            for alarm in mover.acknowledge_incidents() {
                let cause = self.without_hosts(alarm).cause;
                sentences.push(format!("{actor} acknowledged an alarm of {group}: {cause}"));
            }
        }
        for alarm in self.lost_write_alarms() {
            self.link.mirror.acknowledge_lost_writes(alarm.subject.topic.as_deref().unwrap_or_default());
            sentences.push(format!("{actor} acknowledged an alarm: {}", alarm.cause));
        }
        sentences
    }

    /// The alarm as the evidence may record it.
    pub(crate) fn without_hosts(&self, alarm: Alarm) -> Alarm {
        alarm.without_hosts(|host| self.link.ledger.pseudonym(PseudonymKind::Host, host.as_bytes()))
    }
}
