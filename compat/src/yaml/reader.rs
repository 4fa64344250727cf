//! Builds documents from the events of the parser.

use std::collections::HashMap;

use granit_parser::{Event, Parser};

use super::aliases::AliasBudget;
use super::syntax_error::{syntax_error, too_deep};
use super::{
    Budget, Diagnostic, Document, Limit, MAX_TEXT, Node, NodeId, NodeValue, Position, Style,
    TOO_LARGE, decode,
};

/// The parser has the same limit for a document without aliases.
pub(super) const MAX_LEVELS: usize = 255;

/// How deep the commands read YAML inside texts: twice Helm values, and in those the configuration.
const MAX_NESTED_TEXTS: usize = 3;

pub(super) struct Reader<'t> {
    text: &'t str,
    parser: Parser<'t, granit_parser::StrInput<'t>>,
    pub(super) budget: &'t mut Budget,
    /// How many more levels of YAML inside texts count.
    nested_texts: usize,
}

/// A node, and its size with all aliases in it replaced by their values.
#[derive(Clone, Copy)]
struct Subtree {
    id: NodeId,
    /// As in [`decode`].
    cost: usize,
    nodes: usize,
    levels: usize,
}

/// A collection whose end has not been read.
struct Open {
    node: Subtree,
    anchor: usize,
    /// The key whose value comes next.
    key: Option<NodeId>,
}

pub(super) fn parser(text: &str) -> Parser<'_, granit_parser::StrInput<'_>> {
    let mut options = granit_parser::options! {
        // Like libyaml, which yaml.v2 is a port of.
        block_scalar_eof_without_line_feed: true,
        bom_inside_document_as_content: true,
    };
    options.set_emit_comments(false);
    Parser::new_from_str_with_options(text, options)
}

impl<'t> Reader<'t> {
    pub(super) fn new(text: &'t str, budget: &'t mut Budget) -> Result<Self, Diagnostic> {
        reject_control_characters(text)?;
        let parser = parser(text);
        Ok(Self {
            text,
            parser,
            budget,
            nested_texts: 0,
        })
    }

    /// For a file, whose texts may be read as YAML later, such as Helm values or the configuration in a ConfigMap.
    pub(super) fn of_file(text: &'t str, budget: &'t mut Budget) -> Result<Self, Diagnostic> {
        budget
            .add_file(text)
            .map_err(|limit| limit.at(Position::default()))?;
        Ok(Self {
            nested_texts: MAX_NESTED_TEXTS,
            ..Self::new(text, budget)?
        })
    }

    fn spend(
        &mut self,
        nodes: usize,
        alias_cost: usize,
        position: Position,
    ) -> Result<(), Diagnostic> {
        if !self.budget.aliases.spend(alias_cost) {
            let limit = self.budget.aliases.allowed >> 20;
            let message = format!("the YAML aliases up to here stand for more than {limit} MiB");
            let help = "use fewer aliases inside anchors, or check fewer files at once";
            return Err(Diagnostic::new(TOO_LARGE, "", position, message).help(help));
        }
        self.budget
            .spend(Limit::Nodes, nodes)
            .map_err(|limit| limit.at(position))
    }

    /// The expanded size of the aliases in a scalar that is parsed as YAML. Invalid or overlong YAML costs nothing, because it is never
    /// expanded. The nodes that are read here count in any case, because reading them takes time.
    fn cost_inside(&mut self, text: &str) -> usize {
        let may_have_alias = self.nested_texts > 0 && text.contains('&') && text.contains('*');
        if !may_have_alias || text.len() > MAX_TEXT {
            return 0;
        }
        let outer = std::mem::replace(&mut self.budget.aliases, AliasBudget::UNLIMITED);
        let nested_texts = self.nested_texts - 1;
        // Only the first document of a text is used.
        let first = Reader::new(text, self.budget).and_then(|inner| {
            Reader {
                nested_texts,
                ..inner
            }
            .next()
        });
        let inner = std::mem::replace(&mut self.budget.aliases, outer);
        first.map_or(0, |_| inner.spent)
    }

