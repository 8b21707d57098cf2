//! Medians, spreads and latencies.

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The highest latency that a histogram can hold, in nanoseconds. Larger values are clamped to it.
const LONGEST_NS: u64 = 600_000_000_000;
/// Histogram precision, in significant digits.
const DIGITS: u8 = 3;

/// A histogram of operation latencies.
#[derive(Clone, Debug)]
pub struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        Self(
            Histogram::new_with_bounds(1, LONGEST_NS, DIGITS)
                .expect("the histogram bounds are valid"),
        )
    }
}

impl Latencies {
    /// Adds one sample, clamped to between 1 ns and 10 minutes.
    pub fn record(&mut self, latency: Duration) {
        let ns = u64::try_from(latency.as_nanos()).unwrap_or(LONGEST_NS);
        self.0.saturating_record(ns.clamp(1, LONGEST_NS));
    }

    /// Adds all the samples from `other`.
    pub fn merge(&mut self, other: &Self) {
        self.0
            .add(&other.0)
            .expect("all histograms here have the same bounds");
    }

    /// The number of operations whose latency was recorded.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.len()
    }

    /// Returns the latency at quantile `quantile` (0 to 1), in microseconds.
    #[must_use]
    pub fn at_us(&self, quantile: f64) -> f64 {
        self.0.value_at_quantile(quantile) as f64 / 1e3
    }

    /// Returns the p50, p99, p99.9 and maximum latencies, or `None` if nothing was recorded.
    #[must_use]
    pub fn quantiles(&self) -> Option<Quantiles> {
        (self.count() > 0).then(|| Quantiles {
            p50_us: self.at_us(0.5),
            p99_us: self.at_us(0.99),
            p999_us: self.at_us(0.999),
            max_us: self.0.max() as f64 / 1e3,
            samples: self.count(),
        })
    }
}

/// Latency quantiles in microseconds, across all measured runs.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Quantiles {
    /// Median latency, in microseconds.
    pub p50_us: f64,
    /// 99th percentile latency, in microseconds.
    pub p99_us: f64,
    /// 99.9th percentile latency, in microseconds.
    pub p999_us: f64,
    /// Latency of the slowest operation, in microseconds.
    pub max_us: f64,
    /// The number of operations whose latency was recorded.
    pub samples: u64,
}

/// Returns the middle value, or the mean of the two middle values. Returns `None` if `values` is
/// empty.
#[must_use]
pub fn median(values: &[f64]) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    match sorted.len() {
        0 => None,
        odd if odd % 2 == 1 => Some(sorted[middle]),
        _ => Some(f64::midpoint(sorted[middle - 1], sorted[middle])),
    }
}

/// Returns the difference between the largest and smallest values as a fraction of the median.
/// Returns `None` if `values` is empty or the median is zero.
#[must_use]
pub fn spread(values: &[f64]) -> Option<f64> {
    let middle = median(values).filter(|middle| *middle != 0.0)?;
    let largest = values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    let smallest = values.iter().copied().fold(f64::INFINITY, f64::min);
    Some((largest - smallest) / middle.abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_handles_odd_and_even_lengths() {
        assert_eq!(median(&[]), None);
        assert_eq!(median(&[7.0]), Some(7.0));
        assert_eq!(median(&[9.0, 1.0, 5.0]), Some(5.0));
        assert_eq!(median(&[4.0, 1.0, 2.0, 100.0]), Some(3.0));
    }

    #[test]
    fn spread_is_relative_to_the_median() {
        assert_eq!(spread(&[]), None);
        assert_eq!(spread(&[0.0, 0.0]), None);
        assert_eq!(spread(&[5.0]), Some(0.0));
        assert_eq!(spread(&[8.0, 10.0, 12.0]), Some(0.4));
    }

    #[test]
    fn quantiles_cover_all_merged_runs() {
        let (mut a, mut b) = (Latencies::default(), Latencies::default());
        assert!(a.quantiles().is_none());
        (1..=500).for_each(|us| a.record(Duration::from_micros(us)));
        (501..=1000).for_each(|us| b.record(Duration::from_micros(us)));
        a.merge(&b);
        let quantiles = a.quantiles().unwrap();
        let assert_close = |actual: f64, expected: f64| {
            assert!((actual / expected - 1.0).abs() < 2e-3, "{actual}")
        };
        assert_close(quantiles.p50_us, 500.0);
        assert_close(quantiles.p99_us, 990.0);
        assert_close(quantiles.p999_us, 999.0);
        assert_close(quantiles.max_us, 1000.0);
        assert_eq!(quantiles.samples, 1000);
    }

    #[test]
    fn out_of_range_latency_is_clamped() {
        let mut latencies = Latencies::default();
        latencies.record(Duration::from_secs(100_000));
        latencies.record(Duration::ZERO);
        assert_eq!(latencies.count(), 2);
        assert!(latencies.at_us(1.0) >= LONGEST_NS as f64 / 1e3);
    }
}
