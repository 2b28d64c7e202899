//! Writes bytes and times as Arrow's JSON writer would, in a tenth of its time. It formats each byte with `write!`, and
//! allocates a text for each time.

use datafusion::arrow::array::{Array, AsArray as _, Float64Array, LargeBinaryArray, TimestampMillisecondArray};
use datafusion::arrow::datatypes::{DataType, FieldRef, TimeUnit};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::json::writer::{Encoder, EncoderFactory, EncoderOptions, NullableEncoder};
use jiff::Timestamp;
use jiff::fmt::temporal::DateTimePrinter;
use serde_json::Value;

use crate::column::{MAX_TIME_MS, ZONE};

/// Replaces the encoders for the types of our own columns.
#[derive(Debug)]
pub(super) struct Encoders;

impl EncoderFactory for Encoders {
    fn make_default_encoder<'a>(
        &self,
        _: &'a FieldRef,
        array: &'a dyn Array,
        options: &'a EncoderOptions,
    ) -> Result<Option<NullableEncoder<'a>>, ArrowError> {
        let encoder: Box<dyn Encoder> = match array.data_type() {
            DataType::LargeBinary => Box::new(Hexadecimal(array.as_binary())),
            DataType::Timestamp(TimeUnit::Millisecond, Some(zone)) if **zone == *ZONE => {
                let times: &TimestampMillisecondArray = array.as_primitive();
                // A query can compute years that the two libraries write differently.
                if !times.values().iter().all(|millis| (0..=MAX_TIME_MS.cast_signed()).contains(millis)) {
                    return Ok(None);
                }
                Box::new(Times(times))
            }
            // Restate writes them as null, so only the format that keeps everything differs.
            DataType::Float64 if options.explicit_nulls() && has_unwritable(array.as_primitive()) => {
                Box::new(Floats(array.as_primitive()))
            }
            _ => return Ok(None),
        };
        Ok(Some(NullableEncoder::new(encoder, array.nulls().cloned())))
    }
}

struct Hexadecimal<'a>(&'a LargeBinaryArray);

impl Encoder for Hexadecimal<'_> {
    fn encode(&mut self, index: usize, out: &mut Vec<u8>) {
        let bytes = self.0.value(index);
        out.push(b'"');
        let start = out.len();
        out.resize(start + 2 * bytes.len(), 0);
        hex::encode_to_slice(bytes, &mut out[start..]).expect("each byte has two digits");
        out.push(b'"');
    }
}

fn has_unwritable(numbers: &Float64Array) -> bool {
    numbers.values().iter().any(|number| !number.is_finite())
}

/// JSON has no numbers for `NaN` and `inf`, so they become texts.
struct Floats<'a>(&'a Float64Array);

impl Encoder for Floats<'_> {
    fn encode(&mut self, index: usize, out: &mut Vec<u8>) {
        let number = self.0.value(index);
        let value = if number.is_finite() { Value::from(number) } else { Value::from(number.to_string()) };
        serde_json::to_writer(out, &value).expect("a vector grows");
    }
}

struct Times<'a>(&'a TimestampMillisecondArray);

impl Encoder for Times<'_> {
    fn encode(&mut self, index: usize, out: &mut Vec<u8>) {
        let millis = self.0.value(index);
        let time = Timestamp::from_millisecond(millis).expect("the range was checked");
        let digits = if millis % 1000 == 0 { 0 } else { 3 };
        out.push(b'"');
        DateTimePrinter::new().precision(Some(digits)).print_timestamp(&time, &mut *out).expect("a vector grows");
        out.push(b'"');
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::sync::Arc;

    use datafusion::arrow::array::{ArrayRef, RecordBatch};
    use datafusion::arrow::json::writer::{JsonArray, WriterBuilder};

    use super::*;

    #[test]
    fn the_output_is_that_of_arrow() {
        let times = |millis: [Option<i64>; 4]| {
            Arc::new(TimestampMillisecondArray::from(millis.to_vec()).with_timezone(ZONE)) as ArrayRef
        };
        let bytes = LargeBinaryArray::from(vec![Some(&[0, 15, 160, 255][..]), Some(&[]), None, Some(b"text")]);
        let batch = RecordBatch::try_from_iter([
            ("usual", times([Some(0), Some(1_795_000_000_010), None, Some(1_795_000_000_100)])),
            ("far", times([Some(-1), Some(400_000_000_000_000), None, Some(1)])),
            ("bytes", Arc::new(bytes)),
        ])
        .unwrap();
        let json = |builder: WriterBuilder| {
            let mut writer = builder.build::<_, JsonArray>(Vec::new());
            writer.write(&batch).unwrap();
            String::from_utf8(writer.into_inner()).unwrap()
        };
        assert_eq!(json(WriterBuilder::new().with_encoder_factory(Arc::new(Encoders))), json(WriterBuilder::new()));
    }
}
