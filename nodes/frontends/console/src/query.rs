//! Filters, sorts, and paginates the DataNodes shown in the web UI.

use hadal_proto::admin::{DatanodeState, DatanodeStatus};
use hadal_proto::nodes::Health;
use serde::Deserialize;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The maximum number of DataNodes in one response.
const ROWS_MAX: usize = 200;

/// The query parameters sent by the web UI.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Query {
    /// Space-separated substrings, each of which must appear in the name, host, address, rack,
    /// version or one of the [`conditions`].
    search: String,
    /// One of the [`conditions`]. This filter and the next two must match exactly.
    state: Option<String>,
    rack: Option<String>,
    version: Option<String>,
    /// Comma-separated data addresses, as in the locations of a file's blocks.
    addresses: Option<String>,
    sort: Column,
    descending: bool,
    from: usize,
    rows: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Column {
    /// DataNodes that need attention come first.
    #[default]
    State,
    Name,
    Rack,
    Version,
    Used,
    Blocks,
    Contact,
    Streams,
}

/// Returns the fraction of a DataNode's replica space that is in use.
fn used_fraction(node: &DatanodeStatus) -> f64 {
    let space = node.space();
    match space.used + space.remaining {
        0 => 0.0,
        usable => space.used as f64 / usable as f64,
    }
}

/// Returns a DataNode's state, followed by anything else that is wrong with it.
pub(crate) fn conditions(node: &DatanodeStatus) -> impl Iterator<Item = &'static str> + use<> {
    let all = [
        Some(hadal_health::checks::label(node.state)),
        node.health
            .filter(|it| matches!(it, Health::Silent | Health::Overdue))
            .map(Health::label),
        (node.failed_volumes > 0).then_some("failed volumes"),
        (!node.impairments.is_empty()).then_some("impaired"),
        (!node.slow.is_empty()).then_some("slow"),
    ];
    all.into_iter().flatten()
}

/// Ranks how urgently a DataNode needs attention. Higher values sort first.
fn urgency(node: &DatanodeStatus) -> u8 {
    match node.state {
        DatanodeState::Dead => 6,
        DatanodeState::Refused => 5,
        DatanodeState::Stale => 4,
        _ if node.health == Some(Health::Silent) => 4,
        _ if node.failed_volumes > 0 || !node.impairments.is_empty() => 3,
        _ if !node.slow.is_empty() => 2,
        DatanodeState::Live => 0,
        _ => 1,
    }
}

impl Query {
    /// Returns one page of matching DataNodes and the total number of matches.
    pub(crate) fn select<'n>(
        &self,
        nodes: impl IntoIterator<Item = &'n DatanodeStatus>,
    ) -> (Vec<&'n DatanodeStatus>, usize) {
        let search = self.search.to_lowercase();
        let words: Vec<&str> = search.split_whitespace().collect();
        let addresses: Option<BTreeSet<&str>> =
            self.addresses.as_ref().map(|it| it.split(',').collect());
        let has_address = |node: &DatanodeStatus| {
            let wanted = addresses.as_ref();
            wanted.is_none_or(|it| it.contains(&*node.address.to_string()))
        };
        let found = nodes
            .into_iter()
            .filter(|it| self.passes_filters(it) && has_address(it) && contains_all(it, &words));
        let mut found: Vec<&DatanodeStatus> = found.collect();
        if self.descending {
            found.sort_by_cached_key(|it| (Reverse(self.key(it)), natural_key(&it.name)));
        } else {
            found.sort_by_cached_key(|it| (self.key(it), natural_key(&it.name)));
        }
        let count = found.len();
        let rows = self.rows.unwrap_or(ROWS_MAX).min(ROWS_MAX);
        (
            found.into_iter().skip(self.from).take(rows).collect(),
            count,
        )
    }

    fn passes_filters(&self, node: &DatanodeStatus) -> bool {
        let has_condition = |wanted: &str| conditions(node).any(|it| it == wanted);
        self.state.as_deref().is_none_or(has_condition)
            && self.rack.as_ref().is_none_or(|it| *it == node.rack)
            && self.version.as_ref().is_none_or(|it| *it == node.software)
    }

    fn key(&self, node: &DatanodeStatus) -> SortKey {
        match self.sort {
            Column::State => SortKey::Number((u8::MAX - urgency(node)).into()),
            Column::Name => natural_key(&node.name),
            Column::Rack => natural_key(&node.rack),
            Column::Version => natural_key(&node.software),
            // Floats that are not negative sort like their bits.
            Column::Used => SortKey::Number(used_fraction(node).to_bits()),
            Column::Blocks => SortKey::Number(node.space().blocks),
            Column::Contact => SortKey::Number(node.last_contact_ms),
            Column::Streams => SortKey::Number(node.streams.into()),
        }
    }
}

