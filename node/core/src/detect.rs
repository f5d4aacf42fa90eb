//! Phi-accrual failure detection for one stream (Hayashibara et al., 2004). The operator uses it
//! for its streams to the nodes, and a follower for its link to the primary.

use std::collections::VecDeque;
use std::fmt;

use crate::ids::Micros;

/// Silence shorter than this never counts as loss, so that a 500 ms pause or 300 ms of jitter does
/// not fail a live node.
pub const SILENCE_MIN_MS: u64 = 1_500;
/// Silence longer than this always counts as loss, whatever the observed intervals.
pub const SILENCE_MAX_MS: u64 = 10_000;
/// Suspicion level at which a silent stream is lost: one false positive in 10^8 heartbeats.
pub const PHI_LOST: f64 = 8.0;
/// Number of intervals in the detector's sliding window.
pub const DETECTOR_SAMPLES_MAX: usize = 100;
/// Lower bound of the standard deviation, so that a perfectly regular stream does not make the
/// detector oversensitive.
pub const DETECTOR_DEVIATION_MIN_MS: f64 = 100.0;

/// When silence counts as loss.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Thresholds {
    /// Suspicion level at which a stream is lost.
    pub phi: f64,
    /// Shorter silence never counts as loss.
    pub silence_min: Micros,
    /// Longer silence always counts as loss.
    pub silence_max: Micros,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            phi: PHI_LOST,
            silence_min: Micros::from_millis(SILENCE_MIN_MS),
            silence_max: Micros::from_millis(SILENCE_MAX_MS),
        }
    }
}

impl Thresholds {
    /// Whether `silence` with suspicion level `phi` counts as loss.
    #[must_use]
    pub fn exceeded_by(&self, silence: Micros, phi: f64) -> bool {
        silence >= self.silence_max || (silence >= self.silence_min && phi >= self.phi)
    }
}

/// How a stream was lost.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Loss {
    /// The connection was refused: nothing is listening. Takes effect immediately.
    Refused,
    /// No messages arrive.
    Silent {
        /// Time since the last message.
        silence: Micros,
        /// The suspicion level.
        phi: f64,
    },
}

/// Phi soon grows to infinity, and its value says nothing more far beyond every threshold.
const PHI_SHOWN_MAX: f64 = 100.0;

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused => f.write_str("connection refused"),
            Self::Silent { silence, phi } => {
                write!(f, "silent for {} ms ", silence.as_millis())?;
                if *phi > PHI_SHOWN_MAX {
                    write!(f, "(phi above {PHI_SHOWN_MAX})")
                } else {
                    write!(f, "(phi {phi:.1})")
                }
            }
        }
    }
}

/// The failure detector for one stream.
#[derive(Clone, Debug)]
pub struct Detector {
    /// Intervals between ping replies, in milliseconds.
    intervals: VecDeque<f64>,
    /// When the last message arrived; initially, when the stream was first dialed.
    last_arrival: Micros,
    /// When the last ping reply arrived.
    last_reply: Option<Micros>,
    /// The interval assumed until samples exist, in milliseconds.
    expected_ms: f64,
}

impl Detector {
    /// A detector for a stream that is dialed at `now` and pinged every `interval`.
    #[must_use]
    pub fn new(now: Micros, interval: Micros) -> Self {
        Self {
            intervals: VecDeque::new(),
            last_arrival: now,
            last_reply: None,
            expected_ms: millis(interval),
        }
    }

    /// Records a message. `regular` marks a ping reply, whose interval is added to the samples.
    pub fn record_arrival(&mut self, now: Micros, regular: bool) {
        if regular {
            if let Some(before) = self.last_reply {
                if self.intervals.len() == DETECTOR_SAMPLES_MAX {
                    self.intervals.pop_front();
                }
                self.intervals.push_back(millis(now.since(before)));
            }
            self.last_reply = Some(now);
        }
        self.last_arrival = self.last_arrival.max(now);
    }

