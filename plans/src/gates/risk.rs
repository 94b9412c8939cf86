//! What `--accept GATE` can override. Each name has one meaning: a whole gate, or one finding of a gate or of
//! a command.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use self::GatedCommand::{
    Cancel, Complete, CompleteGroup, Connectors, CopyDirectWrites, Cutover, CutoverProducers, Link, Resume,
    Rollback, RollbackProducers, TableMove, TableRemove, TableResume,
};
use super::{GateName, shell_word};

/// A risk that a person can accept. [`RISKS`] has a row for each variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    OpenTarget,
    MembersReady,
    OrderlyStop,
    Access,
    FencedProducers,
    StrandedTransactions,
    Memberless,
    ExactlyOnce,
    Schemas,
    SinkOffsets,
    Strimzi,
    Readiness,
    DirectWriters,
    Capacity,
    Kafkajs,
    Durability,
    Strays,
    DualWrites,
    NoStop,
    Unplanned,
    Unlisted,
    Reader,
    SourceLost,
    Unmoved,
    Diff,
    Loss,
    Recreated,
    Tables,
    Gap,
    Unerased,
}

/// A command that takes `--accept`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GatedCommand {
    /// Also `migrate`, for the plans that it links.
    Link,
    Cutover,
    Rollback,
    CutoverProducers,
    RollbackProducers,
    Connectors,
    CompleteGroup,
    Complete,
    Resume,
    Cancel,
    CopyDirectWrites,
    TableMove,
    TableResume,
    TableRemove,
}

/// How a risk is named and described, and where it applies.
#[derive(Debug)]
pub struct RiskSpec {
    pub risk: Risk,
    pub name: &'static str,
    /// The placeholder in `NAME=VALUE`, if the risk is accepted for one thing at a time.
    pub value: Option<&'static str>,
    /// The gate that no longer counts. `None` if the code that reports the finding applies the risk.
    pub gate: Option<GateName>,
    pub commands: &'static [GatedCommand],
    /// What may happen. It contains the placeholder, if there is one.
    pub consequence: &'static str,
}

const MOVES: &[GatedCommand] = &[Cutover, Rollback, CutoverProducers, RollbackProducers];