/// Returns whether each of the lowercase `words` occurs in one of a DataNode's fields.
fn contains_all(node: &DatanodeStatus, words: &[&str]) -> bool {
    if words.is_empty() {
        return true;
    }
    let address = node.address.to_string();
    let fields = [
        &*node.name,
        &node.host_name,
        &address,
        &node.rack,
        &node.software,
    ];
    let mut text = fields.join(" ").to_lowercase();
    text.extend(conditions(node).flat_map(|it| [" ", it]));
    words.iter().all(|word| text.contains(word))
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SortKey {
    Number(u64),
    Text(Vec<u8>),
}

/// Prefixes each run of digits with its length, so that `dn2` sorts before `dn10`.
fn natural_key(text: &str) -> SortKey {
    let mut key = Vec::with_capacity(2 * text.len());
    for run in text
        .as_bytes()
        .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit())
    {
        if run[0].is_ascii_digit() {
            key.push(u8::try_from(run.len()).unwrap_or(u8::MAX));
        }
        key.extend(run);
    }
    SortKey::Text(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::namenode::tests::datanode;

    fn names(query: &Query, nodes: &[DatanodeStatus]) -> Vec<String> {
        let (found, _) = query.select(nodes);
        found.into_iter().map(|node| node.name.clone()).collect()
    }

    #[test]
    fn default_order_is_urgency_then_natural_name() {
        let nodes = [
            datanode("dn10", "live"),
            datanode("dn2", "live"),
            datanode("dn7", "dead"),
            datanode("dn3", "decommissioning"),
        ];
        let found = names(&Query::default(), &nodes);
        assert_eq!(found, ["dn7", "dn3", "dn2", "dn10"]);
    }

    #[test]
    fn all_words_must_match() {
        let nodes = [datanode("dn1", "live"), datanode("dn2", "dead")];
        let search = |search: &str| {
            let query = Query {
                search: search.into(),
                ..Query::default()
            };
            names(&query, &nodes)
        };
        assert_eq!(search("DN dead"), ["dn2"]);
        assert_eq!(search("dn1 dead"), Vec::<String>::new());
    }

    #[test]
    fn racks_and_versions_sort_by_value_and_filter_exactly() {
        let nodes = [
            ("a", "/r10", "0.9.1"),
            ("b", "/r1", "0.10.0"),
            ("c", "/r2", "0.9.1"),
        ];
        let nodes = nodes.map(|(name, rack, software)| DatanodeStatus {
            rack: rack.into(),
            software: software.into(),
            ..datanode(name, "live")
        });
        for (query, expected) in [
            ("sort=rack", "bca"),
            ("sort=version&descending=true", "bac"),
            ("rack=/r1", "b"),
            ("version=0.9.1&state=live", "ac"),
            ("search=0.10", "b"),
            ("state=dead", ""),
        ] {
            let uri = format!("/?{query}").parse().unwrap();
            let parsed = axum::extract::Query::<Query>::try_from_uri(&uri).unwrap();
            assert_eq!(names(&parsed.0, &nodes).concat(), expected, "{query}");
        }
    }

    #[test]
    fn long_lists_are_paginated() {
        let nodes: Vec<_> = (0..1000)
            .map(|n| datanode(&format!("dn{n}"), "live"))
            .collect();
        let query = Query {
            from: 990,
            ..Query::default()
        };
        let (found, count) = query.select(&nodes);
        assert_eq!((found.len(), count), (10, 1000));
        assert_eq!(Query::default().select(&nodes).0.len(), ROWS_MAX);
    }
}
