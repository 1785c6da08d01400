//! The stack and the work that a schema can demand of the validator, and the bounds on them.

use super::graph::{ANY, Graph, Id, Node};
use crate::limits;

/// The most subschemas that apply to one value, counting each once for every way to it.
const FAN_OUT: usize = 20_000;
/// The most subschemas that validation is inside of at once.
const VALIDATION_DEPTH: usize = 400;
/// The most subschemas that all `unevaluated…` keywords together look into; each compiles its own view.
const UNEVALUATED_FAN_OUT: usize = 50_000;

/// What validation needs to know about a schema to stay within bounds.
#[derive(Clone, Copy)]
pub(super) struct Cost {
    /// The deepest data that can be checked within [`VALIDATION_DEPTH`].
    pub(super) data_depth: usize,
    /// See [`FAN_OUT`].
    pub(super) fan_out: usize,
    /// The steps to charge for visiting a value: subschemas that never read it would otherwise be free.
    pub(super) value_steps: usize,
    /// The steps to charge for each byte of a member's name, for `patternProperties`.
    pub(super) name_steps: usize,
}

impl Cost {
    /// Refuses a schema that would overflow the stack or take exponential time on any value.
    pub(super) fn of(graph: &Graph) -> Result<Self, String> {
        let nodes = &graph.nodes;
        let in_place: Vec<Vec<Id>> = nodes.iter().map(|it| it.in_place().collect()).collect();
        let order = children_first(&in_place)
            .ok_or("a $ref leads back to itself without entering a property or an item")?;

        let fan_outs = sums(&in_place, &order, |_| 1);
        let fan_out = fan_outs.iter().copied().max().unwrap_or(1);
        let unevaluated = |node: &Node| node.unevaluated_properties.or(node.unevaluated_items);
        if FAN_OUT < fan_out {
            return Err(format!(
                "more than {FAN_OUT} subschemas apply to one value, through $ref, allOf, anyOf or oneOf"
            ));
        }
        let views = nodes.iter().zip(&fan_outs);
        let views = views.filter_map(|(node, fan_out)| unevaluated(node).and(Some(fan_out)));
        if UNEVALUATED_FAN_OUT < views.sum() {
            return Err(format!(
                "unevaluatedProperties and unevaluatedItems depend on more than {UNEVALUATED_FAN_OUT} subschemas"
            ));
        }

        let below: Vec<Vec<Id>> = nodes.iter().map(|it| it.below().collect()).collect();
        let mut depths = vec![0; nodes.len()];
        let mut data_depth = None;
        for level in 0..=limits::DATA_DEPTH {
            depths = longest_paths(&in_place, &order, &below, &depths);
            if VALIDATION_DEPTH < depths[0] {
                break;
            }
            data_depth = Some(level);
        }

        let idle = |id: Id| in_place[id].is_empty() && nodes[id].types == ANY;
        let idle = sums(&in_place, &order, |id| usize::from(idle(id)));
        let name_steps = |node: &Node| {
            let patterns = node.pattern_properties.iter();
            patterns.map(|(pattern, _)| pattern.byte_steps).sum()
        };
        Ok(Self {
            data_depth: data_depth.ok_or("its subschemas and references are nested too deeply")?,
            fan_out,
            value_steps: 1 + idle.into_iter().max().unwrap_or(0) / 4,
            name_steps: nodes.iter().map(name_steps).max().unwrap_or(0),
        })
    }
}

/// The longest path from each node along `edges`, and then along one of `jumps` to a path of `after`.
fn longest_paths(
    edges: &[Vec<Id>],
    order: &[Id],
    jumps: &[Vec<Id>],
    after: &[usize],
) -> Vec<usize> {
    let mut lengths = vec![0; edges.len()];
    for &id in order {
        let near = edges[id].iter().map(|&next| lengths[next]);
        let far = jumps[id].iter().map(|&next| after[next]);
        lengths[id] = 1 + near.chain(far).max().unwrap_or(0);
    }
    lengths
}

/// For each node, the sum of `weight` over the ends of all paths from it.
fn sums(edges: &[Vec<Id>], order: &[Id], weight: impl Fn(Id) -> usize) -> Vec<usize> {
    let mut sums = vec![0; edges.len()];
    for &id in order {
        let children = edges[id].iter().map(|&next| sums[next]);
        sums[id] = children.fold(weight(id), usize::saturating_add);
    }
    sums
}

/// The nodes, each after those that it has an edge to; `None` if there is a cycle.
fn children_first(edges: &[Vec<Id>]) -> Option<Vec<Id>> {
    let mut parents = vec![0_usize; edges.len()];
    for &child in edges.iter().flatten() {
        parents[child] += 1;
    }
    let mut ready: Vec<Id> = (0..edges.len()).filter(|&id| parents[id] == 0).collect();
    let mut order = Vec::with_capacity(edges.len());
    while let Some(id) = ready.pop() {
        order.push(id);
        for &child in &edges[id] {
            parents[child] -= 1;
            if parents[child] == 0 {
                ready.push(child);
            }
        }
    }
    order.reverse();
    (order.len() == edges.len()).then_some(order)
}
