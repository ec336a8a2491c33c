//! Records as messages of `.proto` files: each new field of the contract is read without a change here.

use std::{collections::BTreeMap, mem::take};

use andante_formats::{
    name::{is_same, nearest},
    value,
};
use prost::{DecodeError, Message as _};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::{JsonError, Node};

/// What the `.proto` files don't tell of their messages.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Fields that may not be left out, as `Message.field`.
    pub required: &'static [&'static str],
    /// Names of fields with a moment in UTC milliseconds.
    pub moments: &'static [&'static str],
    /// Reads a moment as people write it, or a number of milliseconds. The second argument is the current time.
    pub moment: fn(&str, u64) -> Result<u64, String>,
}

/// Reads a moment from the name of its field and its text.
type Moment<'a> = &'a dyn Fn(&str, &str) -> Result<u64, String>;

/// The messages that records may be.
#[derive(Debug)]
pub struct Schema {
    messages: BTreeMap<String, DescriptorProto>,
    enums: BTreeMap<String, EnumDescriptorProto>,
    rules: Rules,
}

impl Schema {
    /// The messages of an encoded `FileDescriptorSet`.
    ///
    /// # Errors
    /// It is none.
    pub fn new(descriptors: &[u8], rules: Rules) -> Result<Self, DecodeError> {
        let mut schema = Schema { messages: BTreeMap::new(), enums: BTreeMap::new(), rules };
        for file in FileDescriptorSet::decode(descriptors)?.file {
            let scope = format!(".{}", file.package());
            schema.add(&scope, file.message_type, file.enum_type);
        }
        Ok(schema)
    }

    fn add(&mut self, scope: &str, messages: Vec<DescriptorProto>, enums: Vec<EnumDescriptorProto>) {
        self.enums.extend(enums.into_iter().map(|of| (format!("{scope}.{}", of.name()), of)));
        for mut message in messages {
            let name = format!("{scope}.{}", message.name());
            self.add(&name, take(&mut message.nested_type), take(&mut message.enum_type));
            self.messages.insert(name, message);
        }
    }

    /// Reads a record as the message with this full name, like `.andante.v1.Candidate`. Also returns the names of the
    /// fields that it gives, sorted; `null` gives nothing.
    ///
    /// Texts are cleaned as [`value::clean`] does. Numbers may be texts, lists may be one text with separators.
    /// Moments such as `+2h` count from `now_ms`.
    ///
    /// # Errors
    /// The first field that is unknown, given twice, missing or wrong.
    pub fn read<T: DeserializeOwned>(
        &self,
        message: &str,
        node: Node<'_>,
        now_ms: u64,
    ) -> Result<(T, Vec<String>), JsonError> {
        self.read_with(message, node, &|_, text| (self.rules.moment)(text, now_ms))
    }

    /// Like [`Schema::read`], with another way to read moments.
    ///
    /// # Errors
    /// The first field that is unknown, given twice, missing or wrong.
    pub fn read_with<T: DeserializeOwned>(
        &self,
        message: &str,
        node: Node<'_>,
        moment: Moment<'_>,
    ) -> Result<(T, Vec<String>), JsonError> {
        let object = self.message(&self.messages[message], node, moment)?;
        let mut given: Vec<String> = object.keys().cloned().collect();
        given.sort();
        let record = serde_json::from_value(Value::Object(object)).map_err(|error| node.error(error.to_string()))?;
        Ok((record, given))
    }

    /// The names of a message's fields.
    pub fn fields(&self, message: &str) -> impl Iterator<Item = &str> {
        self.messages[message].field.iter().map(FieldDescriptorProto::name)
    }

    /// Whether a message has this field, however its name is written.
    pub fn has_field(&self, message: &str, name: &str) -> bool {
        self.fields(message).any(|field| is_same(field, name))
    }