    /// Records a heartbeat or its reply. Those that confirm reads come in quick succession, and would
    /// push the periodic ones out of the samples.
    pub fn record_heartbeat(&mut self, now: Micros) {
        let is_early = |before| 2.0 * millis(now.since(before)) < self.expected_ms;
        self.record_arrival(now, !self.last_reply.is_some_and(is_early));
    }

    /// Records a reconnect, so that the gap before it is not sampled as an interval.
    pub fn reconnected(&mut self) {
        self.last_reply = None;
    }

    /// Time since the last message.
    #[must_use]
    pub fn silence(&self, now: Micros) -> Micros {
        now.since(self.last_arrival)
    }

    /// The current suspicion level: `-log10` of the probability that a live stream is silent this
    /// long.
    #[must_use]
    pub fn phi(&self, now: Micros) -> f64 {
        let (mean, deviation) = self.distribution();
        phi_of((millis(self.silence(now)) - mean) / deviation)
    }

    /// The loss, if the stream has been silent for too long.
    #[must_use]
    pub fn lost(&self, now: Micros, thresholds: &Thresholds) -> Option<Loss> {
        let silence = self.silence(now);
        // The common case, which avoids a pass over the intervals.
        if !thresholds.exceeded_by(silence, f64::INFINITY) {
            return None;
        }
        let phi = self.phi(now);
        thresholds
            .exceeded_by(silence, phi)
            .then_some(Loss::Silent { silence, phi })
    }

    /// When the stream will count as lost if nothing more arrives. Used to set a timer.
    #[must_use]
    pub fn lost_at(&self, thresholds: &Thresholds) -> Micros {
        let (mean, deviation) = self.distribution();
        // A regular stream is lost at the minimum silence, so no search is needed.
        let shortest = thresholds.silence_min.min(thresholds.silence_max);
        if phi_of((millis(shortest) - mean) / deviation) >= thresholds.phi {
            return self.last_arrival.plus(shortest);
        }
        let mut low = 0.0_f64;
        let mut high = 40.0_f64;
        for _ in 0..40 {
            let middle = f64::midpoint(low, high);
            if phi_of(middle) < thresholds.phi {
                low = middle;
            } else {
                high = middle;
            }
        }
        let threshold = span(mean + high * deviation);
        let silence = threshold
            .max(thresholds.silence_min)
            .min(thresholds.silence_max);
        self.last_arrival.plus(silence)
    }

    /// Mean and standard deviation of the intervals, in milliseconds.
    fn distribution(&self) -> (f64, f64) {
        let mut count = 1.0;
        let mut sum = self.expected_ms;
        for interval in &self.intervals {
            count += 1.0;
            sum += interval;
        }
        let mean = sum / count;
        let mut squares = (self.expected_ms - mean).powi(2);
        for interval in &self.intervals {
            squares += (interval - mean).powi(2);
        }
        (
            mean,
            (squares / count).sqrt().max(DETECTOR_DEVIATION_MIN_MS),
        )
    }
}

/// The suspicion level of a silence `z` standard deviations above the mean, using the logistic
/// approximation of the normal distribution's tail.
fn phi_of(z: f64) -> f64 {
    let e = (-z * (1.5976 + 0.070_566 * z * z)).exp();
    if z > 0.0 {
        -(e / (1.0 + e)).log10()
    } else {
        -(1.0 - 1.0 / (1.0 + e)).log10()
    }
}

#[allow(
    clippy::cast_precision_loss,
    reason = "a process's uptime in milliseconds fits an f64"
)]
fn millis(span: Micros) -> f64 {
    span.0 as f64 / 1_000.0
}

#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "clamped to between zero and one hour"
)]
fn span(millis: f64) -> Micros {
    Micros((millis.clamp(0.0, 3_600_000.0) * 1_000.0) as u64)
}

#[cfg(test)]
mod tests;
