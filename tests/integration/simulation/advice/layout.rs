//! The topics and applications that a seed chooses. Only `discover` divides them into families.

use std::sync::LazyLock;

use crate::estate::{Group, Kind, Protocol};
use crate::seed::{below, choose, is_named, one_in};

const PARTS: [Part; 5] =
    [Part::Chain, Part::SharedTopic, Part::DeadLetters, Part::BatchJobs, Part::IdleFamily];

pub static LAYOUT: LazyLock<Layout> = LazyLock::new(Layout::choose);

#[derive(Debug)]
pub struct Layout {
    pub topics: Vec<&'static str>,
    pub applications: Vec<Application>,
    pub age: Age,
    pub pace: Pace,
    pub ending: Ending,
    pub review: Review,
    /// The topic of a producer that has no owner, and writes rarely to the source.
    pub forgotten_producer: Option<&'static str>,
    /// The group of an old instance that starts on the source after `complete`.
    pub forgotten_consumer: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    /// Each application writes the input of the next one.
    Chain,
    /// Two groups read one topic, and may write one output.
    SharedTopic,
    /// Two groups read one topic, and only the first writes its dead-letter topic.
    DeadLetters,
    BatchJobs,
    IdleFamily,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Oversight {
    NobodyForgotten,
    ForgottenProducer,
    ForgottenConsumer,
    BothForgotten,
}

/// The age of each topic's first records, which decides the quiet period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Age {
    NewTopics,
    ThreeDays,
}

/// How long obedient owners take to act.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    QuickTeams,
    UnevenTeams,
    /// The owners of the groups without an output act more than `pause_max` after the others.
    SlowReaders,
}

/// For which groups the lead adds the dead-letter topic to `writes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Review {
    ProposedPlans,
    WriterListed,
    /// Only one of them writes the topic, but version 0.6 proposed this plan.
    BothListed,
}

/// Whether the lead completes a family while its owners are still hasty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    PatientLead,
    EagerLead,
}

#[derive(Debug)]
pub struct Application {
    pub name: &'static str,
    pub role: Role,
    /// A job runs at intervals, and has no instance in between.
    pub is_job: bool,
}

#[derive(Debug)]
pub enum Role {
    Consumer(Group),
    Producer { topic: &'static str },
}

impl Application {
    pub fn group(&self) -> Option<&Group> {
        match &self.role {
            Role::Consumer(group) => Some(group),
            Role::Producer { .. } => None,
        }
    }

    pub fn output(&self) -> Option<&'static str> {
        match &self.role {
            Role::Consumer(group) => group.output,
            Role::Producer { topic } => Some(topic),
        }
    }

    pub fn instances(&self) -> usize {
        self.group().map_or(1, |group| group.members)
    }
}

impl Layout {
    fn choose() -> Layout {
        let mut layout = Layout {
            topics: Vec::new(),
            applications: Vec::new(),
            age: choose(&[Age::NewTopics, Age::ThreeDays]),
            pace: choose(&[Pace::QuickTeams, Pace::UnevenTeams, Pace::UnevenTeams, Pace::SlowReaders]),
            ending: choose(&[Ending::PatientLead, Ending::PatientLead, Ending::EagerLead]),
            review: choose(&[
                Review::ProposedPlans,
                Review::ProposedPlans,
                Review::WriterListed,
                Review::BothListed,
            ]),
            forgotten_producer: None,
            forgotten_consumer: None,
        };
        let mut parts: Vec<Part> = PARTS.into_iter().filter(is_named).collect();
        if parts.is_empty() {
            parts = (0..=below(3)).map(|_| choose(&PARTS)).collect();
        }
        // The chain comes last, because it may begin at a topic of another part.
        for part in PARTS.into_iter().rev().filter(|part| parts.contains(part)) {
            layout.add(part);
        }
        use Oversight::*;
        let forgotten = choose(&[NobodyForgotten, ForgottenProducer, ForgottenConsumer, BothForgotten]);
        if matches!(forgotten, ForgottenProducer | BothForgotten) {
            layout.forgotten_producer = Some(choose(&layout.topics));
        }
        let groups: Vec<&'static str> = layout.groups().map(|group| group.name).collect();
        if matches!(forgotten, ForgottenConsumer | BothForgotten) && !groups.is_empty() {
            layout.forgotten_consumer = Some(choose(&groups));
        }
        layout
    }

    fn add(&mut self, part: Part) {
        match part {
            Part::IdleFamily => {
                self.add_topic("archive");
                if one_in(2) {
                    self.add_consumer("auditor", "archive", None);
                }
            }
            Part::BatchJobs => {
                self.add_producer("importer", "invoices").is_job = true;
                self.add_consumer("exporter", "invoices", None).is_job = true;
            }
            Part::DeadLetters => {
                self.add_producer("checkout", "orders.v1");
                self.add_consumer("billing", "orders.v1", Some("orders.v1.DLT"));
                self.add_consumer("shipping", "orders.v1", None);
                if one_in(4) {
                    self.add_consumer("support", "orders.v1.DLT", None);
                }
            }
            Part::SharedTopic => {
                self.add_producer("website", "clicks");
                if one_in(2) {
                    self.add_producer("mobile", "clicks");
                }
                let output = choose(&[None, Some("reports")]);
                self.add_consumer("ranker", "clicks", output);
                self.add_consumer("counter", "clicks", output);
            }
            Part::Chain => {
                let mut input = "views";
                if self.topics.is_empty() || one_in(2) {
                    self.add_producer("tracker", input);
                } else {
                    input = choose(&self.topics);
                }
                self.add_consumer("enricher", input, Some("profiles"));
                let output = choose(&[None, Some("scores")]);
                self.add_consumer("scorer", "profiles", output);
                if let Some(output) = output {
                    self.add_consumer("notifier", output, None);
                }
            }
        }
    }

    fn add_topic(&mut self, topic: &'static str) {
        if !self.topics.contains(&topic) {
            self.topics.push(topic);
        }
    }

    fn add_producer(&mut self, name: &'static str, topic: &'static str) -> &mut Application {
        self.add_application(name, Role::Producer { topic })
    }

    fn add_consumer(
        &mut self,
        name: &'static str,
        topic: &'static str,
        output: Option<&'static str>,
    ) -> &mut Application {
        let protocol = choose(&[Protocol::Eager, Protocol::Cooperative, Protocol::Kip848]);
        let members = choose(&[1, 1, 2]);
        // The plan decides the family, and whether the group is held or forwarded. The members notice neither.
        let group = Group { name, family: "", topic, output, kind: Kind::Held, protocol, members };
        self.add_application(name, Role::Consumer(group))
    }

    fn add_application(&mut self, name: &'static str, role: Role) -> &mut Application {
        let application = Application { name, role, is_job: false };
        if let Some(output) = application.output() {
            self.add_topic(output);
        }
        self.applications.push(application);
        self.applications.last_mut().unwrap()
    }

    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.applications.iter().filter_map(Application::group)
    }
}
