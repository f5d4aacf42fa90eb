//! Converts a JSON request to a gRPC message, by the message's descriptor. It accepts what Go's
//! `protojson` does, and has its error texts. No tree is built, so memory is bounded by the input.

use std::borrow::Cow;
use std::fmt::Display;

use base64::Engine as _;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use tonic::Status;

use super::scanner::Scanner;
use crate::codec::PREFIX_BYTES;
use crate::error::EtcdError;
use crate::limits::{GATEWAY_MESSAGE_DEPTH_MAX, GATEWAY_QUOTED_BYTES};
use crate::server::messages;

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
const BASE64: GeneralPurpose = GeneralPurpose::new(&STANDARD, LENIENT);
const BASE64_URL: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, LENIENT);

/// Converts `json`, which the [`Scanner`] has accepted, to a message with its gRPC prefix.
pub(super) fn to_grpc(message: &MessageDescriptor, json: &[u8]) -> Result<Bytes, Status> {
    let json = std::str::from_utf8(json).map_err(|error| {
        let valid = String::from_utf8_lossy(&json[..error.valid_up_to()]);
        let place = place_after(&valid);
        Status::invalid_argument(format!(
            "proto: syntax error {place}: invalid UTF-8 in string"
        ))
    })?;
    let mut out = Vec::with_capacity(PREFIX_BYTES + json.len());
    out.resize(PREFIX_BYTES, 0);
    let mut tokens = Tokens {
        json,
        start: 0,
        end: 0,
    };
    tokens.advance();
    tokens.message(message, &mut out, 0)?;
    messages::finish(out, false)
}

/// A cursor over the tokens of valid JSON, without its commas and colons. The conversions start at
/// the first token of their value and stop at its last.
struct Tokens<'a> {
    json: &'a str,
    start: usize,
    end: usize,
}

