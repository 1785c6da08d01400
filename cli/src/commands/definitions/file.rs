//! Reads the text of a definitions file against its [`Format`], and names every mistake with its line.

use pilgrimage::auth::AclRule;
use pilgrimage::types::{GroupName, TopicName};
use serde_json::{Value, json};

use super::format::{BYTES, DURATION, DURATION_OR_NEVER, Format, MILLISECONDS, READ_AS};
use super::model::{Definitions, Id, Kind, Mistake, Settings, Wanted, items, typed, verbatim};
use super::spelling;
use super::yaml::{self, Node, Shape};
use crate::{input, output};

/// The objects of all documents in `text`. Messages call it `file`.
pub(super) fn read(format: &Format, file: &str, text: &str) -> Result<Definitions, Vec<Mistake>> {
    let (mut definitions, mut mistakes) = (Definitions::new(), Vec::new());
    for root in yaml::parse(text).map_err(|mistake| vec![mistake.in_file(file)])? {
        let more = document(format, file, root, &mut definitions);
        mistakes.extend(more.into_iter().map(|it| it.in_file(file)));
    }
    match mistakes.is_empty() {
        true => Ok(definitions),
        false => Err(mistakes),
    }
}

/// Adds an object, unless it is defined already. An ACL may be repeated, because its name is all of it.
pub(super) fn add(definitions: &mut Definitions, id: Id, wanted: Wanted) -> Option<Mistake> {
    if let Some(first) = definitions.get(&id).filter(|_| id.0 != Kind::Acl) {
        let why = format!("it is also defined at {}:{}", first.file, first.line);
        return Some(wanted.mistake(&id, "", &why));
    }
    definitions.insert(id, wanted);
    None
}

fn document(
    format: &Format,
    file: &str,
    mut root: Node,
    definitions: &mut Definitions,
) -> Vec<Mistake> {
    // Only at the top: further down, such a key may be a misplaced header or condition.
    if let Shape::Map(entries) = &mut root.shape {
        entries.retain(|(name, _)| !name.starts_with("x-"));
    }
    let mut mistakes = Vec::new();
    let values = value(&root, &format.0, "the file", &mut mistakes);
    if !mistakes.is_empty() {
        return mistakes;
    }
    for (section, objects) in root.entries() {
        let Some(kind) = Kind::ALL.into_iter().find(|it| it.section() == *section) else {
            continue;
        };
        let values = &values[section];
        let named = objects.entries().iter();
        let named = named.map(|(name, node)| (name.as_str(), node, &values[name]));
        let listed = objects.items().iter().zip(items(values));
        for (name, node, value) in named.chain(listed.map(|(node, value)| ("", node, value))) {
            match checked_name(kind, name, value) {
                Ok(name) => {
                    mistakes.extend(add(
                        definitions,
                        (kind, name),
                        wanted(kind, file, node, value),
                    ));
                }
                Err(why) => mistakes.push(Mistake::new(node.line, why)),
            }
        }
    }
    mistakes
}

fn checked_name(kind: Kind, name: &str, value: &Value) -> Result<String, String> {
    match kind {
        Kind::Acl => {
            let rule: AclRule = typed(value).map_err(|failure| failure.message)?;
            let rule = rule.normalized().map_err(|error| error.to_string())?;
            return Ok(rule.to_string());
        }
        Kind::Topic => {
            let topic = name.parse::<TopicName>().map_err(|it| it.to_string())?;
            if topic.is_internal() {
                return Err(format!("{name} is an internal topic"));
            }
        }
        Kind::Queue | Kind::Subscription | Kind::Schedule | Kind::Source => {
            name.parse::<GroupName>().map_err(|it| it.to_string())?;
        }
        Kind::Schema => return Ok(spelling::subject(name).to_owned()),
        Kind::User => {}
    }
    Ok(name.to_owned())
}

fn wanted(kind: Kind, file: &str, node: &Node, value: &Value) -> Wanted {
    let mut wanted = Wanted {
        file: file.to_owned(),
        line: node.line,
        settings: value.as_object().cloned().unwrap_or_default(),
        ..Wanted::default()
    };
    spelling::normalize(kind, &mut wanted.settings);
    for (name, field) in node.entries() {
        wanted.lines.insert(name.clone(), field.line);
        for (index, item) in field.items().iter().enumerate() {
            wanted.lines.insert(format!("{name}.{index}"), item.line);
        }
    }
    wanted
}

fn allows(schema: &Value, kind: &str) -> bool {
    schema["type"] == kind || items(&schema["type"]).iter().any(|it| it == kind)
}

