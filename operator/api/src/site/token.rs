//! The token that a demoted site issues, and with which one other site may be promoted.

use std::fmt;
use std::str::FromStr;

use standby_core::{ClusterId, Epoch, Index, Loss, Position};

const VERSION: &str = "v1";

/// Proof that the home site has stopped accepting writes, and where its log ends.
///
/// It is not a secret. Its checksum only catches mistakes in copying, which could otherwise promote
/// a site that lacks writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The cluster that issued it.
    pub cluster_id: ClusterId,
    /// The only site that may use it.
    pub site: String,
    /// The epoch of the closing view.
    pub epoch: Epoch,
    /// The last entry of the log.
    pub last: Position,
    /// The data losses in the history, which the next home site must continue.
    pub loss: Option<Loss>,
}

/// Why a text is not a [`Token`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text does not have the form of a token.
    #[error("it is not a promotion token: copy .status.site.token from the demoted site")]
    Form,
    /// The text was altered.
    #[error("the token's checksum is wrong: copy .status.site.token from the demoted site again")]
    Checksum,
}

/// FNV-1a, 32 bits.
fn checksum(text: &str) -> String {
    let hash = text.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    format!("{hash:08x}")
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (loss_epoch, loss_total) = self.loss.map_or((0, 0), |loss| (loss.epoch.0, loss.total));
        let body = format!(
            "{VERSION}:{}:{}:{}:{}:{}:{loss_epoch}:{loss_total}",
            self.cluster_id, self.site, self.epoch.0, self.last.epoch.0, self.last.index.0
        );
        write!(f, "{body}:{}", checksum(&body))
    }
}

impl FromStr for Token {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let (body, sum) = text.trim().rsplit_once(':').ok_or(TokenError::Form)?;
        let parts: Vec<&str> = body.split(':').collect();
        let [
            VERSION,
            cluster,
            site,
            epoch,
            last_epoch,
            index,
            loss_epoch,
            total,
        ] = parts[..]
        else {
            return Err(TokenError::Form);
        };
        if sum != checksum(body) {
            return Err(TokenError::Checksum);
        }
        // The API server stores epochs as signed integers, and the next epoch must fit too.
        let number = |text: &str| {
            let number = text.parse::<u64>().ok().filter(|number| *number < 1 << 62);
            number.ok_or(TokenError::Form)
        };
        let loss = Loss {
            epoch: Epoch(number(loss_epoch)?),
            total: number(total)?,
        };
        Ok(Self {
            cluster_id: ClusterId(cluster.to_owned()),
            site: site.to_owned(),
            epoch: Epoch(number(epoch)?),
            last: Position::new(Epoch(number(last_epoch)?), Index(number(index)?)),
            loss: (loss.epoch.0 > 0).then_some(loss),
        })
    }
}
