//! Filters, sorts, and paginates the DataNodes shown in the web UI.

use hadal_proto::admin::{DatanodeState, DatanodeStatus};
use serde::Deserialize;
use std::cmp::Ordering;

/// The maximum number of DataNodes in one response.
const ROWS_MAX: usize = 200;

/// The query parameters sent by the web UI.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Query {
    /// Space-separated substrings, each of which must appear in the name, address, rack, or state.
    search: String,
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

/// Ranks how urgently a DataNode needs attention. Higher values sort first.
fn urgency(node: &DatanodeStatus) -> u8 {
    match node.state {
        DatanodeState::Dead => 6,
        DatanodeState::Refused => 5,
        DatanodeState::Stale => 4,
        _ if node.failed_volumes > 0 => 3,
        DatanodeState::Live => 0,
        _ => 1,
    }
}

impl Query {
    /// Returns one page of matching DataNodes and the total number of matches.
    pub(crate) fn select<'n>(
        &self,
        nodes: &'n [DatanodeStatus],
    ) -> (Vec<&'n DatanodeStatus>, usize) {
        let search = self.search.to_lowercase();
        let words: Vec<&str> = search.split_whitespace().collect();
        let matches = |node: &&DatanodeStatus| {
            let address = node.address.to_string();
            let fields = [&*node.name, &address, &node.rack, node.state.name()];
            words.iter().all(|word| {
                let mut fields = fields.iter();
                fields.any(|field| field.to_lowercase().contains(word))
            })
        };
        let mut found: Vec<&DatanodeStatus> = nodes.iter().filter(matches).collect();
        found.sort_by(|a, b| {
            let order = self.compare(a, b);
            let order = if self.descending {
                order.reverse()
            } else {
                order
            };
            order.then_with(|| natural_cmp(&a.name, &b.name))
        });
        let count = found.len();
        let rows = self.rows.unwrap_or(ROWS_MAX).min(ROWS_MAX);
        (
            found.into_iter().skip(self.from).take(rows).collect(),
            count,
        )
    }

    fn compare(&self, a: &DatanodeStatus, b: &DatanodeStatus) -> Ordering {
        match self.sort {
            Column::State => urgency(b).cmp(&urgency(a)),
            Column::Name => natural_cmp(&a.name, &b.name),
            Column::Used => used_fraction(a).total_cmp(&used_fraction(b)),
            Column::Blocks => a.space().blocks.cmp(&b.space().blocks),
            Column::Contact => a.last_contact_ms.cmp(&b.last_contact_ms),
            Column::Streams => a.streams.cmp(&b.streams),
        }
    }
}

/// Compares names by the value of their numeric suffix, so that `dn2` sorts before `dn10`.
fn natural_cmp(a: &str, b: &str) -> Ordering {
    fn split(name: &str) -> (&str, u128) {
        let digits = name.bytes().rev().take_while(u8::is_ascii_digit).count();
        let (word, number) = name.split_at(name.len() - digits);
        (word, number.parse().unwrap_or(0))
    }
    split(a).cmp(&split(b)).then_with(|| a.cmp(b))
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
