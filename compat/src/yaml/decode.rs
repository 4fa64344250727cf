//! Decodes a [`Document`] into the types of a schema, like yaml.v2's `UnmarshalStrict`.
//!
//! All type errors are reported at once. Merge keys (`<<`) apply at their position: a merge key that comes after a field replaces it.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Write as _;

use super::resolve::{ScalarValue, resolve};
use super::{Diagnostic, Document, Node, NodeId, NodeRef, NodeValue, Style};
use crate::{Format, shorten};

mod unknown_field;

/// Further errors are only counted.
const MAX_ERRORS: usize = 200;
/// The maximum nesting of merge keys inside merged mappings.
const MAX_MERGE_DEPTH: u32 = 64;
/// Limits the memory that aliases can multiply. A document costs one per byte of text, and more per value and record.
pub(super) const MAX_COST: usize = 64 << 20;
pub(super) const COST_OF_VALUE: usize = 64;
const COST_OF_RECORD: usize = 1024;

const PASSWORD: &str = "password";

/// In `{password: a,b}`, YAML reads `b` as a field without a value. The name of such a field must therefore not be shown.
pub const SPLIT_PASSWORD: &str = "unknown field without a value beside the password: if the password has a comma, write it in quotes";

/// A value of a record and its node. The default value and the node of the record if the field is absent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Field<T> {
    pub value: T,
    pub node: NodeId,
}

/// The names of a field: in Rust, in the ConfigMap and in custom resources. Empty if a format does not have it.
pub type Names = [&'static str; 3];

/// A mapping with known fields. Implemented by [`record!`](crate::record).
pub trait Record: Default {
    const FIELDS: &'static [Names];
    fn set_node(&mut self, node: NodeId);
    fn decode_field(&mut self, field: &str, decoder: &mut Decoder<'_>, value: NodeId);
}

/// A type that a node can be decoded into.
pub trait Decode: Default {
    /// See [`MAX_COST`].
    const COST: usize = COST_OF_VALUE;
    /// `node` has this `id`.
    fn decode<'d>(&mut self, decoder: &mut Decoder<'d>, id: NodeId, node: &'d Node);
}

/// Gets the name of a field, whether it is new in its mapping, and the nodes of the key and the value.
type Visitor<'v, 'd> = dyn FnMut(&mut Decoder<'d>, (&'d str, bool), NodeId, NodeId) + 'v;

#[derive(Debug)]
pub struct Decoder<'d> {
    document: &'d Document,
    /// Paths in errors start here.
    root: NodeId,
    format: Format,
    errors: Vec<Diagnostic>,
    omitted: usize,
    merge_depth: u32,
    cost: usize,
}

/// The result of decoding. The value is complete only without errors.
#[derive(Debug, Default)]
pub struct Decoded<T> {
    pub value: T,
    pub errors: Vec<Diagnostic>,
    /// Errors beyond those in `errors`.
    pub omitted: usize,
}

/// Decodes a node into a record. Paths in errors start at `root`.
pub fn decode<T: Record>(node: NodeRef<'_>, root: NodeId, format: Format) -> Decoded<T> {
    let mut decoder = Decoder {
        document: node.document,
        root,
        format,
        errors: Vec::new(),
        omitted: 0,
        merge_depth: 0,
        cost: 0,
    };
    let mut value = T::default();
    decoder.decode(node.id, &mut value);
    Decoded {
        value,
        errors: decoder.errors,
        omitted: decoder.omitted,
    }
}

