//! JSON that charges a budget for every access, so that no schema and data together run for long.
//!
//! `jsonschema` cannot be interrupted. Once the budget is spent, every value reads as `null`, which
//! ends the validation; its verdict is then void.

use std::borrow::Cow;
use std::cell::Cell;
use std::ops::ControlFlow;
use std::sync::Arc;

use jsonschema::JsonType;
use jsonschema::json::{Array, Json, Node, NodeIdentity, Object};
use serde_json::Value;

use super::pattern::Pattern;

/// The representation that is metered: tokens that point into the record's bytes.
pub(super) type Text = jsonschema::json::JsonText;
pub(super) type TextNode<'a> = <Text as Json>::Node<'a>;
type TextObject<'a> = <TextNode<'a> as Node<'a, Text>>::Object;
type TextArray<'a> = <TextNode<'a> as Node<'a, Text>>::Array;
type Name<'a> = <TextObject<'a> as Object<'a, Text>>::MemberName;
type Buffer = <Text as Json>::StringBuffer;

/// The bytes of a string that are read in one step.
const STEP_BYTES: usize = 8;

/// A budget of steps, each roughly one comparison.
pub(super) struct Meter {
    left: Cell<usize>,
    /// The price of visiting an item or a member.
    pub(super) value_steps: usize,
    /// The price of each byte of a member's name.
    pub(super) name_steps: usize,
    /// Patterns whose price is known only once they have run. Each name is matched before `jsonschema` sees it.
    pub(super) name_patterns: Vec<Arc<Pattern>>,
    /// The price of building an error.
    pub(super) error_steps: usize,
}

impl Meter {
    pub(super) fn new(steps: usize) -> Self {
        Self {
            left: Cell::new(steps),
            value_steps: 1,
            name_steps: 0,
            name_patterns: Vec::new(),
            error_steps: 1,
        }
    }

    /// Takes steps from the budget, and returns whether some are left.
    #[inline]
    pub(super) fn charge(&self, steps: usize) -> bool {
        self.left.set(self.left.get().saturating_sub(steps));
        !self.is_spent()
    }

    #[inline]
    pub(super) fn is_spent(&self) -> bool {
        self.left.get() == 0
    }
}

/// The representation, for `jsonschema`.
pub(super) struct MeteredJson;

/// A value, an object, an array or an iterator, with its budget.
#[derive(Clone, Copy)]
pub(super) struct Metered<'a, T> {
    pub(super) inner: T,
    /// `None` only in [`Json::with_string_node`], which has no way to pass it.
    pub(super) meter: Option<&'a Meter>,
}

pub(super) type MeteredNode<'a> = Metered<'a, TextNode<'a>>;

impl<'a, T> Metered<'a, T> {
    #[inline]
    fn charge(&self, steps: usize) -> bool {
        self.meter.is_none_or(|meter| meter.charge(steps))
    }

    /// The value, for one step.
    #[inline]
    fn read(&self) -> Option<&T> {
        self.charge(1).then_some(&self.inner)
    }

    #[inline]
    fn wrap<U>(&self, inner: U) -> Metered<'a, U> {
        let meter = self.meter;
        Metered { inner, meter }
    }

    /// Charges for a visit to an item, or to a member with a name of `name_len` bytes.
    #[inline]
    fn visit(&self, child: TextNode<'a>, name_len: usize) -> Option<MeteredNode<'a>> {
        let paid = self.meter.is_none_or(|meter| {
            let name = meter.name_steps.saturating_mul(name_len);
            meter.charge(name.saturating_add(meter.value_steps + name_len / STEP_BYTES))
        });
        paid.then(|| self.wrap(child))
    }
}

impl MeteredNode<'_> {
    /// Charges for reading the whole value, which comparisons do without the meter.
    fn read_all(&self) -> bool {
        match self.json_type() {
            JsonType::Object => (self.as_object())
                .is_some_and(|object| object.members().all(|(_, value)| value.read_all())),
            JsonType::Array => {
                (self.as_array()).is_some_and(|array| array.elements().all(|item| item.read_all()))
            }
            JsonType::String => self.as_string().is_some(),
            _ => self.charge(1),
        }
    }
}

impl Json for MeteredJson {
    type Node<'a> = MeteredNode<'a>;
    type PreparedKey = String;
    type StringBuffer = Buffer;

    const KEYS_PER_LOOKUP: usize = Text::KEYS_PER_LOOKUP;
    const MEMBERS_PER_PROPERTY: usize = Text::MEMBERS_PER_PROPERTY;
    const ACYCLIC: bool = true;