/// Every name of `--accept`.
#[rustfmt::skip]
pub const RISKS: &[RiskSpec] = &[
    RiskSpec { risk: Risk::OpenTarget, name: "open-target", value: None, gate: None, commands: &[Link],
        consequence: "clients that the source rejects can read the plan's topics on the target" },
    RiskSpec { risk: Risk::MembersReady, name: "members-ready", value: None, gate: Some(GateName::MembersReady),
        commands: &[Cutover, Rollback, CutoverProducers, RollbackProducers, Complete, CompleteGroup],
        consequence: "the group may have too few consumers, or none, on the destination cluster" },
    RiskSpec { risk: Risk::OrderlyStop, name: "orderly-stop", value: None, gate: Some(GateName::OrderlyStop), commands: MOVES,
        consequence: "the uncommitted records of removed members are redelivered" },
    RiskSpec { risk: Risk::Access, name: "access", value: None, gate: None, commands: MOVES,
        consequence: "the destination cluster may deny access to the consumers" },
    RiskSpec { risk: Risk::FencedProducers, name: "fenced-producers", value: None, gate: None, commands: MOVES,
        consequence: "a held instance with a fenced producer fails at its first transaction" },
    RiskSpec { risk: Risk::StrandedTransactions, name: "stranded-transactions", value: None, gate: None, commands: &[RollbackProducers],
        consequence: "transactions that cannot be forwarded to the source fail" },
    RiskSpec { risk: Risk::Memberless, name: "memberless", value: None, gate: None, commands: MOVES,
        consequence: "records are processed twice if a consumer that uses assign() still runs" },
    RiskSpec { risk: Risk::ExactlyOnce, name: "exactly-once", value: None, gate: None, commands: MOVES,
        consequence: "a transactional application may process records twice" },
    RiskSpec { risk: Risk::Schemas, name: "schemas", value: None, gate: Some(GateName::Schemas),
        commands: &[Cutover, Rollback, CutoverProducers, RollbackProducers, Connectors, TableMove],
        consequence: "schema ids may not resolve on the destination cluster" },
    RiskSpec { risk: Risk::SinkOffsets, name: "sink-offsets", value: None, gate: None, commands: &[Connectors],
        consequence: "a sink that stores offsets outside Kafka may skip records or overwrite data" },
    RiskSpec { risk: Risk::Strimzi, name: "strimzi", value: None, gate: None, commands: &[Connectors],
        consequence: "Strimzi's operator may restart or delete the connector until its resources are changed" },
    RiskSpec { risk: Risk::Readiness, name: "readiness", value: None, gate: Some(GateName::Readiness), commands: &[CutoverProducers, Complete],
        consequence: "required domains of the scorecard do not pass" },
    RiskSpec { risk: Risk::DirectWriters, name: "direct-writers", value: None, gate: None, commands: &[CutoverProducers],
        consequence: "direct writes to the source reach the target only if you copy them" },
    RiskSpec { risk: Risk::Capacity, name: "capacity", value: None, gate: Some(GateName::Capacity), commands: &[CutoverProducers],
        consequence: "a producer may fall behind on the target, until its sends block or expire" },
    RiskSpec { risk: Risk::Kafkajs, name: "kafkajs", value: None, gate: Some(GateName::Kafkajs), commands: &[CutoverProducers],
        consequence: "a KafkaJS send that spans brokers may lose records when a broker fails" },
    RiskSpec { risk: Risk::Durability, name: "durability", value: None, gate: Some(GateName::Durability), commands: &[CutoverProducers, Complete],
        consequence: "the target may lose or delete records that the source would have kept" },
    RiskSpec { risk: Risk::Strays, name: "strays", value: None, gate: None, commands: &[Complete, Cancel],
        consequence: "direct writes remain only on the cluster that received them" },
    RiskSpec { risk: Risk::DualWrites, name: "dual-writes", value: None, gate: None, commands: &[CutoverProducers, CopyDirectWrites],
        consequence: "both clusters have the records twice that a producer wrote to both" },
    RiskSpec { risk: Risk::NoStop, name: "no-stop", value: None, gate: None, commands: &[Complete, CompleteGroup],
        consequence: "no deny ACL stops clients on the source, which blocks no command" },
    RiskSpec { risk: Risk::Unplanned, name: "unplanned", value: Some("GROUP"), gate: None, commands: &[Complete],
        consequence: "group GROUP receives no more records, and has no offsets on the target" },
    RiskSpec { risk: Risk::Unlisted, name: "unlisted", value: None, gate: None, commands: &[Complete],
        consequence: "groups that cannot be listed may remain on the source" },
    RiskSpec { risk: Risk::Reader, name: "reader", value: Some("PRINCIPAL"), gate: None, commands: &[Complete],
        consequence: "consumers of PRINCIPAL that have no group receive no more records" },
    RiskSpec { risk: Risk::SourceLost, name: "source-lost", value: None, gate: None, commands: &[Cutover, Complete],
        consequence: "the source is neither checked nor compared, and the target may lack its last records" },
    RiskSpec { risk: Risk::Unmoved, name: "unmoved", value: None, gate: None, commands: &[Complete],
        consequence: "what had not moved when the source was lost may lose records or process them twice" },
    RiskSpec { risk: Risk::Diff, name: "diff", value: None, gate: None, commands: &[CutoverProducers, Complete],
        consequence: "source and target may differ" },
    RiskSpec { risk: Risk::Loss, name: "loss", value: Some("TOPIC-PARTITION"), gate: None, commands: &[Resume],
        consequence: "the unmirrored records of TOPIC-PARTITION are lost" },
    RiskSpec { risk: Risk::Recreated, name: "recreated", value: Some("TOPIC"), gate: None, commands: &[Resume],
        consequence: "TOPIC is mirrored again from its start, and its earlier records on the target may be deleted" },
    RiskSpec { risk: Risk::Tables, name: "tables", value: None, gate: None, commands: &[Complete, Cancel],
        consequence: "a table that cannot move receives no more records" },
    RiskSpec { risk: Risk::Gap, name: "gap", value: None, gate: None, commands: &[TableMove, TableResume],
        consequence: "the table may lack or repeat records" },
    RiskSpec { risk: Risk::Unerased, name: "unerased", value: None, gate: None, commands: &[TableRemove],
        consequence: "the keys of pending erasure requests stay in the table" },
];

impl Risk {
    /// What the released option `--accept-outage` stands for.
    pub const OUTAGE: [Risk; 4] =
        [Risk::MembersReady, Risk::Access, Risk::FencedProducers, Risk::StrandedTransactions];

    pub fn spec(self) -> &'static RiskSpec {
        // Cannot panic: a variant is added together with its row.
        RISKS.iter().find(|spec| spec.risk == self).expect("every risk has a row")
    }

    /// This risk for one group or partition.
    pub fn of(self, value: impl Into<String>) -> Acceptance {
        Acceptance { risk: self, value: Some(value.into()) }
    }
}

