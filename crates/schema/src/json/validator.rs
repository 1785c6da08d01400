//! Checking JSON against a schema within a budget, and saying where it fails.

use std::sync::{Arc, OnceLock};

use jsonschema::error::ValidationErrorKind as Kind;
use jsonschema::json::Node;
use jsonschema::{Draft, Keyword, ValidationError};
use serde_json::{Value, json};

use super::cost::Cost;
use super::graph::Graph;
use super::metered::{Meter, Metered, MeteredJson, MeteredNode, Text, TextNode};
use super::pattern::{self, Pattern};
use super::{documents, flat, not_json, text, violation};
use crate::{Violation, limits};

/// The budget of every record, and what each of its bytes adds. A plain schema needs under one step for a byte.
const BASE_STEPS: usize = 1 << 20;
const BYTE_STEPS: usize = 64;
/// The most errors that are built in search of the one to report.
const ERRORS: usize = 4096;
/// The memory that they may take, and what one takes besides the part of the schema that it quotes.
const ERROR_MEMORY: usize = 64 << 20;
const ERROR_BYTES: usize = 512;

/// A compiled schema.
pub(super) struct Validator {
    compiled: jsonschema::Validator<MeteredJson>,
    cost: Cost,
    name_patterns: Vec<Arc<Pattern>>,
    /// Whether the errors of a failed check are sure to fit in [`ERROR_MEMORY`].
    explains: bool,
}

impl Validator {
    pub(super) fn new(graph: &Graph, cost: Cost) -> Result<Self, String> {
        let patterns = graph.patterns.clone();
        let name_patterns = graph.backtracking_names();
        let options = jsonschema::options_for::<MeteredJson>().offline();
        let options = if name_patterns.is_empty() {
            options.with_pattern_options(pattern::linear())
        } else {
            options.with_pattern_options(pattern::backtracking(pattern::MAX_BACKTRACKS))
        };
        let compiled = options
            .with_draft(Draft::Draft202012)
            .should_validate_formats(true)
            .with_keyword("pattern", move |_, source, _| {
                let known = source.as_str().and_then(|source| patterns.get(source));
                let known = known.ok_or_else(|| ValidationError::schema("invalid pattern"))?;
                Ok(Box::new(MeteredPattern(Arc::clone(known))))
            })
            .build(&flat::document(graph))
            .map_err(|error| format!("{:.300}", error.to_string()))?;
        // When the budget ends, the subschemas of the current value still report.
        let errors = ERRORS + cost.fan_out;
        let explains = errors.saturating_mul(ERROR_BYTES + graph.quoted_bytes) <= ERROR_MEMORY;
        Ok(Self {
            compiled,
            cost,
            name_patterns,
            explains,
        })
    }

    pub(super) fn check(&self, json: &[u8]) -> Result<(), Violation> {
        text::check_bounds(json, self.cost.data_depth).map_err(violation)?;
        let document = Text::parse(json).map_err(not_json)?;
        let steps = BASE_STEPS.saturating_add(json.len().saturating_mul(BYTE_STEPS));
        let meter = self.meter(steps);
        let valid = self.compiled.is_valid(metered(document.root(), &meter));
        if meter.is_spent() {
            let reason = "checking it against the schema takes too many steps";
            return Err(violation(reason.into()));
        }
        if valid {
            return Ok(());
        }
        let explained = self.explain(document.root(), steps);
        Err(explained.unwrap_or_else(|| violation("it does not match the schema".into())))
    }

    /// Validates again, this time with errors. A failed union collects those of all its branches.
    fn explain(&self, value: TextNode<'_>, steps: usize) -> Option<Violation> {
        if !self.explains {
            return None;
        }
        let steps = steps.saturating_mul(4);
        let mut meter = self.meter(steps);
        meter.error_steps = steps / ERRORS;
        let error = self.compiled.validate(metered(value, &meter)).err()?;
        (!meter.is_spent()).then(|| describe(cause(&error)))
    }

    fn meter(&self, steps: usize) -> Meter {
        let mut meter = Meter::new(steps);
        meter.value_steps = self.cost.value_steps;
        meter.name_steps = self.cost.name_steps;
        meter.name_patterns.clone_from(&self.name_patterns);
        meter
    }
}

