//! Raises a family's alarms about rejected writes, and about topics that its applications need and no link
//! mirrors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::schedule::PollKind;
use towpath_linker_base::text::named;
use towpath_linker_groups::survey::GroupSurvey;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction};
use towpath_plans::discovery::printable;
use towpath_plans::gates::mirror_fix;
use towpath_plans::topics::{group_named_by, is_cluster_topic, is_state_topic};
use towpath_wire::private::{MIRROR_MAKER_PRODUCER, TimedUse, TopicUse};

use super::elsewhere::{Creator, creators};
use super::evidence::{Instances, RECENT_MS, client_of};
use super::members::{PlannedMembers, fits_best};
use super::patterns::similar_topic_alarms;
use super::subscriptions::subscription_alarms;
use super::survey::{TopicListing, TopicSurvey, records_requests, release_if_unused};
use super::target_only::target_only_alarm;
use crate::link::Link;
use crate::link::mirror_maker::{Listed, MirrorMakers, is_mirrored_to};

/// Both clusters are listed, and the members described, once in this many topic checks.
const CHECKS_PER_LISTING: u32 = 6;
/// Of each kind.
const ALARMS_MAX: usize = 10;

/// One family's view of the topics outside its plan.
pub struct OtherTopics {
    pub(super) survey: Arc<TopicSurvey>,
    pub(super) groups: Arc<GroupSurvey>,
    rejections: Mutex<Raised>,
    denied_lookups: Mutex<Raised>,
    requests: Mutex<Raised>,
}

#[derive(Default)]
struct Raised {
    own: Vec<Alarm>,
    /// The topics whose evidence concerns this family.
    claimed: BTreeSet<String>,
    /// The alarms about other topics, by topic.
    foreign: BTreeMap<String, Alarm>,
}

impl Raised {
    fn add(&mut self, topic: &str, alarm: Alarm, is_own: bool) {
        if is_own {
            self.claimed.insert(topic.to_owned());
            self.own.push(alarm);
        } else {
            self.foreign.insert(topic.to_owned(), alarm);
        }
    }
}

/// The alarms that concern none of these families, such as that about a producer that was redeployed before
/// its topic was linked.
pub fn unclaimed_alarms<'a>(families: impl Iterator<Item = &'a Arc<OtherTopics>>) -> Vec<Alarm> {
    let (mut claimed, mut alarms) = (BTreeSet::new(), BTreeMap::new());
    for raised in families.flat_map(|family| [&family.rejections, &family.denied_lookups, &family.requests]) {
        let raised = raised.lock();
        claimed.extend(raised.claimed.clone());
        alarms.extend(raised.foreign.clone());
    }
    alarms.retain(|topic, _| !claimed.contains(topic));
    alarms.into_values().take(ALARMS_MAX).collect()
}

impl OtherTopics {
    pub fn new(survey: Arc<TopicSurvey>, groups: Arc<GroupSurvey>) -> OtherTopics {
        OtherTopics {
            survey,
            groups,
            rejections: Mutex::default(),
            denied_lookups: Mutex::default(),
            requests: Mutex::default(),
        }
    }

    /// The source's topics that no plan mirrored or ignored at the latest listing.
    pub fn unlinked_topics(&self) -> Vec<String> {
        self.survey.unlinked_topics.lock().clone()
    }

    pub fn alarms(&self) -> Vec<Alarm> {
        let mut alarms = Vec::new();
        for raised in [&self.rejections, &self.denied_lookups, &self.requests] {
            alarms.extend(raised.lock().own.iter().take(ALARMS_MAX).cloned());
        }
        alarms
    }

    /// Polls until `stop`. An unreachable cluster has an alarm of its own, and leaves these alarms as they
    /// are.
    pub async fn run(self: Arc<Self>, link: Arc<Link>, stop: CancellationToken) {
        let interval = link.schedule.topic_check();
        // The source may have deleted the records that showed these topics to be new.
        let mut open = link.ledger.with_open_alarms(|open| open.all().to_vec());
        open.retain(|alarm| alarm.kind == AlarmKind::SimilarTopic);
        self.requests.lock().own.extend(open);
        // Separate loops, so that a source that hangs does not delay the alarm about rejected writes.
        let rejected = async {
            loop {
                // The families of one tick share a response, but that of the previous tick is too old.
                if let Ok(response) = self.survey.uses(&link, interval / 2).await {
                    *self.rejections.lock() = rejections(&link, &response.uses);
                    *self.denied_lookups.lock() = denied_lookups(&link, &response.uses);
                }
                link.schedule.next(PollKind::Steady, interval).await;
            }
        };
        let requested = async {
            loop {
                match Box::pin(self.check_requests(&link, interval)).await {
                    Ok(raised) => *self.requests.lock() = raised,
                    Err(error) => {
                        tracing::debug!(family = link.family(), %error, "cannot check the requested topics")
                    }
                }
                link.schedule.next(PollKind::Steady, interval * CHECKS_PER_LISTING).await;
            }
        };
        tokio::select! {
            () = rejected => {}
            () = requested => {}
            () = stop.cancelled() => {}
        }
        release_if_unused(&link).await;
    }