impl<'a> Tokens<'a> {
    fn current(&self) -> &'a str {
        &self.json[self.start..self.end]
    }

    /// Moves to the next token and returns it. It is empty at the end.
    fn advance(&mut self) -> &'a str {
        let is_separator = |byte: u8| Scanner::is_space(byte) || matches!(byte, b',' | b':');
        let rest = self.json[self.end..].bytes();
        self.start = self.end + rest.take_while(|byte| is_separator(*byte)).count();
        let rest = &self.json.as_bytes()[self.start..];
        let length = match rest.first() {
            Some(b'{' | b'}' | b'[' | b']') => 1,
            Some(b'"') => {
                let mut at = 1;
                while let Some(byte) = rest.get(at).filter(|byte| **byte != b'"') {
                    at += 1 + usize::from(*byte == b'\\');
                }
                at + 1
            }
            _ => {
                let ends = |byte: &u8| is_separator(*byte) || matches!(byte, b'}' | b']');
                rest.iter().position(ends).unwrap_or(rest.len())
            }
        };
        self.end = self.start + length;
        self.current()
    }

    fn skip_value(&mut self) {
        let mut depth = 0_usize;
        loop {
            match self.current() {
                "{" | "[" => depth += 1,
                "}" | "]" => depth -= 1,
                _ => {}
            }
            if depth == 0 {
                return;
            }
            self.advance();
        }
    }

    /// The content of the current token, if it is a string.
    fn text(&self) -> Result<Option<Cow<'a, str>>, Status> {
        let token = self.current();
        let Some(content) = token
            .strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'))
        else {
            return Ok(None);
        };
        if !content.contains('\\') {
            return Ok(Some(content.into()));
        }
        let unescaped = serde_json::from_str::<String>(token);
        let invalid = |_| self.error("syntax error ", "invalid escape code in string");
        Ok(Some(unescaped.map_err(invalid)?.into()))
    }

    fn message(
        &mut self,
        message: &MessageDescriptor,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), Status> {
        self.expect("{")?;
        // Only transactions nest.
        if depth == GATEWAY_MESSAGE_DEPTH_MAX {
            return Err(EtcdError::TxnTooDeep.into());
        }
        // Sets of field numbers.
        let mut seen = 0_u128;
        let mut set = 0_u128;
        let bit = |field: &FieldDescriptor| 1_u128 << field.number();
        while self.advance() != "}" {
            let name = self.text()?.unwrap_or_default();
            let field = message.get_field_by_name(&name);
            let Some(field) = field.or_else(|| message.get_field_by_json_name(&name)) else {
                self.advance();
                self.skip_value();
                continue;
            };
            let key = Self { ..*self };
            if seen & bit(&field) != 0 {
                return Err(key.error("", format_args!("duplicate field {}", key.quoted())));
            }
            seen |= bit(&field);
            if self.advance() == "null" {
                continue;
            }
            if let Some(oneof) = field.containing_oneof()
                && oneof.fields().any(|other| set & bit(&other) != 0)
            {
                let name = key.quoted();
                let oneof = oneof.full_name();
                let what = format!("error parsing {name}, oneof {oneof} is already set");
                return Err(key.error("", what));
            }
            set |= bit(&field);
            if field.is_list() {
                self.expect("[")?;
                while self.advance() != "]" {
                    self.value(&field, out, depth)?;
                }
            } else {
                self.value(&field, out, depth)?;
            }
        }
        Ok(())
    }

    fn value(
        &mut self,
        field: &FieldDescriptor,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), Status> {
        let number = field.number();
        let kind = field.kind();
        if let Kind::Message(message) = &kind {
            let mut inner = Vec::new();
            self.message(message, &mut inner, depth + 1)?;
            put_bytes(number, &inner, out);
            return Ok(());
        }
        let text = self.text()?;
        let whole = || integer(text.as_deref().unwrap_or(self.current()));
        let written = match (&kind, text.as_deref()) {
            (Kind::String, Some(text)) => {
                put_bytes(number, text.as_bytes(), out);
                Some(())
            }
            (Kind::Bytes, Some(text)) => base64(text).map(|bytes| put_bytes(number, &bytes, out)),
            (Kind::Bool, None) => {
                let value = self.current().parse::<bool>().ok();
                value.map(|flag| put_integer(number, flag.into(), out))
            }
            (Kind::Int64, _) => {
                let value = whole().and_then(|integer| i64::try_from(integer).ok());
                value.map(|integer| put_integer(number, integer, out))
            }
            (Kind::Uint64, _) => {
                let value = whole().and_then(|integer| u64::try_from(integer).ok());
                value.map(|integer| put_integer(number, integer.cast_signed(), out))
            }
            (Kind::Enum(values), Some(name)) => {
                // An unknown name is ignored, like an unknown field.
                if let Some(value) = values.get_value_by_name(name) {
                    put_integer(number, value.number().into(), out);
                }
                Some(())
            }
            (Kind::Enum(_), None) => {
                let value = whole().and_then(|integer| i32::try_from(integer).ok());
                value.map(|integer| put_integer(number, integer.into(), out))
            }
            _ => None,
        };
        written.ok_or_else(|| {
            let kind = match kind {
                Kind::Enum(_) => "enum".to_owned(),
                scalar => format!("{scalar:?}"),
            };
            let name = field.json_name();
            let value = self.quoted();
            let what = format!("invalid value for {kind} field {name}: {value}");
            self.error("", what)
        })
    }

    fn expect(&self, token: &str) -> Result<(), Status> {
        if self.current() == token {
            return Ok(());
        }
        let what = format!("unexpected token {}", self.quoted());
        Err(self.error("syntax error ", what))
    }

    /// The current token, shortened for an error message.
    fn quoted(&self) -> &'a str {
        let token = self.current();
        &token[..token.floor_char_boundary(GATEWAY_QUOTED_BYTES)]
    }

    fn error(&self, kind: &str, what: impl Display) -> Status {
        let place = place_after(&self.json[..self.start]);
        Status::invalid_argument(format!("proto: {kind}{place}: {what}"))
    }
}

fn place_after(text: &str) -> String {
    let line = text.matches('\n').count() + 1;
    let last_line = text.rsplit('\n').next().unwrap_or_default();
    let column = last_line.chars().count() + 1;
    format!("(line {line}:{column})")
}

fn put_bytes(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn put_integer(number: u32, value: i64, out: &mut Vec<u8>) {
    encode_key(number, WireType::Varint, out);
    encode_varint(value.cast_unsigned(), out);
}

/// Decodes either alphabet, with or without padding and line breaks.
fn base64(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text).ok().or_else(|| {
        let text = text.replace(['\r', '\n'], "");
        let decoded = BASE64.decode(&text);
        decoded.or_else(|_| BASE64_URL.decode(&text)).ok()
    })
}

/// The exact value of a whole number. Lua writes large ones with an exponent, as in `7.5e+18`.
fn integer(text: &str) -> Option<i128> {
    if !text.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
        return None;
    }
    if let Ok(plain) = text.parse() {
        return Some(plain);
    }
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let fraction = fraction.trim_end_matches('0');
    let digits: i128 = [whole, fraction].concat().parse().ok()?;
    let exponent = exponent.parse::<i32>().ok()?;
    let exponent = exponent.checked_sub(i32::try_from(fraction.len()).ok()?)?;
    let scale = 10_i128.checked_pow(exponent.unsigned_abs())?;
    if exponent < 0 {
        (digits % scale == 0).then_some(digits / scale)
    } else {
        digits.checked_mul(scale)
    }
}

#[cfg(test)]
mod tests;
