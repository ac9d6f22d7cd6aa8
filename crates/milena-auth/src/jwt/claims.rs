//! Validates a token's claims and extracts the user name and expiration time.

use serde_json::Value;

use super::{Jwt, TokenError};

/// Tolerated clock skew between issuer and broker, in seconds.
const CLOCK_SKEW: u64 = 30;

/// Requirements for a JWT's claims.
#[derive(Clone, Copy, Debug)]
pub struct Expected<'a> {
    /// The required issuer, if any.
    pub issuer: Option<&'a str>,
    /// The required audience. Without an audience check, any other service that receives a client's token
    /// could use that token to authenticate to the broker.
    pub audience: &'a str,
    /// Whether tokens without an `aud` claim are also accepted.
    pub takes_unaddressed: bool,
    /// The claim that holds the user name.
    pub user_claim: &'a str,
}

/// The identity that a valid JWT proves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The user name.
    pub user: String,
    /// Expiration time, in seconds since the Unix epoch.
    pub expires: u64,
}

impl Jwt<'_> {
    /// Validates the claims at `now`, in seconds since the Unix epoch.
    ///
    /// # Errors
    /// Fails if the token is outside its validity period, has the wrong issuer or audience, or lacks a claim.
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

    /// Returns the unverified `exp` claim, in seconds since the Unix epoch.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn expires(&self) -> Option<u64> {
        self.time("exp")
    }

    /// Returns a claim that is a string. This does not verify the token.
    #[must_use]
    pub fn text_claim(&self, claim: &str) -> Option<&str> {
        self.claims.get(claim)?.as_str()
    }

    /// Returns a time claim in whole seconds since the Unix epoch. Some issuers include a fraction.
    fn time(&self, claim: &str) -> Option<u64> {
        let number = self.claims.get(claim)?;
        // Convert through a string so that an out-of-range number is rejected instead of clamped.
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
