//! What a token says of its user, and for how long.

use serde_json::Value;

use super::{Jwt, TokenError};

/// Clocks of issuer and broker may differ by so many seconds.
const CLOCK_SKEW: u64 = 30;

/// What a token has to say.
#[derive(Clone, Copy, Debug)]
pub struct Expected<'a> {
    /// Who issued it.
    pub issuer: Option<&'a str>,
    /// For whom it was made. There is always somebody: who is shown a token could use it at every other listener.
    pub audience: &'a str,
    /// Whether one that names no audience at all is taken, too.
    pub takes_unaddressed: bool,
    /// The claim with the user's name.
    pub user_claim: &'a str,
}

/// Whom a token proves, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The user's name.
    pub user: String,
    /// When the token ends, in seconds since 1970.
    pub expires: u64,
}

impl Jwt<'_> {
    /// Checks what a token says at a time, in seconds since 1970.
    ///
    /// # Errors
    /// It is over, or not meant for this broker.
    pub fn identity(&self, expected: Expected<'_>, now: u64) -> Result<Identity, TokenError> {
        let expires = self.time("exp").ok_or_else(|| TokenError::Missing("exp".to_owned()))?;
        if now >= expires.saturating_add(CLOCK_SKEW) {
            return Err(TokenError::Expired(now - expires));
        }
        let begins = match (self.claims.get("nbf"), self.time("nbf")) {
            (Some(_), None) => return Err(TokenError::Missing("nbf".to_owned())),
            (_, begins) => begins.unwrap_or(0),
        };
        if now.saturating_add(CLOCK_SKEW) < begins {
            return Err(TokenError::NotYetValid(begins - now));
        }
        if let Some(issuer) = expected.issuer
            && self.issuer() != Some(issuer)
        {
            return Err(TokenError::Issuer(self.issuer().unwrap_or_default().to_owned()));
        }
        let named = self.claims.get("aud").filter(|audience| !audience.is_null());
        if !(self.is_for(expected.audience) || named.is_none() && expected.takes_unaddressed) {
            let named = named.map_or_else(|| "none".to_owned(), Value::to_string);
            return Err(TokenError::Audience { expected: expected.audience.to_owned(), named });
        }
        let user = self.claims.get(expected.user_claim).and_then(Value::as_str).map(str::trim);
        match user.filter(|user| !user.is_empty()) {
            Some(user) => Ok(Identity { user: user.to_owned(), expires }),
            None => Err(TokenError::Missing(expected.user_claim.to_owned())),
        }
    }

    /// When it ends, in seconds since 1970, as it says itself.
    #[must_use]
    pub fn expires(&self) -> Option<u64> {
        self.time("exp")
    }

    /// Seconds since 1970; some issuers write fractions.
    fn time(&self, claim: &str) -> Option<u64> {
        let number = self.claims.get(claim)?;
        // Compared as text: a number may be too large for what JSON makes of it.
        number.as_u64().or_else(|| number.as_f64()?.trunc().to_string().parse().ok())
    }

    fn is_for(&self, audience: &str) -> bool {
        match self.claims.get("aud") {
            Some(Value::String(only)) => only == audience,
            Some(Value::Array(several)) => several.iter().any(|one| one.as_str() == Some(audience)),
            _ => false,
        }
    }
}