    /// Checks the topics now, instead of at the next interval.
    ///
    /// # Errors
    /// A cluster or the object store does not respond.
    pub async fn refresh(&self, link: &Link) -> Result<(), LinkerError> {
        let raised = Box::pin(self.check_requests(link, Duration::ZERO)).await?;
        *self.requests.lock() = raised;
        Ok(())
    }

    async fn check_requests(&self, link: &Link, interval: Duration) -> Result<Raised, LinkerError> {
        // The listing of the previous tick is too old.
        let listing = self.survey.listing(link, interval * CHECKS_PER_LISTING / 2).await?;
        let (plan, mut raised) = (&link.plan, Raised::default());
        // These come first, because only the first alarm about a topic is listed.
        let starving = match Box::pin(subscription_alarms(link, &listing)).await {
            Ok(Some(alarms)) => alarms,
            Ok(None) | Err(_) => self.earlier_subscription_alarms(),
        };
        raised.claimed.extend(starving.iter().filter_map(|alarm| alarm.subject.topic.clone()));
        raised.own.extend(starving);
        raised.own.extend(Box::pin(self.replication_alarms(link, &listing)).await);
        raised.own.extend(Box::pin(self.pattern_alarms(link, &listing)).await);
        let is_foreign = |group: &str| plan.group(group).is_none();
        if !records_requests(&link.target) {
            let (appeared, mut may_be_own) = (self.appeared(link, &listing).await?, false);
            for group in &plan.groups {
                may_be_own = may_be_own
                    || (!appeared.is_empty() && Instances::of(link, &group.name).await?.run_on_target());
            }
            for topic in appeared {
                let cause = format!(
                    "topic {topic} was created on the target without the records that it has on the source"
                );
                let alarm =
                    Alarm::new(AlarmKind::UnmirroredTopic, cause, mirror_fix(&topic)).of_topic(&topic);
                // A subscription explains the topic, so the families that merely run on the target are not blamed.
                let subscribers =
                    PlannedMembers::on(Side::Target, link, &listing).await?.subscribers_of(&topic);
                let is_explained =
                    !subscribers.is_empty() && subscribers.iter().all(|group| is_foreign(group.as_str()));
                let is_own = may_be_own && !is_explained;
                if is_own || listing.reserved.contains(&topic) {
                    raised.add(&topic, alarm, is_own);
                }
            }
        }
        for topic in listing.only_on_target.iter().filter(|it| !plan.ignored_topics.contains(it)) {
            let owner =
                plan.groups.iter().find(|group| group.has_output() && is_state_topic(&group.name, topic));
            if let Some(group) = owner.filter(|_| !link.topic_sync.identities().contains_key(topic)) {
                let cause = format!(
                    "changelog topic {topic} exists only on the target, so a rollback of group {} would lose that state",
                    group.name
                );
                let fix = Fix::with(FixAction::Complete.of(link.family()), |command| {
                    format!(
                        "complete the migration with {command}, or accept that and add {topic} to `ignored_topics:`"
                    )
                });
                raised.own.push(Alarm::new(AlarmKind::TargetOnlyChangelog, cause, fix).of_topic(topic));
            } else if !link.topic_sync.linked.contains(topic) {
                raised.own.extend(target_only_alarm(plan, topic));
            }
        }
        let response = self.survey.uses(link, interval).await?;
        let mut requests: Vec<&TimedUse> =
            response.uses.iter().filter(|one| one.what.rejected_with.is_none()).collect();
        requests.retain(|one| {
            listing.unmirrored.contains(&one.what.topic) && !plan.ignored_topics.contains(&one.what.topic)
        });
        let requested: BTreeSet<String> = requests.iter().map(|one| one.what.topic.clone()).collect();
        let created = creators(link, &listing, requested).await?;
        requests.retain(|one| created.get(&one.what.topic) != Some(&Creator::UnnamedLink));
        if requests.is_empty() {
            return Ok(raised);
        }
        let alarm = |request: &TimedUse, of: &str| {
            let (client, topic) = (client_of(&request.what), &request.what.topic);
            let cause =
                format!("{client}{of} requested topic {topic} from the target, but no link mirrors it");
            Alarm::new(AlarmKind::UnmirroredTopic, cause, mirror_fix(topic))
                .of_topic(topic)
                .with_hosts([printable(&request.what.client_host)])
        };
        let on_source = PlannedMembers::on(Side::Source, link, &listing).await?;
        let on_target = PlannedMembers::on(Side::Target, link, &listing).await?;
        for group in &plan.groups {
            let (instances, mut reported) = (Instances::of(link, &group.name).await?, BTreeSet::new());
            for request in requests.iter().filter(|one| self.sender(&group.name, &instances, one).is_some()) {
                let topic = &request.what.topic;
                let names_group =
                    group_named_by(&request.what.client_id, |name| name == group.name).is_some();
                // A request that fits several families raises only the alarm of the service.
                if !names_group && !fits_best(&request.what, &group.name, on_source, on_target, is_foreign) {
                    continue;
                }
                raised.claimed.insert(topic.clone());
                // A subscription to an unmirrored topic has a gate and alarms of its own.
                if !instances.subscribe_to(topic) && reported.insert(topic) {
                    raised
                        .own
                        .push(alarm(request, &format!(", which seems to belong to group {},", group.name)));
                }
            }
        }
        requests.retain(|one| one.age_ms < RECENT_MS && listing.reserved.contains(&one.what.topic));
        raised.foreign = requests.iter().map(|one| (one.what.topic.clone(), alarm(one, ""))).collect();
        Ok(raised)
    }

