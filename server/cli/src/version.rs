//! The lines of `meridian cluster status` about the version switch and the builds of the nodes.

use meridian_api::cluster::{ClusterVersion, NodeBuild};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The part of `/v1/cluster` about versions. Nodes of 3b63dc9 have none.
#[derive(Default, Deserialize)]
pub(super) struct VersionField {
    version: Option<ClusterVersion>,
}

/// Returns a line about the switch, and one for each build.
pub(super) fn describe(field: &VersionField) -> String {
    let Some(version) = &field.version else { return String::new() };
    let mut text = format!("version: data format {}", version.format);
    if !version.switched {
        let names = version.waits_for.iter().map(|name| format!("{name} ({})", reason(version, name)));
        let names = names.collect::<Vec<_>>().join(", ");
        text += "; the switch waits for ";
        text += if names.is_empty() { "a coordinator that reaches all members" } else { &names };
    }
    let mut builds: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (name, node) in &version.nodes {
        builds.entry((node.protocol, node.build.as_deref())).or_default().push(name);
    }
    for ((protocol, build), names) in builds {
        let build = build.unwrap_or("unknown");
        text += &format!("\nbuild {build}, protocol {protocol}: {}", names.join(", "));
    }
    text + "\n"
}

/// Returns the reason why the switch waits for a node.
fn reason(version: &ClusterVersion, name: &str) -> &'static str {
    let is_behind = |node: &NodeBuild| version.nodes.values().any(|other| other.protocol > node.protocol);
    match version.nodes.get(name) {
        None => "not connected",
        Some(node) if is_behind(node) => "not upgraded",
        Some(_) => "--hold-version",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_says_why_the_switch_waits_for_each_member() {
        let text = |json| describe(&serde_json::from_str(json).unwrap());
        let mixed = r#"{"version":{"format":10,"switched":false,"waits_for":["n1","n2","n3"],"nodes":{
            "n1":{"build":"b","protocol":5},"n2":{"build":"a","protocol":4},"n4":{"build":"b","protocol":5}}}}"#;
        assert_eq!(
            text(mixed),
            "version: data format 10; the switch waits for n1 (--hold-version), n2 (not upgraded), n3 (not connected)\n\
             build a, protocol 4: n2\nbuild b, protocol 5: n1, n4\n"
        );
        assert_eq!(text("{}"), "", "the answer of 3b63dc9");
    }
}
