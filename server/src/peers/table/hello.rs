//! The handshake: the first frame of each side of a connection. It names the sender, its cluster,
//! and its versions of the protocol. The side that dialled sends first. Nothing else is sent before
//! both frames have been checked.

use crate::identity::Cluster;
use crate::peers::members::Member;
use meridian_core::base::codec::Encode as _;
use meridian_core::base::id::{NodeId, OriginId};
use meridian_core::base::name::ShardCount;
use meridian_core::base::version::{FORMAT, Version, VersionNotice};
use quinn::VarInt;
use ring::hmac;
use serde::{Deserialize, Serialize};

/// The newest version of the protocol.
const PROTOCOL: u16 = 5;
/// The protocol of the previous release. A node supports it until the version switch.
pub(in crate::peers) const PROTOCOL_PREVIOUS: u16 = 4;
/// Maximum bytes of a hello. A longer one ends the connection.
pub(in crate::peers) const HELLO_BYTES_MAX: usize = 16 << 10;

/// The first frame, as JSON. Fields that a later version adds are ignored.
#[derive(Debug, Deserialize, Serialize)]
pub(in crate::peers) struct Hello {
    /// First and last version of the protocol that the sender supports.
    versions: (u16, u16),
    /// Proof that the sender knows the cluster's secret: the HMAC-SHA256 of `meridian hello` and
    /// the sender's id, in hexadecimal digits.
    proof: String,
    /// Number of shards.
    shards: u16,
    /// True if the cluster is older than hash tags.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    untagged: bool,
    /// Origin of the sender's current run, in hexadecimal digits.
    run: String,
    /// Entry of the sender in the member list.
    pub(in crate::peers) member: Member,
    /// Name of the sender's build.
    build: Option<String>,
    /// The sender's encoded [`VersionNotice`] for protocol 4, if it supports that.
    version: Option<Vec<u8>>,
    /// The same for protocol 5. A node of protocol 4 cannot decode its formats.
    version_5: Option<Vec<u8>>,
}

/// The content of a valid hello.
#[derive(Debug, PartialEq)]
pub(in crate::peers) struct Greeting {
    pub(in crate::peers) member: Member,
    pub(in crate::peers) run: OriginId,
    pub(in crate::peers) build: Build,
    pub(in crate::peers) notice: VersionNotice,
}

/// The program that a node runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Build {
    /// Its version, with the newest data format that it reads.
    pub name: Option<String>,
    /// The newest version of the protocol that it has in common with this node.
    pub protocol: u16,
}

impl Build {
    pub(in crate::peers) fn own() -> Build {
        Build { name: Some(format!("{}+format.{FORMAT}", env!("CARGO_PKG_VERSION"))), protocol: PROTOCOL }
    }
}

/// Returns the oldest version of the protocol that a node supports.
pub(in crate::peers) fn protocol_min(version: Version) -> u16 {
    if version.has_format(FORMAT) { PROTOCOL } else { PROTOCOL_PREVIOUS }
}

/// True if the sender of a hello supports only later versions of the protocol than this node.
pub(in crate::peers) fn is_too_new(hello: &[u8]) -> bool {
    serde_json::from_slice::<Hello>(hello).is_ok_and(|hello| hello.versions.0 > PROTOCOL)
}

/// The reason why a connection is closed, which is sent to the other side. The numbers are part of
/// the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::peers) enum CloseReason {
    /// The node is stopping.
    Stopping = 1,
    /// The two nodes use another connection.
    Replaced = 2,
    /// Another process with the peer's name is connected.
    NameInUse = 3,
    /// The clusters' secrets differ.
    OtherSecret = 4,
    /// The two nodes support no common version of the protocol.
    NoCommonVersion = 5,
    /// The certificate belongs to another node.
    OtherIdentity = 6,
    /// The numbers of shards differ.
    OtherShards = 7,
    /// A frame has invalid content.
    Invalid = 8,
    /// The peer was silent for too long.
    Silent = 9,
    /// Only one of the nodes hashes tags. It takes the hash of the other one if it is empty.
    OtherHash = 10,
    /// The nodes belong to two clusters, of which only one has made the version switch.
    OtherVersion = 11,
    /// The peer's certificate is revoked, or its authority is no longer trusted.
    Untrusted = 12,
}