    /// The message in the contract's own JSON.
    fn message(
        &self,
        message: &DescriptorProto,
        node: Node<'_>,
        moment: Moment<'_>,
    ) -> Result<Map<String, Value>, JsonError> {
        let fields = &message.field;
        let mut object = Map::new();
        for (name, member) in node.members()? {
            let field = fields.iter().find(|field| field.name() == name);
            let Some(field) = field.or_else(|| fields.iter().find(|field| is_same(field.name(), &name))) else {
                return Err(member.error(unknown(&name, fields)));
            };
            let read = if member.is_null() { Ok(Value::Null) } else { self.field(field, member, moment) };
            let read = read.map_err(|error| error.within(field.name()))?;
            if !read.is_null() && object.insert(field.name().to_owned(), read).is_some() {
                return Err(member.error("the key appears twice").within(field.name()));
            }
        }
        let is_required = |field: &str| {
            self.rules.required.iter().any(|required| required.split_once('.') == Some((message.name(), field)))
        };
        match fields.iter().find(|field| is_required(field.name()) && !object.contains_key(field.name())) {
            Some(field) => {
                Err(node.error(format!("the value is missing. Write {}", self.wanted(field))).within(field.name()))
            }
            None => Ok(object),
        }
    }

    fn field(&self, field: &FieldDescriptorProto, node: Node<'_>, moment: Moment<'_>) -> Result<Value, JsonError> {
        let is_texts = field.r#type() == Type::String && field.label() == Label::Repeated;
        match self.entry(field) {
            Some(entry) if node.is_object() => self.map(entry, node, moment),
            None if is_texts && node.is_text() => Ok(value::list(&node.text()?).into()),
            None if field.label() != Label::Repeated => self.single(field, node, moment),
            None if node.is_list() => {
                let mut list = Vec::new();
                for (i, item) in node.items()?.into_iter().enumerate() {
                    let read = self.single(field, item, moment).map_err(|error| error.within(format_args!("[{i}]")))?;
                    // As in a list that is one text.
                    if read != "" {
                        list.push(read);
                    }
                }
                Ok(list.into())
            }
            _ => Err(self.unwanted(field, node)),
        }
    }

    /// A map whose entries have this type.
    fn map(&self, entry: &DescriptorProto, node: Node<'_>, moment: Moment<'_>) -> Result<Value, JsonError> {
        let mut map = Map::new();
        for (key, member) in node.members()? {
            let key = value::clean(&key);
            if member.is_null() {
                continue;
            }
            if map.contains_key(&key) {
                return Err(member.error("the key appears twice").within(&key));
            }
            // An entry has two fields: its key and its value.
            let read = self.single(&entry.field[1], member, moment).map_err(|error| error.within(&key))?;
            map.insert(key, read);
        }
        Ok(map.into())
    }

    /// A value that is no list; null if it says that nothing is set.
    fn single(&self, field: &FieldDescriptorProto, node: Node<'_>, moment: Moment<'_>) -> Result<Value, JsonError> {
        let text = if node.is_text() { Some(node.text()?) } else { None };
        let given = text.as_deref().or(node.is_number().then_some(node.raw));
        let read = match (field.r#type(), given) {
            (Type::Message, _) => {
                return self.message(&self.messages[field.type_name()], node, moment).map(Value::Object);
            }
            (Type::String | Type::Bytes, Some(given)) if text.is_some() => Ok(value::clean(given).into()),
            (Type::Enum, Some(given)) => self.constant(field, given),
            (Type::Double | Type::Float, Some(given)) => value::decimal(given).map(Value::from),
            (Type::Uint32 | Type::Uint64, Some(given)) => {
                self.whole(field, given, text.is_some(), moment).map(Value::from)
            }
            (Type::Bool, None) if matches!(node.raw, "true" | "false") => Ok((node.raw == "true").into()),
            _ => return Err(self.unwanted(field, node)),
        };
        read.map_err(|why| node.error(why))
    }