impl<'d> Decoder<'d> {
    /// Returns the node, or `None` if the document exceeds the cost limit.
    fn visit(&mut self, id: NodeId, cost: usize) -> Option<&'d Node> {
        let node = self.document.node(id)?;
        if self.cost > MAX_COST {
            return None;
        }
        self.cost += cost;
        if let NodeValue::Scalar(text, _) = &node.content {
            self.cost += text.len();
        }
        if self.cost > MAX_COST {
            self.errors.clear();
            self.omitted = 0;
            self.error("too-large", id, "the document is too large", None);
            return None;
        }
        Some(node)
    }

    pub fn decode<T: Decode>(&mut self, id: NodeId, out: &mut T) {
        if let Some(node) = self.visit(id, T::COST) {
            out.decode(self, id, node);
        }
    }

    fn fields<T: Record>(&mut self, pairs: &'d [(NodeId, NodeId)], out: &mut T) {
        let format = self.format;
        let names = T::FIELDS.iter().map(|[field, old, new]| match format {
            Format::ConfigMap => (*old, *field),
            Format::Resources => (*new, *field),
        });
        let names: Vec<_> = names.filter(|(name, _)| !name.is_empty()).collect();
        let mut password = None;
        let mut previous = None;
        self.pairs(pairs, &mut |decoder, (name, is_new), key, value| {
            if name == PASSWORD {
                password = Some(key);
            }
            let Some((_, field)) = names.iter().find(|(known, _)| *known == name) else {
                // The API server adds fields with default values.
                if format == Format::Resources && decoder.is_default(value) {
                    return;
                }
                if let Some(password) = password
                    && decoder.document.node(value).is_some_and(is_null)
                {
                    decoder.error(Diagnostic::UNKNOWN_FIELD, password, SPLIT_PASSWORD, None);
                } else if decoder.errors.len() >= MAX_ERRORS {
                    // The advice searches the list above, which is too slow for any number of fields.
                    decoder.omitted += 1;
                } else {
                    let message = format!("unknown field {:?}", first_word(name));
                    let help = unknown_field::advice(name, &names, previous, format);
                    decoder.error(Diagnostic::UNKNOWN_FIELD, key, &message, help.as_deref());
                }
                return;
            };
            let document = decoder.document;
            previous = Some((
                name,
                NodeRef {
                    document,
                    id: value,
                },
            ));
            if is_new {
                out.decode_field(field, decoder, value);
            } else {
                let message = format!("field {name:?} is set twice");
                decoder.error("duplicate-field", key, &message, None);
            }
        });
    }

    /// Whether a value means the same as an absent field.
    fn is_default(&self, id: NodeId) -> bool {
        match self.document.content(id) {
            Some(NodeValue::Scalar(text, Style::Plain)) => {
                use ScalarValue::{Bool, Null, Number};
                matches!(resolve(text), Null | Bool(false) | Number(0))
            }
            Some(NodeValue::Scalar(text, _)) => text.is_empty(),
            Some(NodeValue::Sequence(items)) => items.is_empty(),
            Some(NodeValue::Mapping(pairs)) => pairs.is_empty(),
            None => true,
        }
    }

    /// Visits the pairs of a mapping, with merged mappings at the position of their merge key.
    fn pairs(&mut self, pairs: &'d [(NodeId, NodeId)], visit: &mut Visitor<'_, 'd>) {
        let mut known = HashSet::new();
        for &(key, value) in pairs {
            let Some(node) = self.visit(key, COST_OF_VALUE) else {
                return;
            };
            match &node.content {
                NodeValue::Scalar(name, Style::Plain) if &**name == "<<" => {
                    self.merge(value, visit)
                }
                NodeValue::Scalar(name, _) => {
                    let name = if is_null(node) { "" } else { &**name };
                    visit(self, (name, known.insert(name)), key, value);
                }
                _ => self.wrong_type(key, "text", None),
            }
        }
    }

    /// Applies the value of a merge key: a mapping, or several of which the first has precedence.
    fn merge(&mut self, id: NodeId, visit: &mut Visitor<'_, 'd>) {
        self.merge_depth += 1;
        let document = self.document;
        let items = match document.content(id) {
            Some(NodeValue::Sequence(items)) => items.as_slice(),
            _ => std::slice::from_ref(&id),
        };
        for &item in items.iter().rev() {
            match document.content(item) {
                Some(NodeValue::Mapping(pairs)) if self.merge_depth <= MAX_MERGE_DEPTH => {
                    self.pairs(pairs, visit);
                }
                _ => {
                    let message = "a merge key (`<<`) needs a mapping or a list of mappings";
                    self.error("invalid-merge", item, message, None);
                }
            }
        }
        self.merge_depth -= 1;
    }

    /// The resolved value and the text of a scalar.
    fn scalar(node: &Node) -> Option<(ScalarValue, &str)> {
        match &node.content {
            NodeValue::Scalar(text, Style::Plain) => Some((resolve(text), text)),
            NodeValue::Scalar(text, _) => Some((ScalarValue::Text, text)),
            _ => None,
        }
    }

    /// Reports a value that is not null.
    fn wrong_type(&mut self, id: NodeId, expected: &str, help: Option<&str>) {
        if self.document.node(id).is_some_and(is_null) {
            return;
        }
        let found = match self.document.content(id) {
            // Users mistake this field for the password itself.
            Some(NodeValue::Scalar(..))
                if self
                    .document
                    .path(self.root, id)
                    .ends_with("passwordSecret") =>
            {
                "text".to_owned()
            }
            Some(NodeValue::Scalar(text, _)) => format!("{:?}", first_word(text)),
            Some(NodeValue::Mapping(_)) => "a mapping".to_owned(),
            _ => "a list".to_owned(),
        };
        let message = format!("expected {expected}, found {found}");
        self.error(Diagnostic::WRONG_TYPE, id, &message, help);
    }

    /// Reports a scalar that is neither a boolean nor a number, as `expected`.
    fn wrong_scalar(&mut self, id: NodeId, expected: &str) {
        let is_quoted = matches!(
            self.document.content(id),
            Some(NodeValue::Scalar(text, Style::SingleQuoted | Style::DoubleQuoted))
                if !matches!(resolve(text), ScalarValue::Text | ScalarValue::Null)
        );
        self.wrong_type(id, expected, is_quoted.then_some("remove the quotes"));
    }

    fn error(&mut self, code: &'static str, node: NodeId, message: &str, help: Option<&str>) {
        if self.errors.len() >= MAX_ERRORS {
            self.omitted += 1;
            return;
        }
        let path = self.document.path(self.root, node);
        let mut error = Diagnostic::new(code, path, self.document.position(node), message);
        error.help = help.map(str::to_owned);
        self.errors.push(error);
    }
}

