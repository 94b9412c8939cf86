//! Raises a family's alarms about rejected writes, and about topics that its applications need and no link
//! mirrors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::text::named;
use towpath_linker_groups::survey::GroupSurvey;
use towpath_plans::discovery::printable;
use towpath_plans::gates::mirror_fix;
use towpath_plans::topics::{is_cluster_topic, is_state_topic};
use towpath_wire::private::{MIRROR_MAKER_PRODUCER, TimedUse};

use super::elsewhere::{Creator, creators};
use super::evidence::{Instances, RECENT_MS, client_of};
use super::survey::{TopicListing, TopicSurvey, records_requests, release_if_unused};
use crate::link::Link;
use crate::link::mirror_maker::{Listed, MirrorMakers, is_mirrored_to};

/// Both clusters are listed, and the members described, once in this many topic checks.
const CHECKS_PER_LISTING: u32 = 6;
/// The length of an alarm about an error that need not have lost a record.
const POSSIBLE_LOSS_MS: i64 = 60_000;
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
    own: Vec<String>,
    /// The topics whose evidence concerns this family.
    claimed: BTreeSet<String>,
    /// The alarms about other topics, by topic.
    foreign: BTreeMap<String, String>,
}

impl Raised {
    fn own_alarms(&self) -> Vec<String> {
        self.own.iter().take(ALARMS_MAX).cloned().collect()
    }

    fn add(&mut self, topic: &str, sentence: String, is_own: bool) {
        if is_own {
            self.claimed.insert(topic.to_owned());
            self.own.push(sentence);
        } else {
            self.foreign.insert(topic.to_owned(), sentence);
        }
    }
}

