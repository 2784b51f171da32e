//! Writes each event as one line of flat fields: those of its spans, outermost first, and then its
//! own.
//!
//! A field name appears once per line, with its innermost value. Span names are not logged.

use std::{fmt, io::Write as _, path::Path};

use serde_json::{Map, Value};
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    span::{Attributes, Id, Record},
};
use tracing_subscriber::{
    Layer,
    fmt::{MakeWriter as _, writer::BoxMakeWriter},
    layer::Context,
    registry::LookupSpan,
};

#[derive(Debug, Clone, Copy)]
pub(super) enum Format {
    /// `[time] [LEVEL] [file:line] ["message"] [key=value]…`
    Text,
    Json,
}

pub(super) struct LineLayer {
    pub(super) format: Format,
    pub(super) writer: BoxMakeWriter,
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for LineLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, ctx: Context<'_, S>) {
        let Some(span) = ctx.span(id) else { return };
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        span.extensions_mut().insert(fields);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, ctx: Context<'_, S>) {
        let Some(span) = ctx.span(id) else { return };
        if let Some(fields) = span.extensions_mut().get_mut::<Fields>() {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, ctx: Context<'_, S>) {
        let mut fields = Fields::default();
        for span in ctx.event_scope(event).into_iter().flat_map(|scope| scope.from_root()) {
            if let Some(inherited) = span.extensions().get::<Fields>() {
                for (name, value) in &inherited.values {
                    fields.set(name, value.clone());
                }
            }
        }

        event.record(&mut fields);
        // In `tracing`, a more severe level is smaller: this selects INFO, WARN and ERROR.
        if *event.metadata().level() <= Level::INFO {
            super::recent::record(&fields.clone().into_text(event.metadata()));
        }

        let line = match self.format {
            Format::Text => fields.into_text(event.metadata()),
            Format::Json => fields.into_json(event.metadata()),
        };

        // A full disk must not stop the process.
        let _written = self.writer.make_writer().write_all(line.as_bytes());
    }
}

#[derive(Clone, Default)]
struct Fields {
    message: String,
    values: Vec<(&'static str, Value)>,
}

impl Fields {
    fn set(&mut self, name: &'static str, value: Value) {
        if name == "message" {
            self.message = unquoted(value);
        } else if let Some((_, outer)) = self.values.iter_mut().find(|(known, _)| *known == name) {
            *outer = value;
        } else {
            self.values.push((name, value));
        }
    }

    fn into_text(self, meta: &Metadata<'_>) -> String {
        let time = jiff::ZonedDateTime::now().strftime("%Y/%m/%d %H:%M:%S%.3f %:z").to_string();
        let file =
            meta.file().and_then(|path| Path::new(path).file_name()?.to_str()).unwrap_or("unknown");
        let mut line = format!(
            "[{time}] [{}] [{file}:{}] [{:?}]",
            meta.level(),
            meta.line().unwrap_or(0),
            self.message
        );

        for (name, value) in self.values {
            let text = unquoted(value);
            let needs_quotes = text.is_empty()
                || text.contains([' ', '"', '[', ']', '='])
                || text.contains(char::is_control);
            line += &if needs_quotes {
                format!(" [{name}={text:?}]")
            } else {
                format!(" [{name}={text}]")
            };
        }

        line + "\n"
    }

    fn into_json(self, meta: &Metadata<'_>) -> String {
        let header = [
            ("timestamp", Value::from(format!("{:.6}", jiff::Timestamp::now()))),
            ("level", Value::from(meta.level().as_str())),
            ("message", Value::from(self.message)),
            ("target", Value::from(meta.target())),
        ];
        let object: Map<String, Value> = header
            .into_iter()
            .chain(self.values)
            .map(|(name, value)| (name.to_owned(), value))
            .collect();

        format!("{}\n", Value::Object(object))
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.set(field.name(), format!("{value:?}").into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.set(field.name(), value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.set(field.name(), value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.set(field.name(), value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.set(field.name(), value.into());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.set(field.name(), value.into());
    }
}

fn unquoted(value: Value) -> String {
    match value {
        Value::String(text) => text,
        other => other.to_string(),
    }
}