fn is_null(node: &Node) -> bool {
    matches!(Decoder::scalar(node), Some((ScalarValue::Null, _)))
}

impl Decode for String {
    /// Any scalar is text as it is written: `name: 007`.
    fn decode<'d>(&mut self, decoder: &mut Decoder<'d>, id: NodeId, node: &'d Node) {
        match Decoder::scalar(node) {
            Some((ScalarValue::Null, _)) => self.clear(),
            Some((value, _))
                if decoder.format == Format::Resources && value != ScalarValue::Text =>
            {
                // Kubernetes rejects such a value. The message omits the value, because it can be a password.
                let message = "expected text, found a number or a boolean";
                decoder.error(
                    Diagnostic::WRONG_TYPE,
                    id,
                    message,
                    Some("write it in quotes"),
                );
            }
            Some((_, text)) => text.clone_into(self),
            None => {
                let document = decoder.document;
                let mut items = NodeRef { document, id }.items();
                // `- START-END` with two empty variables.
                let is_empty_range = matches!((items.next(), items.next()),
                    (Some(item), None) if item.text(&[]).is_empty());
                let parent = node.parent.map(|id| NodeRef { document, id });
                let first = parent.and_then(|list| list.items().next());
                let help = if first.is_some_and(|item| item.text(&[]).len() == 1) {
                    SPLIT_TEXT
                } else {
                    "the range is empty: write `- start-end`"
                };
                decoder.wrong_type(id, "text", is_empty_range.then_some(help));
            }
        }
    }
}

/// Help for a list of single characters, which some templates produce if they get a string instead of a list.
pub const SPLIT_TEXT: &str = "a template has split a text into characters: give it a list";

impl Decode for bool {
    fn decode<'d>(&mut self, decoder: &mut Decoder<'d>, id: NodeId, node: &'d Node) {
        match Decoder::scalar(node) {
            Some((ScalarValue::Null, _)) => *self = false,
            Some((ScalarValue::Bool(value), _)) => *self = value,
            _ => decoder.wrong_scalar(id, "true or false"),
        }
    }
}

macro_rules! decode_integers {
    ($($type:ty: $expected:literal),*) => {$(
        impl Decode for $type {
            fn decode<'d>(&mut self, decoder: &mut Decoder<'d>, id: NodeId, node: &'d Node) {
                let value = match Decoder::scalar(node) {
                    Some((ScalarValue::Null, _)) => Some(0),
                    Some((ScalarValue::Number(value), _)) => Self::try_from(value).ok(),
                    _ => None,
                };
                match value {
                    Some(value) => *self = value,
                    None => decoder.wrong_scalar(id, $expected),
                }
            }
        }
    )*};
}

decode_integers!(
    u16: "a whole number from 0 to 65535",
    u32: "a whole number from 0 to 4294967295",
    i64: "a whole number"
);

impl<T: Decode> Decode for Option<T> {
    const COST: usize = T::COST;