impl CloseReason {
    pub(in crate::peers) const ALL: [CloseReason; 12] = [
        CloseReason::Stopping,
        CloseReason::Replaced,
        CloseReason::NameInUse,
        CloseReason::OtherSecret,
        CloseReason::NoCommonVersion,
        CloseReason::OtherIdentity,
        CloseReason::OtherShards,
        CloseReason::Invalid,
        CloseReason::Silent,
        CloseReason::OtherHash,
        CloseReason::OtherVersion,
        CloseReason::Untrusted,
    ];

    pub(in crate::peers) fn code(self) -> VarInt {
        VarInt::from_u32(self as u32)
    }

    /// Returns the reason as text, for the other side's log.
    pub(in crate::peers) fn text(self) -> &'static str {
        match self {
            CloseReason::Stopping => "the node is stopping",
            CloseReason::Replaced => "replaced by another connection",
            CloseReason::NameInUse => "another process with this node's name is connected",
            CloseReason::OtherSecret => "different cluster secrets",
            CloseReason::NoCommonVersion => {
                "no common version of the protocol: upgrade the older node, which then hands over its writes. \
                 Only if its cluster still has data format 9 or earlier, stop all nodes and upgrade them, or first \
                 let the release 0.2.0 switch them to format 10, without --hold-version"
            }
            CloseReason::OtherIdentity => "the certificate belongs to another node",
            CloseReason::Untrusted => "the certificate is revoked or no longer trusted",
            CloseReason::OtherShards => "different numbers of shards",
            CloseReason::Invalid => "invalid data",
            CloseReason::Silent => "no packets for too long",
            CloseReason::OtherHash => "one cluster is older than hash tags: only an empty node can join it",
            CloseReason::OtherVersion => {
                "two clusters with different data formats: finish the upgrade of the older one, or start the new \
                 node on an empty directory with --join. A node of 0.2.0 that still has data format 9 must switch to \
                 format 10 first: start it without --hold-version, or upgrade it"
            }
        }
    }
}

/// The node's values that both sides compare in the handshake.
pub(in crate::peers) struct Handshake {
    pub(in crate::peers) cluster: Cluster,
    pub(in crate::peers) shards: ShardCount,
    pub(in crate::peers) run: OriginId,
}

impl Handshake {
    /// Returns this node's hello.
    pub(in crate::peers) fn hello(&self, own: &Member, notice: VersionNotice) -> Vec<u8> {
        let hello = Hello {
            versions: (protocol_min(notice.version), PROTOCOL),
            proof: self.proof(own.node()).iter().map(|byte| format!("{byte:02x}")).collect(),
            shards: self.shards.get(),
            untagged: !self.shards.hashes_tags(),
            run: format!("{:x}", self.run.0),
            member: own.clone(),
            build: Build::own().name,
            version: notice.for_previous_release().map(|notice| notice.to_bytes()),
            version_5: Some(notice.to_bytes()),
        };
        serde_json::to_vec(&hello).expect("strings and numbers are serializable")
    }

    /// Checks the hello of a peer, whose id is known from its certificate. `own` is the version of
    /// this node's data.
    ///
    /// # Errors
    /// The reason to close the connection.
    pub(in crate::peers) fn check(
        &self,
        peer: NodeId,
        bytes: &[u8],
        own: Version,
    ) -> Result<Greeting, CloseReason> {
        let hello: Hello = serde_json::from_slice(bytes).map_err(|_| CloseReason::Invalid)?;
        let protocol = hello.versions.1.min(PROTOCOL);
        if protocol < hello.versions.0.max(protocol_min(own)) {
            return Err(CloseReason::NoCommonVersion);
        }
        if hello.member.node() != peer || !hello.member.is_valid(&self.cluster) {
            return Err(CloseReason::OtherIdentity);
        }
        let proof: String = self.proof(peer).iter().map(|byte| format!("{byte:02x}")).collect();
        if proof != hello.proof {
            return Err(CloseReason::OtherSecret);
        }
        if hello.shards != self.shards.get() {
            return Err(CloseReason::OtherShards);
        }
        if hello.untagged == self.shards.hashes_tags() {
            return Err(CloseReason::OtherHash);
        }
        let run = u64::from_str_radix(&hello.run, 16).map_err(|_| CloseReason::Invalid)?;
        let notice = if protocol == PROTOCOL_PREVIOUS { hello.version } else { hello.version_5 };
        let notice =
            VersionNotice::from_bytes(&notice.unwrap_or_default()).map_err(|_| CloseReason::Invalid)?;
        if notice.version.is_too_old() {
            return Err(CloseReason::NoCommonVersion);
        }
        let build = Build { name: hello.build, protocol };
        Ok(Greeting { member: hello.member, run: OriginId(run), build, notice })
    }