/// The alarms that concern none of these families, such as that about a producer that was redeployed before
/// its topic was linked.
pub fn unclaimed_alarms<'a>(families: impl Iterator<Item = &'a Arc<OtherTopics>>) -> Vec<String> {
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

    pub fn alarms(&self) -> Vec<String> {
        [&self.rejections, &self.denied_lookups, &self.requests]
            .map(|raised| raised.lock().own_alarms())
            .concat()
    }

    /// The alarms about clients that may only be observing.
    pub fn lookup_alarms(&self) -> Vec<String> {
        self.denied_lookups.lock().own_alarms()
    }

    /// Polls until `stop`. An unreachable cluster has an alarm of its own, and leaves these alarms as they
    /// are.
    pub async fn run(self: Arc<Self>, link: Arc<Link>, stop: CancellationToken) {
        let interval = Duration::from_millis(link.mirror.limits.topic_check_ms);
        // Separate loops, so that a source that hangs does not delay the alarm about rejected writes.
        let rejected = async {
            loop {
                if let Ok(response) = self.survey.uses(&link, interval).await {
                    *self.rejections.lock() = rejections(&link, &response.uses);
                    *self.denied_lookups.lock() = denied_lookups(&link, &response.uses);
                }
                link.env.sleep(interval).await;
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
                link.env.sleep(interval * CHECKS_PER_LISTING).await;
            }
        };
        tokio::select! {
            () = rejected => {}
            () = requested => {}
            () = stop.cancelled() => {}
        }
        release_if_unused(&link).await;
    }

    async fn check_requests(&self, link: &Link, interval: Duration) -> Result<Raised, LinkerError> {
        let listing = self.survey.listing(link, interval * CHECKS_PER_LISTING).await?;
        let (plan, mut raised) = (&link.plan, Raised::default());
        raised.own.extend(Box::pin(replication_alarms(link, &listing)).await);
        if !records_requests(&link.target) {
            let (appeared, mut may_be_own) = (self.appeared(link, &listing).await?, false);
            for group in &plan.groups {
                may_be_own = may_be_own
                    || (!appeared.is_empty() && Instances::of(link, &group.name).await?.run_on_target());
            }
            for topic in appeared {
                let sentence = format!(
                    "topic {topic} was created on the target without the records that it has on the source; fix: {}",
                    mirror_fix(&topic)
                );
                if may_be_own || listing.reserved.contains(&topic) {
                    raised.add(&topic, sentence, may_be_own);
                }
            }
        }
        for topic in listing.only_on_target.iter().filter(|it| !plan.ignored_topics.contains(it)) {
            let owner =
                plan.groups.iter().find(|group| group.has_output() && is_state_topic(&group.name, topic));
            if let Some(group) = owner.filter(|_| !link.follow.identities().contains_key(topic)) {
                raised.own.push(format!(
                    "changelog topic {topic} exists only on the target, so a rollback of group {} would lose that state; fix: \
                     complete the migration, or accept that and add {topic} to `ignored_topics:`",
                    group.name
                ));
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
        let sentence = |request: &TimedUse, of: &str| {
            let (client, topic) = (client_of(&request.what), &request.what.topic);
            format!(
                "{client}{of} requested topic {topic} from the target, but no link mirrors it; fix: {}",
                mirror_fix(topic)
            )
        };
        for group in &plan.groups {
            let (instances, mut reported) = (Instances::of(link, &group.name).await?, BTreeSet::new());
            for request in requests.iter().filter(|one| self.sender(&group.name, &instances, one).is_some()) {
                let topic = &request.what.topic;
                raised.claimed.insert(topic.clone());
                // A subscription to an unmirrored topic has a gate and alarms of its own.
                if !instances.subscribe_to(topic) && reported.insert(topic) {
                    raised.own.push(sentence(
                        request,
                        &format!(", which seems to belong to group {},", group.name),
                    ));
                }
            }
        }
        requests.retain(|one| one.age_ms < RECENT_MS && listing.reserved.contains(&one.what.topic));
        raised.foreign = requests.iter().map(|one| (one.what.topic.clone(), sentence(one, ""))).collect();
        Ok(raised)
    }
}

async fn replication_alarms(link: &Link, listing: &TopicListing) -> Vec<String> {
    let source = Listed { client: &link.source.client, topics: &listing.source };
    let target = Listed { client: &link.target.client, topics: &listing.target };
    let flows = listing.mirror_makers.get_or_init(|| MirrorMakers::observe(source, target)).await;
    let is_mirrored =
        |topic: &str| link.journal.with(|recorded| is_mirrored_to(&link.target, topic, recorded));
    let problems = flows
        .duplicating(&link.plan, is_mirrored)
        .into_iter()
        .chain(flows.suspected(&link.plan, is_mirrored));
    problems.map(|problem| problem.one_line()).collect()
}

/// The Java producer splits a batch that is too large (KIP-126), and a denied client resumes as soon as it
/// has been granted access. An unsupported version is reported only for consumers.
fn may_be_harmless(code: i16) -> bool {
    [
        ResponseError::UnsupportedVersion,
        ResponseError::MessageTooLarge,
        ResponseError::TopicAuthorizationFailed,
    ]
    .iter()
    .any(|it| it.code() == code)
}

fn denied_lookups(link: &Link, uses: &[TimedUse]) -> Raised {
    let mut clients: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for TimedUse { what, .. } in
        uses.iter().filter(|it| it.what.is_denied_lookup && it.age_ms < POSSIBLE_LOSS_MS)
    {
        clients.entry(what.topic.as_str()).or_default().push(client_of(what));
    }
    let mut raised = Raised::default();
    for (topic, clients) in clients {
        let sentence = format!(
            "the target denies {} access to {} (TopicAuthorizationFailed); if that is a producer, records may be on neither cluster; \
             fix: grant the client the ACLs that it has on the source, and have the owner check the client's log for failed sends; \
             the alarm ends a minute after the last denial",
            named(&Vec::from_iter(clients.iter().map(String::as_str))),
            printable(topic)
        );
        raised.add(topic, sentence, link.plan.mirrors(topic));
    }
    raised
}

fn rejections(link: &Link, uses: &[TimedUse]) -> Raised {
    let mut clients: BTreeMap<(&str, i16), Vec<String>> = BTreeMap::new();
    for TimedUse { what, age_ms } in uses.iter().filter(|it| !it.what.is_denied_lookup) {
        if let Some(code) =
            what.rejected_with.filter(|code| *age_ms < POSSIBLE_LOSS_MS || !may_be_harmless(*code))
        {
            clients.entry((what.topic.as_str(), code)).or_default().push(client_of(what));
        }
    }
    let mut raised = Raised::default();
    for ((topic, code), clients) in clients {
        let error = ResponseError::try_from_code(code).unwrap_or(ResponseError::UnknownServerError);
        let is_own = link.plan.mirrors(topic);
        if error == ResponseError::UnsupportedVersion {
            let sentence = format!(
                "{} cannot consume {} on the target, which does not support the protocol before Kafka 0.11; fix: upgrade the client",
                named(&Vec::from_iter(clients.iter().map(String::as_str))),
                printable(topic)
            );
            raised.add(topic, sentence, is_own);
            continue;
        }
        let fix = match error {
            ResponseError::PolicyViolation if is_cluster_topic(topic) => {
                "move an application that commits offsets in transactions with `towpath cutover --producers`"
                    .to_owned()
            }
            ResponseError::PolicyViolation if clients.iter().any(|it| it.contains(MIRROR_MAKER_PRODUCER)) => {
                "exclude the topic from that flow of MirrorMaker 2, or add the flow's offsets topic to the plan".to_owned()
            }
            ResponseError::PolicyViolation if is_own => format!(
                "add {} under `sources:` in the broker configuration; if it is there, put all topics of the transaction into one family",
                link.source.name
            ),
            ResponseError::PolicyViolation => "put all topics of the transaction into one family".to_owned(),
            ResponseError::TopicAuthorizationFailed
            | ResponseError::ClusterAuthorizationFailed
            | ResponseError::TransactionalIdAuthorizationFailed => {
                "grant the client and the broker what `towpath plan permissions` prints".to_owned()
            }
            _ => "correct the records or the topic's configs".to_owned(),
        };
        let duration = if may_be_harmless(code) { "a minute" } else { "15 minutes" };
        let sentence = format!(
            "the target rejected writes of {} to {} ({error:?}), so records may be on neither cluster; fix: {fix}, and have the \
             owner check the client's log for failed sends; the alarm ends {duration} after the last rejection",
            named(&Vec::from_iter(clients.iter().map(String::as_str))),
            printable(topic)
        );
        raised.add(topic, sentence, is_own);
    }
    raised
}