    /// A failed observation ends no alarm.
    fn earlier_subscription_alarms(&self) -> Vec<Alarm> {
        self.requests.lock().own.iter().filter(|alarm| alarm.starvation.is_some()).cloned().collect()
    }

    /// A failed observation ends no alarm.
    async fn pattern_alarms(&self, link: &Link, listing: &TopicListing) -> Vec<Alarm> {
        let mut earlier = self.requests.lock().own.clone();
        earlier.retain(|alarm| alarm.kind == AlarmKind::SimilarTopic);
        let reported = earlier.iter().filter_map(|alarm| alarm.subject.topic.clone()).collect();
        similar_topic_alarms(link, listing, &reported).await.ok().flatten().unwrap_or(earlier)
    }

    async fn replication_alarms(&self, link: &Link, listing: &TopicListing) -> Vec<Alarm> {
        let source = Listed { client: &link.source.client, topics: &listing.source };
        let target = Listed { client: &link.target.client, topics: &listing.target };
        let flows = listing.mirror_makers.get_or_init(|| MirrorMakers::observe(source, target)).await;
        let is_mirrored =
            |topic: &str| link.journal.with(|recorded| is_mirrored_to(&link.target, topic, recorded));
        let mut alarms = flows.duplicating(&link.plan, is_mirrored);
        alarms.extend(flows.suspected(&link.plan, is_mirrored));
        for earlier in &self.requests.lock().own {
            let is_unobserved = earlier.kind == AlarmKind::OtherReplicator && flows.could_not_read(earlier);
            if is_unobserved && alarms.iter().all(|alarm| alarm.subject != earlier.subject) {
                alarms.push(earlier.clone());
            }
        }
        alarms
    }
}

/// The Java producer splits a batch that is too large (KIP-126), and a denied client resumes as soon as it
/// has been granted access. An unsupported version is reported only for consumers.
fn kind_of_rejection(code: i16) -> AlarmKind {
    match ResponseError::try_from_code(code) {
        Some(ResponseError::UnsupportedVersion) => AlarmKind::OutdatedClient,
        Some(ResponseError::MessageTooLarge | ResponseError::TopicAuthorizationFailed) => {
            AlarmKind::WritesRetried
        }
        _ => AlarmKind::RejectedWrites,
    }
}

fn is_active(kind: AlarmKind, age_ms: i64) -> bool {
    age_ms < kind.lasts_ms() as i64
}

fn duration_of(kind: AlarmKind) -> String {
    match kind.lasts_ms() / 60_000 {
        1 => "a minute".to_owned(),
        minutes => format!("{minutes} minutes"),
    }
}

