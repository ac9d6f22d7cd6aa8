//! Converts decimals between text and a two's complement integer with a scale. Values are never rounded.

use num_bigint::BigInt;

/// Limit on a decimal's scale and on the length of its text. Its binary form may have half as many bytes.
/// There is a limit because conversion takes quadratic time, and a large scale is written out as zeros.
const MAX_DIGITS: usize = 2000;

/// Formats a decimal. Returns `None` if it has too many digits.
pub(crate) fn format(unscaled: &[u8], scale: i64) -> Option<String> {
    let zeros = usize::try_from(scale.unsigned_abs()).ok().filter(|zeros| *zeros <= MAX_DIGITS)?;
    if unscaled.len() > MAX_DIGITS / 2 {
        return None;
    }
    let text = BigInt::from_signed_bytes_be(unscaled).to_string();
    if scale <= 0 {
        return Some(text + &"0".repeat(zeros));
    }
    let (sign, digits) = text.strip_prefix('-').map_or(("", text.as_str()), |digits| ("-", digits));
    let padded = "0".repeat((zeros + 1).saturating_sub(digits.len())) + digits;
    let (whole, fraction) = padded.split_at_checked(padded.len() - zeros)?;
    Some(format!("{sign}{whole}.{fraction}"))
}

/// Counts the digits of a two's complement integer. Returns `None` if it is empty or has too many digits.
pub(crate) fn count_digits(unscaled: &[u8]) -> Option<usize> {
    format(unscaled, 0).filter(|_| !unscaled.is_empty()).map(|text| text.trim_start_matches('-').len())
}

/// Counts the leading bytes of a two's complement integer that only repeat its sign.
pub(crate) fn count_padding(unscaled: &[u8]) -> usize {
    unscaled.windows(2).take_while(|pair| matches!(pair, [0, 0..=0x7f] | [0xff, 0x80..=0xff])).count()
}

/// Counts the zeros that can be removed from the start of a number.
pub(crate) fn count_leading_zeros(text: &str) -> usize {
    let digits = text.trim_start_matches('-').as_bytes();
    digits.windows(2).take_while(|pair| matches!(pair, [b'0', b'0'..=b'9'])).count()
}

/// `unscaled` × 10 to the power of −`scale`.
pub(crate) struct Decimal {
    pub unscaled: BigInt,
    pub scale: i64,
}

impl Decimal {
    /// Parses text such as `-12.50` or `1.2e3`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let mut digits = whole.strip_prefix(['-', '+']).unwrap_or(whole).bytes().chain(fraction.bytes());
        if mantissa.len() > MAX_DIGITS || !digits.all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let scale = i64::try_from(fraction.len()).ok()? - i64::from(exponent.parse::<i16>().ok()?);
        Some(Self { unscaled: format!("{whole}{fraction}").parse().ok()?, scale })
    }

    /// Returns the same number with `scale` decimal places, or `None` if that would drop a digit.
    pub(crate) fn rescale(&self, scale: i64) -> Option<Self> {
        let shift = usize::try_from(scale.abs_diff(self.scale)).ok().filter(|shift| *shift <= MAX_DIGITS)?;
        let factor = BigInt::from(10).pow(u32::try_from(shift).ok()?);
        let unscaled = if scale >= self.scale {
            &self.unscaled * factor
        } else if (&self.unscaled % &factor).bits() == 0 {
            &self.unscaled / factor
        } else {
            return None;
        };
        Some(Self { unscaled, scale })
    }

    pub(crate) fn count_digits(&self) -> usize {
        self.unscaled.magnitude().to_string().len()
    }

    pub(crate) fn is_multiple_of(&self, divisor: &Self) -> bool {
        let scale = self.scale.max(divisor.scale);
        let (Some(number), Some(divisor)) = (self.rescale(scale), divisor.rescale(scale)) else {
            return false;
        };
        divisor.unscaled.bits() != 0 && (number.unscaled % divisor.unscaled).bits() == 0
    }
}
