//! Version 0 of the admin APIs for which Kafka 0.11 or 1.x has no other. Kafka 4 removed it (KIP-896), so the
//! `kafka-protocol` crate lacks it. A request is encoded as version 1 and rewritten. A response is rewritten
//! to version 1, and then guarded and decoded as usual.

use kafka_protocol::messages::ApiKey;

use self::Part::{
    AddedPattern, AddedSynonyms, ConfigResource, Fixed, IsDefault, List, Removed, RemovedPattern, Rest, Text,
};

const PATTERN_ANY: u8 = 1;
const PATTERN_LITERAL: u8 = 3;
const RESOURCE_TOPIC: u8 = 2;
const SOURCE_TOPIC: u8 = 1;
const SOURCE_STATIC_BROKER: u8 = 4;
const SOURCE_DEFAULT: u8 = 5;

/// Consecutive fields of a message, and how they are rewritten.
pub(super) enum Part {
    Fixed(usize),
    Text,
    List(&'static [Part]),
    Rest,
    /// A flag that version 0 lacks.
    Removed,
    /// All ACLs of version 0 are literal (KIP-290).
    RemovedPattern,
    AddedPattern,
    /// The resource type, on which the meaning of the following `IsDefault` parts depends.
    ConfigResource,
    /// Becomes `config_source` (KIP-226).
    IsDefault,
    AddedSynonyms,
}

pub(super) struct Layouts {
    pub request: &'static [Part],
    pub response: &'static [Part],
}

/// `None` if the crate handles this version.
pub(super) fn layouts(api_key: i16, version: i16) -> Option<Layouts> {
    const ACL: &[Part] = &[Fixed(1), Text, RemovedPattern, Text, Text, Fixed(2)];
    const DELETED_ACL: &[Part] = &[Fixed(2), Text, Fixed(1), Text, AddedPattern, Text, Text, Fixed(2)];
    const RESOURCE_ACLS: &[Part] = &[Fixed(1), Text, AddedPattern, List(&[Text, Text, Fixed(2)])];
    const CONFIG: &[Part] = &[Text, Text, Fixed(1), IsDefault, Fixed(1), AddedSynonyms];
    Some(match ApiKey::try_from(api_key).ok().filter(|_| version == 0)? {
        ApiKey::DescribeAcls => Layouts { request: ACL, response: &[Fixed(6), Text, List(RESOURCE_ACLS)] },
        ApiKey::CreateAcls => Layouts { request: &[List(ACL)], response: &[Rest] },
        ApiKey::DeleteAcls => Layouts {
            request: &[List(ACL)],
            response: &[Fixed(4), List(&[Fixed(2), Text, List(DELETED_ACL)])],
        },
        ApiKey::DescribeConfigs => Layouts {
            request: &[List(&[Fixed(1), Text, List(&[Text])]), Removed],
            response: &[Fixed(4), List(&[Fixed(2), Text, ConfigResource, Text, List(CONFIG)])],
        },
        ApiKey::DescribeLogDirs => Layouts { request: &[Rest], response: &[Rest] },
        _ => return None,
    })
}

pub(super) fn rewrite(layout: &[Part], input: &[u8]) -> Result<Vec<u8>, &'static str> {
    let mut rewriter = Rewriter { input, output: Vec::with_capacity(input.len()), is_topic: false };
    rewriter.parts(layout)?;
    Ok(rewriter.output)
}

struct Rewriter<'a> {
    input: &'a [u8],
    output: Vec<u8>,
    is_topic: bool,
}

impl<'a> Rewriter<'a> {
    fn parts(&mut self, parts: &[Part]) -> Result<(), &'static str> {
        for part in parts {
            match part {
                Fixed(length) => _ = self.copy(*length)?,
                Rest => _ = self.copy(self.input.len())?,
                Text => _ = self.length(2).and_then(|length| self.copy(length))?,
                // Each element consumes input, so a wrong count ends at the end of the message.
                List(element) => (0..self.length(4)?).try_for_each(|_| self.parts(element))?,
                Removed => _ = self.take(1)?,
                RemovedPattern => {
                    if !matches!(self.take(1)?, [PATTERN_ANY | PATTERN_LITERAL]) {
                        return Err("the cluster has no prefixed ACLs");
                    }
                }
                AddedPattern => self.output.push(PATTERN_LITERAL),
                ConfigResource => self.is_topic = self.copy(1)? == [RESOURCE_TOPIC],
                IsDefault => {
                    let source = match self.take(1)? {
                        [0] if self.is_topic => SOURCE_TOPIC,
                        [0] => SOURCE_STATIC_BROKER,
                        _ => SOURCE_DEFAULT,
                    };
                    self.output.push(source);
                }
                AddedSynonyms => self.output.extend(0_i32.to_be_bytes()),
            }
        }
        Ok(())
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], &'static str> {
        self.input.split_off(..length).ok_or("the message is truncated")
    }

    fn copy(&mut self, length: usize) -> Result<&'a [u8], &'static str> {
        self.take(length).inspect(|bytes| self.output.extend_from_slice(bytes))
    }

    /// Copies a signed length of `width` bytes. Null counts as 0.
    fn length(&mut self, width: usize) -> Result<usize, &'static str> {
        Ok(match self.copy(width)? {
            [0x80..=0xff, ..] => 0,
            bytes => bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)),
        })
    }
}
