//! Turns JSON objects into the rows of a table.

use std::collections::{HashMap, HashSet, VecDeque};

use andante_files::{JsonError, json::Node, table::Field};
use andante_formats::value;

/// Objects that lie deeper in a record are not looked into.
const DEPTH_MAX: usize = 4;
/// What a replay uses of a record of `andante feed decisions`.
const OF_DECISION: [&str; 7] = ["at_ms", "listener", "surface", "market", "track_ids", "relevances", "stream_chances"];

/// One object as a row.
pub(super) struct Record<'a> {
    pub(super) header: Vec<String>,
    values: Vec<Value<'a>>,
    /// Whether it comes from the decision log.
    pub(super) is_decision: bool,
}

enum Value<'a> {
    Member(Node<'a>),
    /// One member of all objects in a list, with the length of that list and the position of each object that has it.
    Gathered(usize, Vec<(usize, Node<'a>)>),
}

impl<'a> Record<'a> {
    /// The members of inner objects become columns under their own names, as in Parquet. Returns `None` for a line of the
    /// decision log that is no request for placements.
    pub(super) fn new(object: Node<'a>) -> Result<Option<Self>, JsonError> {
        let mut members = object.members()?;
        let word = |name: &str| members.iter().find(|member| member.0 == name).and_then(|member| member.1.text().ok());
        let kind = word("type").unwrap_or_default();
        if matches!(&*kind, "claim" | "dropped" | "unreachable") || word("mode").is_some_and(|mode| mode == "preview") {
            return Ok(None);
        }
        let is_decision = kind == "decision";
        if is_decision {
            members.retain(|(name, _)| OF_DECISION.iter().any(|known| andante_formats::name::is_same(known, name)));
        }
        let mut record = Self { header: Vec::new(), values: Vec::new(), is_decision };
        let mut outer_names = HashSet::new();
        let mut objects = VecDeque::from([(0, members)]);
        while let Some((depth, members)) = objects.pop_front() {
            let first = record.header.len();
            for (name, node) in members {
                let items = if node.is_list() { node.items()? } else { Vec::new() };
                if node.is_object() && depth < DEPTH_MAX {
                    objects.push_back((depth + 1, node.members()?));
                } else if items.first().is_some_and(|item| item.is_object()) {
                    record.gather(&items)?;
                } else if !outer_names.contains(&name) {
                    record.header.push(name);
                    record.values.push(Value::Member(node));
                }
            }
            if !objects.is_empty() {
                outer_names.extend(record.header[first..].iter().cloned());
            }
        }
        Ok(Some(record))
    }

    fn gather(&mut self, objects: &[Node<'a>]) -> Result<(), JsonError> {
        let mut positions = HashMap::new();
        for (at, object) in objects.iter().enumerate().filter(|(_, object)| object.is_object()) {
            for (name, node) in object.members()? {
                let position = *positions.entry(name).or_insert_with_key(|name| {
                    self.header.push(name.clone());
                    self.values.push(Value::Gathered(objects.len(), Vec::new()));
                    self.values.len() - 1
                });
                if let Value::Gathered(_, nodes) = &mut self.values[position] {
                    nodes.push((at, node));
                }
            }
        }
        Ok(())
    }

    /// Whether a member is an empty list. A record without candidates then lacks their columns.
    pub(super) fn has_empty_list(&self) -> bool {
        self.values
            .iter()
            .any(|value| matches!(value, Value::Member(node) if node.items().is_ok_and(|all| all.is_empty())))
    }

    pub(super) fn field(&self, column: usize) -> Result<Field, JsonError> {
        let name = &self.header[column];
        let text = |node: Node| match node.is_list() || node.is_object() {
            true => Err(node.unexpected(name, "a text or a number")),
            false => node.cell().map(|text| value::clean(&text)),
        };
        match &self.values[column] {
            Value::Member(node) if node.is_list() => {
                Ok(Field::List(node.items()?.into_iter().map(text).collect::<Result<_, _>>()?))
            }
            Value::Member(node) => Ok(Field::One(text(*node)?)),
            Value::Gathered(length, nodes) => {
                let mut texts = vec![String::new(); *length];
                for (at, node) in nodes {
                    texts[*at] = text(*node)?;
                }
                Ok(Field::List(texts))
            }
        }
    }
}
