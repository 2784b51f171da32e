//! A strict reader of the MessagePack that `rmp_serde::encode::write_named` writes.
//!
//! rmp-serde's own reader skips unknown fields. It also offers every kind of value to every visitor, so that some thirty
//! methods are compiled for each of the state's hundreds of visitors. This reader offers only the kind that a type asks
//! for, and leaves the rare kinds to rmp-serde.

use rmp::{Marker, decode};
use rmp_serde::decode::Error;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use crate::error::Corrupt;

/// The deepest nesting of values, as in rmp-serde.
const MAX_DEPTH: usize = 1024;

/// Reads the next value. A part that its type does not know is an error.
pub(super) fn read<T: DeserializeOwned>(what: &'static str, bytes: &mut &[u8]) -> Result<T, Corrupt> {
    let mut reader = Reader { rest: bytes, levels: Vec::new(), unknown_field: None };
    let value = T::deserialize(&mut reader);
    *bytes = reader.rest;
    value.map_err(|error| match reader.unknown_field {
        Some(field) => Corrupt::Unknown { what, field },
        None => Corrupt::Unreadable { what, reason: error.to_string() },
    })
}

struct Reader<'de> {
    rest: &'de [u8],
    /// The arrays, maps and enums around the next value, the outermost first.
    levels: Vec<Level<'de>>,
    /// The path of the field at which the reader has failed.
    unknown_field: Option<String>,
}

struct Level<'de> {
    /// The field or variant that is being read.
    name: Option<&'de str>,
    /// The elements or entries that are still to be read.
    n_left: u32,
}

impl<'de> Reader<'de> {
    /// Consumes `marker` if it comes next.
    fn take_marker(&mut self, marker: Marker) -> bool {
        let Some(rest) = self.rest.strip_prefix(&[marker.to_u8()]) else { return false };
        self.rest = rest;
        true
    }

    fn text(&mut self) -> Result<&'de str, Error> {
        let length = decode::read_str_len(&mut self.rest)?;
        let (text, rest) = self.rest.split_at_checked(length as usize).ok_or(Error::LengthMismatch(length))?;
        self.rest = rest;
        Ok(std::str::from_utf8(text)?)
    }

    fn enter(&mut self, n_items: u32) -> Result<(), Error> {
        if self.levels.len() >= MAX_DEPTH {
            return Err(Error::DepthLimitExceeded);
        }
        self.levels.push(Level { name: None, n_left: n_items });
        Ok(())
    }

    /// Begins the next element or entry, if there is one.
    fn next_item(&mut self) -> bool {
        let Some(level) = self.levels.last_mut().filter(|level| level.n_left > 0) else { return false };
        level.n_left -= 1;
        true
    }

    fn leave(&mut self) -> Result<(), Error> {
        match self.levels.pop() {
            Some(Level { n_left: 0, .. }) => Ok(()),
            Some(_) | None => Err(Error::custom("a value has more elements than its type")),
        }
    }
}

/// Methods for integers. The visitor checks the range of its type.
macro_rules! integers {
    ($visit:ident: $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(decode::read_int(&mut self.rest)?)
        }
    )*};
}