    fn proof(&self, node: NodeId) -> Vec<u8> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.cluster.secret);
        let mut message = b"meridian hello".to_vec();
        message.extend_from_slice(&node.0.to_be_bytes());
        hmac::sign(&key, &message).as_ref().to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_api::cluster::Role;
    use meridian_core::base::version::FORMAT_PREVIOUS;
    use uuid::Uuid;

    const BEFORE: Version = Version::of(FORMAT_PREVIOUS);
    const AFTER: Version = Version::of(FORMAT);

    fn notice(version: Version) -> VersionNotice {
        VersionNotice { version, format_max: FORMAT, founder: OriginId(3) }
    }

    fn handshake(secret: u8) -> Handshake {
        let cluster = Cluster { id: Uuid::from_u128(5), secret: [secret; 32] };
        Handshake { cluster, shards: ShardCount::DEFAULT, run: OriginId(77) }
    }

    fn member(handshake: &Handshake, name: &str) -> Member {
        let id = Uuid::from_u128(handshake.cluster.node_id(name).0);
        let region = "eu".into();
        Member { name: name.into(), id, region, role: Role::Data, address: "127.0.0.1:1".into(), version: 1 }
    }

    #[test]
    fn a_hello_is_accepted_only_from_its_sender_and_in_the_same_cluster() {
        let ours = handshake(1);
        let n1 = member(&ours, "n1");
        let hello = ours.hello(&n1, notice(BEFORE));
        let greeting =
            Greeting { member: n1.clone(), run: OriginId(77), build: Build::own(), notice: notice(BEFORE) };
        assert_eq!(ours.check(n1.node(), &hello, BEFORE), Ok(greeting));
        assert_eq!(ours.check(NodeId(1), &hello, BEFORE), Err(CloseReason::OtherIdentity));
        let later =
            Hello { versions: (PROTOCOL + 1, PROTOCOL + 1), ..serde_json::from_slice(&hello).unwrap() };
        assert!(is_too_new(&serde_json::to_vec(&later).unwrap()) && !is_too_new(&hello));
        assert_eq!(handshake(2).check(n1.node(), &hello, BEFORE), Err(CloseReason::OtherSecret));
        let other_shards = Handshake { shards: ShardCount::new(16).unwrap(), ..handshake(1) };
        assert_eq!(other_shards.check(n1.node(), &hello, BEFORE), Err(CloseReason::OtherShards));
        assert_eq!(ours.check(n1.node(), b"{}", BEFORE), Err(CloseReason::Invalid));
    }

    #[test]
    fn protocol_4_is_supported_until_the_switch() {
        let ours = handshake(1);
        let n1 = member(&ours, "n1");
        let hello = |version| String::from_utf8(ours.hello(&n1, notice(version))).unwrap();
        assert!(hello(BEFORE).contains("[4,5]") && hello(AFTER).contains("[5,5]"));
        let agreed = |hello: &str, own| {
            let greeting = ours.check(n1.node(), hello.as_bytes(), own)?;
            Ok((greeting.build.protocol, greeting.notice))
        };
        let with = |versions| hello(BEFORE).replace("[4,5]", versions);
        let previous = notice(BEFORE).for_previous_release().unwrap();
        assert_eq!(agreed(&with("[4,4]"), BEFORE), Ok((4, previous)));
        assert_eq!(agreed(&with("[4,4]"), AFTER), Err(CloseReason::NoCommonVersion));
        // A node of 0.2.0 offers protocols 3 and 4 while it is empty, and while it has format 9.
        let unswitched = |version| agreed(&hello(version).replace("[4,5]", "[3,4]"), BEFORE);
        assert_eq!(unswitched(Version::OPEN), Ok((4, VersionNotice { version: Version::OPEN, ..previous })));
        assert_eq!(unswitched(Version::of(9)), Err(CloseReason::NoCommonVersion));
        assert_eq!(agreed(&hello(BEFORE), AFTER), Ok((5, notice(BEFORE))));
        assert_eq!(agreed(&hello(AFTER), BEFORE), Ok((5, notice(AFTER))));
        for versions in ["[2,3]", "[3,3]", "[6,7]", "[5,4]"] {
            assert_eq!(agreed(&with(versions), BEFORE), Err(CloseReason::NoCommonVersion));
        }
        let later = with("[5,6]").replacen('{', "{\"more\":1,", 1);
        assert_eq!(agreed(&later, AFTER), Ok((5, notice(BEFORE))), "fields of a later version are ignored");
    }
}
