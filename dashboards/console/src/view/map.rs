//! The map of a family: its writers, topics, groups and their principals in columns, and the relations
//! between them.

use std::collections::BTreeMap;

use askama::Template;
use towpath_plans::discovery::{EdgeRelation, EstateNode, FamilyEdge, NodeKind};

use super::count;

/// Ten characters of the labels' monospace font.
const TEN_CHARS_WIDTH: usize = 73;
const NODE_PADDING: usize = 10;
const NODE_HEIGHT: usize = 30;
const COLUMN_GAP: usize = 50;
/// How far a line between two nodes of one column bends out.
const BEND: usize = 30;
const ROW_STEP: usize = NODE_HEIGHT + 10;
const HEADING_HEIGHT: usize = 28;
const ROWS_MAX: usize = 12;
const LABEL_CHARS_MIN: usize = 10;
const LABEL_CHARS_MAX: usize = 26;
const HEADINGS: [&str; 4] = ["Writers", "Topics", "Groups", "Principals"];

#[derive(Template)]
#[template(path = "map.html")]
pub struct Map {
    family: String,
    width: usize,
    height: usize,
    node_width: usize,
    /// Position and text.
    captions: Vec<(usize, usize, String)>,
    nodes: Vec<Node>,
    lines: Vec<Line>,
}

struct Node {
    x: usize,
    y: usize,
    column: usize,
    label: String,
    name: String,
}

struct Line {
    path: String,
    /// Whether the relation alone does not make its ends move together.
    is_weak: bool,
    sentence: String,
}

impl Map {
    /// `members` are shown even if no edge names them.
    pub fn new(family: &str, members: &[EstateNode], edges: &[FamilyEdge]) -> Map {
        let ends = edges
            .iter()
            .flat_map(|edge| [&edge.from, &edge.to].map(|node| (column_of(node, Some(edge.relation)), node)));
        let mut columns: [Vec<&EstateNode>; 4] = Default::default();
        let mut totals = [0; 4];
        let all: BTreeMap<_, ()> = members
            .iter()
            .map(|node| (column_of(node, None), node))
            .chain(ends)
            .map(|key| (key, ()))
            .collect();
        for (column, node) in all.into_keys() {
            totals[column] += 1;
            if columns[column].len() < ROWS_MAX {
                columns[column].push(node);
            }
        }
        let longest = columns.iter().flatten().map(|node| node.name.chars().count()).max().unwrap_or(0);
        let node_width =
            longest.clamp(LABEL_CHARS_MIN, LABEL_CHARS_MAX) * TEN_CHARS_WIDTH / 10 + 2 * NODE_PADDING;
        let rows = totals.map(|total| total.min(ROWS_MAX + 1));
        let tallest = rows.into_iter().max().unwrap_or(0);
        let (mut captions, mut nodes, mut places, mut x) = (Vec::new(), Vec::new(), BTreeMap::new(), 1);
        for (column, shown) in columns.iter().enumerate().filter(|(_, shown)| !shown.is_empty()) {
            let y = |row: usize| HEADING_HEIGHT + (tallest - rows[column]) * ROW_STEP / 2 + row * ROW_STEP;
            captions.push((x, 14, HEADINGS[column].to_owned()));
            captions
                .extend((totals[column] > ROWS_MAX).then(|| {
                    (x, y(ROWS_MAX) + 16, format!("and {} more", count(totals[column] - ROWS_MAX)))
                }));
            for (row, node) in shown.iter().enumerate() {
                places.insert((column, *node), (x, y(row) + NODE_HEIGHT / 2));
                nodes.push(Node {
                    x,
                    y: y(row),
                    column,
                    label: shortened(&node.name),
                    name: node.to_string(),
                });
            }
            x += node_width + COLUMN_GAP;
        }
        let line = |edge: &FamilyEdge| {
            let place = |node| places.get(&(column_of(node, Some(edge.relation)), node)).copied();
            let (from, to) = (place(&edge.from)?, place(&edge.to)?);
            let ((x1, y1), (x2, y2)) = (from.min(to), from.max(to));
            let (start, end) = (x1 + node_width, if x1 == x2 { x2 + node_width } else { x2 });
            let bend = if x1 == x2 { start + BEND } else { (start + end) / 2 };
            Some(Line {
                path: format!("M{start},{y1}C{bend},{y1} {bend},{y2} {end},{y2}"),
                is_weak: matches!(
                    edge.relation,
                    EdgeRelation::Uses
                        | EdgeRelation::NamedLike
                        | EdgeRelation::Requests
                        | EdgeRelation::MayRead
                        | EdgeRelation::RunsBeside
                ),
                sentence: format!("{} {} {}", edge.from, edge.relation, edge.to),
            })
        };
        let lines = edges.iter().filter_map(line).collect();
        let width = x.saturating_sub(COLUMN_GAP - BEND);
        Map {
            family: family.to_owned(),
            width,
            height: HEADING_HEIGHT + tallest * ROW_STEP,
            node_width,
            captions,
            nodes,
            lines,
        }
    }
}

fn column_of(node: &EstateNode, relation: Option<EdgeRelation>) -> usize {
    match node.kind {
        NodeKind::Topic => 1,
        NodeKind::Group => 2,
        NodeKind::Principal if relation != Some(EdgeRelation::MayWrite) => 3,
        NodeKind::Principal | NodeKind::Transaction | NodeKind::Connector => 0,
    }
}

/// Keeps both ends, because the names in a family often share their beginning.
fn shortened(name: &str) -> String {
    let chars: Vec<char> = name.chars().collect();
    match chars.len().checked_sub(LABEL_CHARS_MAX) {
        Some(surplus @ 1..) => chars[..10].iter().chain(&['…']).chain(&chars[11 + surplus..]).collect(),
        _ => name.to_owned(),
    }
}