/// Methods that are left to rmp-serde.
macro_rules! rare {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            rmp_serde::Deserializer::new(&mut self.rest).$method(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    integers!(visit_u64: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    integers!(visit_i64: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    rare!(deserialize_u128 deserialize_i128 deserialize_f32 deserialize_f64 deserialize_char);
    rare!(deserialize_bytes deserialize_byte_buf deserialize_unit deserialize_any);

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(decode::read_bool(&mut self.rest)?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_str(self.text()?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let name = self.text()?;
        if let Some(level) = self.levels.last_mut() {
            level.name = Some(name);
        }
        visitor.visit_str(name)
    }

    /// A struct asks for this when it does not know a field.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        self.unknown_field = Some(Vec::from_iter(self.levels.iter().filter_map(|level| level.name)).join("."));
        Err(Error::custom("a field is unknown"))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.take_marker(Marker::Null) { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        rmp_serde::Deserializer::new(&mut self.rest).deserialize_unit_struct(name, visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let n_elements = decode::read_array_len(&mut self.rest)?;
        self.enter(n_elements)?;
        let value = visitor.visit_seq(Items(&mut *self))?;
        self.leave()?;
        Ok(value)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let n_entries = decode::read_map_len(&mut self.rest)?;
        self.enter(n_entries)?;
        let value = visitor.visit_map(Items(&mut *self))?;
        self.leave()?;
        Ok(value)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    /// A variant is its name, or a map from its name to its content.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let has_content = self.take_marker(Marker::FixMap(1));
        self.enter(u32::from(has_content))?;
        let value = visitor.visit_enum(Items(&mut *self))?;
        self.leave()?;
        Ok(value)
    }
}

/// What is inside the reader's innermost level.
struct Items<'a, 'de>(&'a mut Reader<'de>);

impl<'a, 'de> Items<'a, 'de> {
    fn variant_content(self) -> Result<&'a mut Reader<'de>, Error> {
        if self.0.next_item() { Ok(self.0) } else { Err(Error::custom("a variant lacks its content")) }
    }
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.0.next_item() { seed.deserialize(&mut *self.0).map(Some) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.levels.last().map(|level| level.n_left as usize)
    }
}

impl<'de> MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.0)
    }
}

impl<'de> EnumAccess<'de> for Items<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let variant = seed.deserialize(&mut *self.0)?;
        Ok((variant, self))
    }
}

impl<'de> VariantAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    /// [`Reader::leave`] refuses any content.
    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.variant_content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.variant_content()?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.variant_content()?.deserialize_map(visitor)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Nothing;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        Newtype(Option<i8>),
        Tuple(u64, i64),
        Struct { by_key: BTreeMap<(u8, String), bool> },
        Rare(u128, f64, char, (), Nothing),
    }

    fn written(value: &impl Serialize) -> Vec<u8> {
        rmp_serde::to_vec_named(value).unwrap()
    }

    fn read_as<T: DeserializeOwned>(value: &impl Serialize) -> Result<T, Corrupt> {
        read("value", &mut written(value).as_slice())
    }

    #[test]
    fn every_shape_reads_back_and_no_prefix_of_it_does() {
        let shapes = vec![
            Shape::Unit,
            Shape::Newtype(None),
            Shape::Newtype(Some(-128)),
            Shape::Tuple(u64::MAX, i64::MIN),
            Shape::Struct { by_key: BTreeMap::from([((200, "é".repeat(40)), true)]) },
            Shape::Rare(u128::MAX, 0.5, 'é', (), Nothing),
        ];
        let bytes = written(&shapes);
        let mut rest = bytes.as_slice();
        assert_eq!(read::<Vec<Shape>>("value", &mut rest).unwrap(), shapes);
        assert!(rest.is_empty());
        for length in 0..bytes.len() {
            assert!(read::<Vec<Shape>>("value", &mut &bytes[..length]).is_err(), "length {length}");
        }
    }

    #[test]
    fn a_value_that_does_not_fit_its_type_is_refused() {
        assert!(read_as::<u8>(&256).is_err());
        assert!(read_as::<u64>(&-1).is_err());
        assert!(read_as::<(u8, u8)>(&(1, 2, 3)).is_err());
        assert!(read_as::<Shape>(&"Newtype").is_err());
        assert!(read_as::<Shape>(&BTreeMap::from([("Unit", 1)])).is_err());
    }

    #[test]
    fn an_unknown_field_is_named_with_its_path() {
        let later = [BTreeMap::from([("Struct", BTreeMap::from([("colour", "red")]))])];
        let error = read_as::<Vec<Shape>>(&later).unwrap_err();
        assert!(matches!(&error, Corrupt::Unknown { field, .. } if field == "Struct.colour"), "{error}");
    }
}