    fn whole(
        &self,
        field: &FieldDescriptorProto,
        given: &str,
        is_text: bool,
        moment: Moment<'_>,
    ) -> Result<u64, String> {
        let number = match is_text {
            _ if field.name().ends_with("_micros") => value::micros(given)?,
            true if self.is_moment(field) => moment(field.name(), given)?,
            true => value::whole(given)?,
            // One place knows which numbers are none of milliseconds.
            false if self.is_moment(field) => moment(field.name(), &value::whole_literal(given)?.to_string())?,
            false => value::whole_literal(given)?,
        };
        if field.r#type() == Type::Uint32 && number > u64::from(u32::MAX) {
            return Err(format!("{given} is too large"));
        }
        Ok(number)
    }

    /// The short name of an enum's value, from its short or full name in any case, or its number. Null if it says that
    /// nothing is set.
    fn constant(&self, field: &FieldDescriptorProto, given: &str) -> Result<Value, String> {
        let given = value::clean(given);
        let known = self.constants(field);
        let found = known.iter().find(|(number, short, full)| {
            is_same(short, &given) || is_same(full, &given) || number.to_string() == given
        });
        match found {
            Some((0, ..)) => Ok(Value::Null),
            Some((_, short, _)) => Ok((*short).into()),
            None => Err(format!("{given:?} is unknown. Write {}", self.wanted(field))),
        }
    }

    /// Numbers, short names and full names of the values of a field's enum.
    fn constants(&self, field: &FieldDescriptorProto) -> Vec<(i32, &str, &str)> {
        let values = &self.enums[field.type_name()].value;
        // `BILLABLE_KIND_UNSPECIFIED` tells what the other names begin with.
        let prefix = values.first().and_then(|unset| unset.name().strip_suffix("UNSPECIFIED")).unwrap_or_default();
        let constants = values.iter().map(|value| {
            let full = value.name();
            (value.number(), full.strip_prefix(prefix).unwrap_or(full), full)
        });
        constants.collect()
    }

    fn entry(&self, field: &FieldDescriptorProto) -> Option<&DescriptorProto> {
        let is_entry = |message: &&DescriptorProto| message.options.as_ref().is_some_and(|options| options.map_entry());
        self.messages.get(field.type_name()).filter(is_entry)
    }

    fn is_moment(&self, field: &FieldDescriptorProto) -> bool {
        self.rules.moments.contains(&field.name())
    }

    fn unwanted(&self, field: &FieldDescriptorProto, node: Node<'_>) -> JsonError {
        node.error(format!("{} has the wrong type. Write {}", node.shown(), self.wanted(field)))
    }

    /// What a field takes, with an example.
    fn wanted(&self, field: &FieldDescriptorProto) -> String {
        let is_list = field.label() == Label::Repeated;
        match field.r#type() {
            _ if self.entry(field).is_some() => r#"an object like {"a": "b"}"#.to_owned(),
            Type::String if is_list => r#"a list of strings like ["a", "b"]"#.to_owned(),
            Type::String | Type::Bytes => r#"a string in quotes like "a""#.to_owned(),
            Type::Message => {
                let fields = self.messages[field.type_name()].field.iter();
                let fields: Vec<String> = fields.map(|field| format!("\"{}\": …", field.name())).collect();
                let object = format!("{{{}}}", fields.join(", "));
                if is_list { format!("a list like [{object}]") } else { format!("an object like {object}") }
            }
            Type::Enum => {
                let names: Vec<&str> = self.constants(field).iter().skip(1).map(|(_, short, _)| *short).collect();
                format!("one of {}", names.join(", "))
            }
            Type::Bool => "true or false".to_owned(),
            Type::Double | Type::Float => "a number like 0.5".to_owned(),
            _ if self.is_moment(field) => r#"a time like "2026-05-01T08:00:00Z" or "+2h""#.to_owned(),
            _ if field.name().ends_with("_ms") => "milliseconds like 30000".to_owned(),
            _ => "a whole number like 5000000".to_owned(),
        }
    }
}

fn unknown(name: &str, fields: &[FieldDescriptorProto]) -> String {
    let known = || fields.iter().map(|field| field.name());
    let meant = nearest(name, known()).map(|near| format!(" Did you mean `{near}`?")).unwrap_or_default();
    format!("unknown field `{name}`.{meant} The known fields are {}", known().collect::<Vec<_>>().join(", "))
}