    fn prepare_key(key: &str) -> String {
        key.to_owned()
    }

    fn with_string_node<T>(
        buffer: &mut Buffer,
        string: &str,
        f: impl FnOnce(MeteredNode<'_>) -> T,
    ) -> T {
        Text::with_string_node(buffer, string, |inner| f(Metered { inner, meter: None }))
    }
}

impl<'a> Node<'a, MeteredJson> for MeteredNode<'a> {
    type Object = Metered<'a, TextObject<'a>>;
    type Array = Metered<'a, TextArray<'a>>;
    type Number = <TextNode<'a> as Node<'a, Text>>::Number;

    fn as_object(&self) -> Option<Self::Object> {
        Some(self.wrap(Node::<Text>::as_object(self.read()?)?))
    }

    fn as_array(&self) -> Option<Self::Array> {
        Some(self.wrap(Node::<Text>::as_array(self.read()?)?))
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        let string = Node::<Text>::as_string(self.read()?)?;
        self.charge(string.len() / STEP_BYTES).then_some(string)
    }

    fn as_number(&self) -> Option<Self::Number> {
        Node::<Text>::as_number(self.read()?)
    }

    fn as_boolean(&self) -> Option<bool> {
        Node::<Text>::as_boolean(self.read()?)
    }

    fn is_null(&self) -> bool {
        self.json_type() == JsonType::Null
    }

    fn is_number(&self) -> bool {
        self.json_type() == JsonType::Number
    }

    fn json_type(&self) -> JsonType {
        self.read().map_or(JsonType::Null, Node::<Text>::json_type)
    }

    fn equals_value(&self, expected: &Value) -> bool {
        self.read_all() && Node::<Text>::equals_value(&self.inner, expected)
    }

    /// Only errors call this. They get no copy of the value, which may be large or confidential.
    fn to_value(&self) -> Cow<'a, Value> {
        self.charge(self.meter.map_or(0, |meter| meter.error_steps));
        Cow::Owned(Value::Null)
    }

    fn identity(&self) -> Option<NodeIdentity> {
        Node::<Text>::identity(&self.inner)
    }
}

impl<'a> Object<'a, MeteredJson> for Metered<'a, TextObject<'a>> {
    type Node = MeteredNode<'a>;
    type MemberName = Name<'a>;
    type MembersIter = Members<'a>;

    fn len(&self) -> usize {
        Object::<Text>::len(&self.inner)
    }

    fn get(&self, key: &String) -> Option<MeteredNode<'a>> {
        // A lookup walks the members.
        self.charge(1 + self.len() / 2).then_some(())?;
        self.visit(Object::<Text>::get(&self.inner, key)?, 0)
    }

    fn members(&self) -> Members<'a> {
        Members(self.wrap(Object::<Text>::members(&self.inner)))
    }

    fn try_for_each_name_node<B>(
        &self,
        buffer: &mut Buffer,
        mut f: impl FnMut(MeteredNode<'_>) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let meter = self.meter;
        self.members().try_for_each(|(name, _)| {
            Text::with_string_node(buffer, name.as_ref(), |inner| f(Metered { inner, meter }))
        })
    }
}

impl<'a> Array<'a, MeteredJson> for Metered<'a, TextArray<'a>> {
    type Node = MeteredNode<'a>;
    type ElementsIter = Items<'a>;

    fn len(&self) -> usize {
        Array::<Text>::len(&self.inner)
    }

    fn elements(&self) -> Items<'a> {
        Items(self.wrap(Array::<Text>::elements(&self.inner)))
    }

    fn is_unique(&self) -> bool {
        let paid = self.charge(8 * self.len()) && self.elements().all(|item| item.read_all());
        paid && Array::<Text>::is_unique(&self.inner)
    }
}

/// The members of an object.
pub(super) struct Members<'a>(Metered<'a, <TextObject<'a> as Object<'a, Text>>::MembersIter>);

impl<'a> Iterator for Members<'a> {
    type Item = (Name<'a>, MeteredNode<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let (name, value) = self.0.inner.next()?;
        if let Some(meter) = self.0.meter {
            for pattern in &meter.name_patterns {
                pattern.matches_name(name.as_ref(), meter);
            }
        }
        let value = self.0.visit(value, name.len())?;
        Some((name, value))
    }
}

/// The items of an array.
pub(super) struct Items<'a>(Metered<'a, <TextArray<'a> as Array<'a, Text>>::ElementsIter>);

impl<'a> Iterator for Items<'a> {
    type Item = MeteredNode<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let item = self.0.inner.next()?;
        self.0.visit(item, 0)
    }
}