fn clients_of(requests: &[&TopicUse]) -> String {
    let clients = Vec::from_iter(requests.iter().copied().map(client_of));
    named(&Vec::from_iter(clients.iter().map(String::as_str)))
}

fn hosts_of(requests: &[&TopicUse]) -> BTreeSet<String> {
    requests.iter().map(|request| printable(&request.client_host)).collect()
}

fn denied_lookups(link: &Link, uses: &[TimedUse]) -> Raised {
    let kind = AlarmKind::DeniedLookup;
    let mut by_topic: BTreeMap<&str, Vec<&TopicUse>> = BTreeMap::new();
    for TimedUse { what, age_ms } in uses {
        if what.is_denied_lookup && is_active(kind, *age_ms) {
            by_topic.entry(what.topic.as_str()).or_default().push(what);
        }
    }
    let mut raised = Raised::default();
    for (topic, requests) in by_topic {
        let cause = format!(
            "the target denies {} access to {} (TopicAuthorizationFailed); if that is a producer, records may be on neither cluster",
            clients_of(&requests),
            printable(topic)
        );
        let fix = format!(
            "grant the client the ACLs that it has on the source, and have the owner check the client's log for failed sends; \
             the alarm ends {} after the last denial",
            duration_of(kind)
        );
        let alarm = Alarm::new(kind, cause, fix).of_topic(printable(topic)).with_hosts(hosts_of(&requests));
        raised.add(topic, alarm, link.plan.mirrors(topic));
    }
    raised
}

fn rejections(link: &Link, uses: &[TimedUse]) -> Raised {
    let mut by_error: BTreeMap<(&str, i16), Vec<&TopicUse>> = BTreeMap::new();
    for TimedUse { what, age_ms } in uses.iter().filter(|it| !it.what.is_denied_lookup) {
        if let Some(code) = what.rejected_with
            && is_active(kind_of_rejection(code), *age_ms)
        {
            by_error.entry((what.topic.as_str(), code)).or_default().push(what);
        }
    }
    let mut raised = Raised::default();
    for ((topic, code), requests) in by_error {
        let error = ResponseError::try_from_code(code).unwrap_or(ResponseError::UnknownServerError);
        let kind = kind_of_rejection(code);
        let clients = clients_of(&requests);
        let printed = printable(topic);
        let alarm = if kind == AlarmKind::OutdatedClient {
            let cause = format!(
                "{clients} cannot consume {printed} on the target, which does not support the protocol before Kafka 0.11"
            );
            Alarm::new(kind, cause, "upgrade the client")
        } else {
            let cause = format!(
                "the target rejected writes of {clients} to {printed} ({error:?}), so records may be on neither cluster"
            );
            let fix = format!(
                "{}, and have the owner check the client's log for failed sends; the alarm ends {} after the last rejection",
                fix_of_rejection(link, topic, error, &requests),
                duration_of(kind)
            );
            Alarm::new(kind, cause, fix).named(format!("{error:?}"))
        };
        raised.add(topic, alarm.of_topic(printed).with_hosts(hosts_of(&requests)), link.plan.mirrors(topic));
    }
    raised
}

fn fix_of_rejection(link: &Link, topic: &str, error: ResponseError, requests: &[&TopicUse]) -> String {
    let is_of_mirror_maker = requests.iter().any(|request| request.client_id.contains(MIRROR_MAKER_PRODUCER));
    match error {
        ResponseError::PolicyViolation if is_cluster_topic(topic) => {
            "move an application that commits offsets in transactions with `towpath cutover --producers`"
                .to_owned()
        }
        ResponseError::PolicyViolation if is_of_mirror_maker => {
            "exclude the topic from that flow of MirrorMaker 2, or add the flow's offsets topic to the plan"
                .to_owned()
        }
        ResponseError::PolicyViolation if link.plan.mirrors(topic) => format!(
            "add {} under `sources:` in the broker configuration; if it is there, put all topics of the transaction into one family",
            link.source.name
        ),
        ResponseError::PolicyViolation => "put all topics of the transaction into one family".to_owned(),
        ResponseError::TopicAuthorizationFailed
        | ResponseError::ClusterAuthorizationFailed
        | ResponseError::TransactionalIdAuthorizationFailed => {
            "grant the client and the broker what `towpath plan permissions` prints; if they have that, follow the fix in the \
             broker's log"
                .to_owned()
        }
        _ => "correct the records or the topic's configs".to_owned(),
    }
}