    fn decode<'d>(&mut self, decoder: &mut Decoder<'d>, id: NodeId, node: &'d Node) {
        // `NULL` and `Null` are not absent, but zero, as in yaml.v2.
        let is_absent = matches!(&node.content, NodeValue::Scalar(text, Style::Plain)
            if matches!(&**text, "" | "~" | "null"));
        *self = None;
        if !is_absent {
            self.insert(T::default()).decode(decoder, id, node);
        }
    }
}

impl<T: Record> Decode for T {
    const COST: usize = COST_OF_RECORD;

    fn decode<'d>(&mut self, decoder: &mut Decoder<'d>, id: NodeId, node: &'d Node) {
        self.set_node(id);
        match &node.content {
            NodeValue::Mapping(pairs) => decoder.fields(pairs, self),
            _ => decoder.wrong_type(id, "a mapping", None),
        }
    }
}

impl<T: Decode> Decode for Field<T> {
    const COST: usize = T::COST;

    fn decode<'d>(&mut self, decoder: &mut Decoder<'d>, id: NodeId, node: &'d Node) {
        self.node = id;
        self.value.decode(decoder, id, node);
    }
}

impl<T: Decode> Decode for Vec<T> {
    fn decode<'d>(&mut self, decoder: &mut Decoder<'d>, id: NodeId, node: &'d Node) {
        self.clear();
        let NodeValue::Sequence(items) = &node.content else {
            let misplaced = match &node.content {
                NodeValue::Scalar(text, _) => unknown_field::section_in_text(text, decoder.format),
                _ => {
                    let document = decoder.document;
                    unknown_field::section_in_mapping(NodeRef { document, id }, decoder.format)
                }
            };
            let help = misplaced
                .as_deref()
                .unwrap_or("write its items as `- item` lines or as `[item, item]`");
            return decoder.wrong_type(id, "a list", Some(help));
        };
        for item in items {
            let mut value = T::default();
            decoder.decode(*item, &mut value);
            self.push(value);
        }
    }
}

/// A map from text to text.
pub type TextMap = BTreeMap<String, Field<String>>;

impl Decode for TextMap {
    fn decode<'d>(&mut self, decoder: &mut Decoder<'d>, id: NodeId, node: &'d Node) {
        let NodeValue::Mapping(pairs) = &node.content else {
            return decoder.wrong_type(id, "a mapping", None);
        };
        decoder.pairs(pairs, &mut |decoder, (name, _), key, value| {
            if self.contains_key(name) {
                let message = format!("key {:?} is set twice", first_word(name));
                return decoder.error("duplicate-key", key, &message, None);
            }
            let mut field = Field::default();
            decoder.decode(value, &mut field);
            self.insert(name.to_owned(), field);
        });
    }
}

/// Adds a key to a path, in quotes if it is not a plain word.
pub fn push_key(path: &mut String, key: &str) {
    let is_plain = (1..=60).contains(&key.len())
        && key
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '/'));
    if !is_plain {
        // Writing to a String cannot fail.
        let _ = write!(path, "[{:?}]", first_word(key));
        return;
    }
    if !path.is_empty() {
        path.push('.');
    }
    path.push_str(key);
}

/// What to show of an invalid name or value that should be one word: the rest can be a password, if the next line is indented too far.
pub fn first_word(value: &str) -> String {
    let mut words = value.split_whitespace();
    let first = words.next().unwrap_or_default();
    let (shown, rest) = match first.find(PASSWORD) {
        Some(start) => first.split_at(start + PASSWORD.len()),
        None => (first, ""),
    };
    let is_cut = !rest.is_empty() || words.next().is_some();
    shorten(shown, 60) + if is_cut { " ..." } else { "" }
}

/// Also finds `bfdProfile` and `BGP_Communities`.
fn plain(name: &str) -> String {
    name.to_lowercase().replace(['-', '_'], "")
}

/// The valid name that is most similar to an unknown one.
pub fn similar<'a>(name: &str, names: &mut dyn Iterator<Item = &'a str>) -> Option<&'a str> {
    // The comparison takes quadratic time.
    if name.len() > 40 {
        return None;
    }
    names
        .map(|known| (strsim::osa_distance(&plain(name), &plain(known)), known))
        .filter(|(distance, known)| *distance <= (known.len() / 4).max(1))
        .min()
        .map(|(_, known)| known)
}