/// The value of `node`, which messages call `name`. It is `null` after a mistake.
fn value(node: &Node, schema: &Value, name: &str, mistakes: &mut Vec<Mistake>) -> Value {
    let choices = items(&schema["anyOf"]);
    let fits = |choice: &&Value| match node.shape {
        Shape::Map(_) => allows(choice, "object"),
        Shape::List(_) => allows(choice, "array"),
        _ => allows(choice, "string"),
    };
    let schema = choices
        .iter()
        .find(fits)
        .or(choices.first())
        .unwrap_or(schema);
    let is_nullable = allows(schema, "null") && schema["required"].is_null();
    let read = match &node.shape {
        // Here null has an effect: a tombstone, or no limit.
        Shape::Blank if schema["type"].is_null() || (is_nullable && allows(schema, "string")) => {
            Err(format!("{name} has no value; if you mean null, write it"))
        }
        _ if schema["type"].is_null() => Ok(verbatim(&node.json())),
        Shape::Blank | Shape::Null if is_nullable => Ok(Value::Null),
        Shape::Blank | Shape::Null => Err(format!("{name} has no value")),
        Shape::Map(_) if allows(schema, "object") => object(node, schema, name, mistakes),
        Shape::List(all) if allows(schema, "array") => {
            let name = format!("an item of {name}");
            let item = |item| value(item, &schema["items"], &name, mistakes);
            Ok(all.iter().map(item).collect())
        }
        _ if schema["maxProperties"] == 1 => Err(format!(
            "{name} is a secret: write {{env: NAME}} or {{file: PATH}}"
        )),
        _ if allows(schema, "object") => Err(format!("{name} must be a mapping of NAME: VALUE")),
        _ if allows(schema, "array") => Err(format!("{name} must be a list, such as [a, b]")),
        Shape::Map(_) | Shape::List(_) => Err(format!("{name} must be a single value")),
        Shape::Plain(text) | Shape::Quoted(text) => {
            scalar(text, schema).map_err(|why| format!("{name}: {why}"))
        }
    };
    read.unwrap_or_else(|why| {
        mistakes.push(Mistake::new(node.line, why));
        Value::Null
    })
}

fn object(
    node: &Node,
    schema: &Value,
    name: &str,
    mistakes: &mut Vec<Mistake>,
) -> Result<Value, String> {
    let known = schema["properties"].as_object().into_iter().flatten();
    let known = Vec::from_iter(known.map(|(field, _)| field.as_str()));
    let mut fields = Settings::new();
    for (field, child) in node.entries() {
        let of_field = schema["properties"].get(field);
        let of_field = of_field.unwrap_or(&schema["additionalProperties"]);
        if of_field.is_object() {
            fields.insert(field.clone(), value(child, of_field, field, mistakes));
            continue;
        }
        let likeness = |known: &str| strsim::jaro_winkler(field, known);
        let nearest = known.iter().copied();
        let nearest = nearest.max_by(|a, b| likeness(a).total_cmp(&likeness(b)));
        let advice = match nearest.filter(|it| 0.85 < likeness(it)) {
            Some(nearest) => format!("did you mean {nearest}?"),
            None => format!("the fields are {}", known.join(", ")),
        };
        let why = format!("{name} has no field {field}; {advice}");
        mistakes.push(Mistake::new(child.line, why));
    }
    let required = items(&schema["required"]).iter().filter_map(Value::as_str);
    let missing = Vec::from_iter(required.filter(|it| !fields.contains_key(*it)));
    if !missing.is_empty() {
        return Err(format!("{name} needs {}", missing.join(" and ")));
    }
    let is_empty = node.entries().is_empty() && schema["minProperties"] == 1;
    if is_empty || (1 < fields.len() && schema["maxProperties"] == 1) {
        return Err(format!("{name} needs one of {}", known.join(", ")));
    }
    Ok(fields.into())
}

fn scalar(text: &str, schema: &Value) -> Result<Value, String> {
    // Some generators write every number with a point.
    let whole = text
        .strip_suffix(".0")
        .filter(|it| it.parse::<i64>().is_ok())
        .unwrap_or(text);
    let number = match schema[READ_AS].as_str() {
        Some(DURATION_OR_NEVER) if text.eq_ignore_ascii_case("never") => return Ok("never".into()),
        Some(DURATION | DURATION_OR_NEVER) => {
            return Ok(output::millis(input::span_ms(text)?).into());
        }
        // Kafka's way to say that there is no limit.
        Some(_) if whole == "-1" && allows(schema, "null") => return Ok(Value::Null),
        Some(MILLISECONDS) => i128::from(input::number_of_ms(whole)?),
        Some(BYTES) => i128::from(input::size(whole)?),
        _ if allows(schema, "integer") => {
            let number = whole.parse::<i64>();
            i128::from(number.map_err(|_| format!("{text:?} is not a whole number"))?)
        }
        _ if allows(schema, "boolean") => {
            return match text.to_ascii_lowercase().as_str() {
                "true" | "yes" | "on" => Ok(true.into()),
                "false" | "no" | "off" => Ok(false.into()),
                _ => Err(format!("{text:?} is not true or false")),
            };
        }
        _ if schema["enum"].is_array() => {
            let words = Vec::from_iter(items(&schema["enum"]).iter().filter_map(Value::as_str));
            let given = text.replace(' ', "");
            let word = words.iter().find(|it| it.eq_ignore_ascii_case(&given));
            let word = word.map(|word| Value::from(*word));
            return word.ok_or_else(|| format!("{text:?} is not one of {}", words.join(" | ")));
        }
        _ => return Ok(text.into()),
    };
    let bound = |keyword: &str| schema[keyword].as_i64().map(i128::from);
    match (bound("minimum"), bound("maximum")) {
        (Some(least), _) if number < least => Err(format!("{text} is less than {least}")),
        (_, Some(most)) if most < number => Err(format!("{text} is more than {most}")),
        _ => Ok(json!(number)),
    }
}
