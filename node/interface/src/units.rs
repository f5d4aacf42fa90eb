//! Parses sizes and durations as users type them.

use standby_core::input;

/// Parses a size in bytes, such as `2Gi`, `1.5GB`, `1e+08` or `100_000`. As in Kubernetes, `G` is
/// decimal and `Gi` is binary.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let expected = || "must be a size such as 512Mi, 2Gi, 1.5GB or 1073741824".to_owned();
    size(text).ok_or_else(expected)
}

fn size(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = &text[number.len()..];
    let unit: u128 = match unit.strip_suffix('b').unwrap_or(unit) {
        "" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "t" => 1_000_000_000_000,
        "ki" => 1 << 10,
        "mi" => 1 << 20,
        "gi" => 1 << 30,
        "ti" => 1 << 40,
        _ => return None,
    };
    scaled(number.trim_end(), unit)
}

/// Parses a whole number, also as `1e+04` or `10_000`.
pub fn parse_count(text: &str) -> Result<u64, String> {
    scaled(text.trim(), 1).ok_or_else(|| "must be a whole number".to_owned())
}

/// Parses a duration with a unit into milliseconds.
pub fn parse_duration_ms(text: &str) -> Result<u64, String> {
    let duration = input::duration(text)?;
    // A fraction of a millisecond must not turn into 0, which often means "never".
    let is_exact = duration.subsec_nanos().is_multiple_of(1_000_000);
    let whole = u64::try_from(duration.as_millis()).ok();
    (whole.filter(|_| is_exact)).ok_or_else(|| "must be whole milliseconds".to_owned())
}

/// Parses the value of a flag whose name ends in `-ms`, where a bare number is milliseconds.
pub fn parse_milliseconds(text: &str) -> Result<u64, String> {
    parse_count(text).or_else(|_| parse_duration_ms(text))
}

/// Multiplies a decimal number by `unit`. Without a unit, it must be whole.
fn scaled(number: &str, unit: u128) -> Option<u64> {
    let number = number.replace('_', "");
    let (number, exponent) = number.split_once(['e', 'E']).unwrap_or((&number, "0"));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let product = digits.checked_mul(unit)?;
    let product = product.checked_mul(10_u128.checked_pow(exponent.parse().ok()?)?)?;
    let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let is_valid = unit > 1 || product.is_multiple_of(scale);
    u64::try_from(product / scale).ok().filter(|_| is_valid)
}

#[cfg(test)]
mod tests;