impl RiskSpec {
    /// `NAME` or `NAME=PLACEHOLDER`.
    pub fn usage(&self) -> String {
        Acceptance { risk: self.risk, value: self.value.map(str::to_owned) }.to_string()
    }
}

impl GatedCommand {
    /// As it is typed.
    pub fn as_str(self) -> &'static str {
        match self {
            Link => "link",
            Cutover => "cutover",
            Rollback => "rollback",
            CutoverProducers => "cutover --producers",
            RollbackProducers => "rollback --producers",
            Connectors => "connectors",
            CompleteGroup => "complete --group",
            Complete => "complete",
            Resume => "resume",
            Cancel => "cancel",
            CopyDirectWrites => "strays copy",
            TableMove => "table move",
            TableResume => "table resume",
            TableRemove => "table remove",
        }
    }

    pub fn risks(self) -> impl Iterator<Item = &'static RiskSpec> {
        RISKS.iter().filter(move |spec| spec.commands.contains(&self))
    }

    /// # Errors
    /// One of the risks does not apply to this command. The evidence must not record an override that had no
    /// meaning.
    pub fn check(self, accepted: &[Acceptance]) -> Result<(), String> {
        let Some(other) = accepted.iter().find(|it| !it.risk.spec().commands.contains(&self)) else {
            return Ok(());
        };
        let names: Vec<String> = self.risks().map(RiskSpec::usage).collect();
        Err(format!(
            "{} does not apply to `{}`, which accepts: {}",
            other.option(),
            self.as_str(),
            names.join(", ")
        ))
    }
}

/// One argument of `--accept`. In JSON it is the string `NAME` or `NAME=VALUE`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Acceptance {
    pub risk: Risk,
    pub value: Option<String>,
}

impl Acceptance {
    /// The option for a shell.
    pub fn option(&self) -> String {
        format!("--accept {}", Acceptance { risk: self.risk, value: self.value.as_deref().map(shell_word) })
    }

    pub fn consequence(&self) -> String {
        let spec = self.risk.spec();
        match spec.value.zip(self.value.as_deref()) {
            Some((placeholder, value)) => spec.consequence.replace(placeholder, value),
            None => spec.consequence.to_owned(),
        }
    }
}

impl From<Risk> for Acceptance {
    fn from(risk: Risk) -> Acceptance {
        Acceptance { risk, value: None }
    }
}

impl fmt::Display for Acceptance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.risk.spec().name)?;
        self.value.iter().try_for_each(|value| write!(f, "={value}"))
    }
}

impl FromStr for Acceptance {
    type Err = String;

    fn from_str(text: &str) -> Result<Acceptance, String> {
        let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
        let Some(spec) = RISKS.iter().find(|spec| spec.name == name) else {
            let names: Vec<String> = RISKS.iter().map(RiskSpec::usage).collect();
            return Err(format!("only these can be accepted: {}", names.join(", ")));
        };
        if spec.value.is_some() == value.is_some() {
            Ok(Acceptance { risk: spec.risk, value: value.map(str::to_owned) })
        } else {
            Err(format!("write it as {}", spec.usage()))
        }
    }
}

impl TryFrom<String> for Acceptance {
    type Error = String;

    fn try_from(text: String) -> Result<Acceptance, String> {
        text.parse()
    }
}

impl From<Acceptance> for String {
    fn from(acceptance: Acceptance) -> String {
        acceptance.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_has_one_meaning() {
        for spec in RISKS {
            let parsed: Acceptance = spec.usage().parse().unwrap();
            assert_eq!((parsed.risk, parsed.risk.spec().name), (spec.risk, spec.name));
            assert!(spec.value.is_none_or(|placeholder| spec.consequence.contains(placeholder)), "{spec:?}");
        }
    }

    #[test]
    fn a_value_stays_text_and_is_required_exactly_where_it_belongs() {
        let parsed: Acceptance = "unplanned=a=b, $(c)".parse().unwrap();
        assert_eq!(parsed.option(), "--accept unplanned='a=b, $(c)'");
        for wrong in ["unplanned", "diff=views", "mirror-lag", ""] {
            assert!(wrong.parse::<Acceptance>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_command_rejects_the_risks_of_other_commands() {
        assert_eq!(Complete.check(&[Risk::Diff.into()]), Ok(()));
        assert!(Cutover.check(&[Risk::Diff.into()]).unwrap_err().contains("members-ready"));
    }
}