    /// The next document; `None` at the end of the text.
    pub(super) fn next(&mut self) -> Result<Option<Document>, Diagnostic> {
        let mut document = Document::default();
        let mut open: Vec<Open> = Vec::new();
        let mut anchors: HashMap<usize, Subtree> = HashMap::new();
        let mut cost_of_aliases = 0;
        while let Some(event) = self.parser.next_event() {
            let (event, span) = event.map_err(|error| syntax_error(self.text, &error))?;
            let position = Position::from(&span.start);
            let (content, anchor, tag) = match event {
                Event::StreamEnd => return Ok(None),
                Event::DocumentEnd => return Ok(Some(document)),
                Event::SequenceEnd | Event::MappingEnd => {
                    close(&mut document, &mut open, &mut anchors);
                    continue;
                }
                Event::Alias(anchor) => {
                    let Some(&target) = anchors.get(&anchor) else {
                        let message = "the value of an anchor contains its own alias";
                        return Err(Diagnostic::new("syntax", "", position, message));
                    };
                    cost_of_aliases += target.cost;
                    if cost_of_aliases > decode::MAX_COST {
                        let limit = decode::MAX_COST >> 20;
                        let message = format!("aliases stand for more than {limit} MiB");
                        return Err(Diagnostic::new(TOO_LARGE, "", position, message));
                    }
                    self.spend(target.nodes, target.cost, position)?;
                    if open.len() + target.levels > MAX_LEVELS {
                        return Err(too_deep(position));
                    }
                    attach(&mut document, &mut open, target);
                    continue;
                }
                Event::Scalar(text, style, anchor, tag) => {
                    (NodeValue::Scalar(text.into(), style), anchor, tag)
                }
                Event::SequenceStart(_, anchor, tag) => (NodeValue::Sequence(vec![]), anchor, tag),
                Event::MappingStart(_, anchor, tag) => (NodeValue::Mapping(vec![]), anchor, tag),
                _ => continue,
            };
            self.spend(1, 0, position)?;
            let mut node = Node {
                position,
                content,
                parent: open.last().map(|open| open.node.id),
                index: None,
            };
            if let Some(tag) = tag {
                apply_tag(&mut node, &format!("{}{}", tag.handle(), tag.suffix()))?;
            }
            let text = match &node.content {
                NodeValue::Scalar(text, _) => {
                    let inside = self.cost_inside(text);
                    self.spend(0, inside, position)?;
                    Some(text.len() + inside)
                }
                NodeValue::Sequence(_) | NodeValue::Mapping(_) => None,
            };
            open.push(Open {
                node: Subtree {
                    id: document.nodes.len(),
                    cost: decode::COST_OF_VALUE + text.unwrap_or(0),
                    nodes: 1,
                    levels: 1,
                },
                anchor,
                key: None,
            });
            document.nodes.push(node);
            if text.is_some() {
                close(&mut document, &mut open, &mut anchors);
            }
        }
        Ok(None)
    }
}

/// Ends the innermost open node.
fn close(document: &mut Document, open: &mut Vec<Open>, anchors: &mut HashMap<usize, Subtree>) {
    if let Some(closed) = open.pop() {
        anchors.insert(closed.anchor, closed.node);
        attach(document, open, closed.node);
    }
}

/// `!!str 5` is the same as `"5"`.
fn apply_tag(node: &mut Node, tag: &str) -> Result<(), Diagnostic> {
    if let NodeValue::Scalar(_, style) = &mut node.content
        && tag == "tag:yaml.org,2002:str"
    {
        *style = Style::DoubleQuoted;
        return Ok(());
    }
    // The tag can be a password that begins with `!`.
    let message = "YAML tags are not supported";
    let error = Diagnostic::new("unsupported-tag", "", node.position, message);
    Err(error.help("write the value in quotes"))
}

/// Adds a complete node to the innermost open collection, or makes it the root.
fn attach(document: &mut Document, open: &mut [Open], node: Subtree) {
    let Some(parent) = open.last_mut() else {
        document.root = Some(node.id);
        return;
    };
    parent.node.cost += node.cost;
    parent.node.nodes += node.nodes;
    parent.node.levels = parent.node.levels.max(node.levels + 1);
    let index = match &mut document.nodes[parent.node.id].content {
        NodeValue::Sequence(items) => {
            push_tightly(items, node.id);
            items.len() - 1
        }
        NodeValue::Mapping(pairs) => match parent.key.take() {
            None => {
                parent.key = Some(node.id);
                pairs.len()
            }
            Some(key) => {
                push_tightly(pairs, (key, node.id));
                pairs.len() - 1
            }
        },
        NodeValue::Scalar(..) => return,
    };
    // An alias does not change the index of the node that it refers to.
    document.nodes[node.id].index.get_or_insert(index);
}

/// `Vec::push` would reserve four entries, which is a third of the memory of a text in which each collection has one.
fn push_tightly<T>(entries: &mut Vec<T>, entry: T) {
    if entries.is_empty() {
        entries.reserve_exact(1);
    }
    entries.push(entry);
}

/// libyaml rejects control characters everywhere.
fn reject_control_characters(text: &str) -> Result<(), Diagnostic> {
    let is_refused = |c: char| {
        (c.is_control() && !matches!(c, '\t' | '\n' | '\r' | '\u{85}'))
            || matches!(c, '\u{fffe}' | '\u{ffff}')
    };
    let Some((offset, c)) = text.char_indices().find(|(_, c)| is_refused(*c)) else {
        return Ok(());
    };
    let (before, _) = text.split_at(offset);
    let position = Position {
        line: before.matches('\n').count() + 1,
        column: before.chars().rev().take_while(|c| *c != '\n').count() + 1,
    };
    let message = format!("control character {c:?}");
    let help = "remove it, or write it as an escape in double quotes";
    Err(Diagnostic::new("syntax", "", position, message).help(help))
}