/// Checks the text of a schema against the meta-schema of its draft.
pub(super) fn check_schema(text: &str, draft: Draft) -> Result<(), String> {
    static META: [OnceLock<Result<Validator, String>>; 5] = [const { OnceLock::new() }; 5];
    let index = match draft {
        Draft::Draft4 => 0,
        Draft::Draft6 => 1,
        Draft::Draft201909 => 2,
        Draft::Draft202012 => 3,
        _ => 4,
    };
    let meta = META[index].get_or_init(|| {
        let options = jsonschema::options_for::<MeteredJson>().offline();
        let options = options.with_draft(draft).should_validate_formats(false);
        let compiled = options.build(&json!({ "$ref": documents::meta_schema(draft) }));
        Ok(Validator {
            compiled: compiled.map_err(|error| error.to_string())?,
            cost: Cost {
                data_depth: limits::SCHEMA_DEPTH,
                fan_out: 1,
                value_steps: 1,
                name_steps: 0,
            },
            name_patterns: Vec::new(),
            explains: true,
        })
    });
    let verdict = meta.as_ref()?.check(text.as_bytes());
    verdict.map_err(|violation| format!("it is not a valid JSON Schema: {violation}"))
}

fn metered<'a>(inner: TextNode<'a>, meter: &'a Meter) -> MeteredNode<'a> {
    let meter = Some(meter);
    Metered { inner, meter }
}

/// The error to report: for a union, that of the only branch which is meant for such a value.
fn cause<'e>(mut error: &'e ValidationError<'e>) -> &'e ValidationError<'e> {
    while let Kind::AnyOf { context } | Kind::OneOfNotValid { context } = error.kind() {
        let path = error.instance_path().as_str();
        // A branch for another type, or with another constant in a member that tells the branches apart.
        let rules_out = |error: &ValidationError<'_>| {
            let below = error.instance_path().as_str().get(path.len()..);
            match (error.kind(), below.unwrap_or("").matches('/').count()) {
                (Kind::Type { .. } | Kind::FalseSchema, levels) => levels == 0,
                (Kind::Constant { .. }, levels) => levels <= 1,
                _ => false,
            }
        };
        let mut meant = context.iter().filter(|it| !it.iter().any(rules_out));
        match (meant.next().and_then(|it| it.first()), meant.next()) {
            (Some(first), None) => error = first,
            _ => break,
        }
    }
    error
}

fn describe(error: &ValidationError<'_>) -> Violation {
    let mut path = error.instance_path().as_str().to_owned();
    let mut enter = |name: &str| {
        path.push('/');
        path.push_str(&name.replace('~', "~0").replace('/', "~1"));
    };
    let reason = match error.kind() {
        Kind::Required {
            property: Value::String(name),
        } => {
            enter(name);
            "it is required, but missing".into()
        }
        Kind::AdditionalProperties { unexpected } | Kind::UnevaluatedProperties { unexpected }
            if !unexpected.is_empty() =>
        {
            enter(&unexpected[0]);
            "the schema does not allow this property".into()
        }
        Kind::AdditionalItems { limit } => format!("it has more than {limit} items"),
        Kind::UnevaluatedItems { .. } => "it has items that the schema does not allow".into(),
        Kind::Not { .. } => "the value matches the schema under `not`".into(),
        Kind::FalseSchema => "the schema does not allow this value".into(),
        Kind::PropertyNames { error } => error.masked_with("a property's name").to_string(),
        _ => error.masked_with("the value").to_string(),
    };
    Violation { path, reason }
}

/// The keyword `pattern`, charged to the record's budget.
struct MeteredPattern(Arc<Pattern>);

impl<'i> Keyword<'i, MeteredJson> for MeteredPattern {
    fn is_valid(&self, value: MeteredNode<'i>) -> bool {
        let own = Meter::new(BASE_STEPS);
        let meter = value.meter.unwrap_or(&own);
        let matches = |len| self.0.matches(value.inner, len, meter);
        value.as_string().is_none_or(|it| matches(it.len()))
    }

    fn validate(&self, value: MeteredNode<'i>) -> Result<(), ValidationError<'i>> {
        if self.is_valid(value) {
            return Ok(());
        }
        let source = &self.0.source;
        let reason = format!("it does not match the pattern {source:.200}");
        Err(ValidationError::custom(reason))
    }
}
