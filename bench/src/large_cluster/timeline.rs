//! Draws latency and repairs over time.

use super::results::{Results, Sample};
use crate::chart::{BLUE, INK, ORANGE, canvas, text};
use svg::node::element::{Polyline, Rectangle};

const WIDTH: f64 = 1000.0;
const LEFT: f64 = 70.0;
const PLOT_WIDTH: f64 = 860.0;
const TOP: f64 = 120.0;
const PANEL: f64 = 110.0;
/// The space above a panel, for its heading.
const GAP: f64 = 30.0;

type Series = (&'static str, &'static str, fn(&Sample) -> f64);
const PANELS: [Series; 3] = [
    ("The probe's longest wait in each second, ms", BLUE, |it| {
        it.wait_ms
    }),
    ("Replicas to repair", ORANGE, |it| it.lacking as f64),
    ("Replicas to delete", INK, |it| it.excess as f64),
];

pub(super) fn draw(results: &Results) -> svg::Document {
    let seconds = results.samples.len().max(1);
    let x = |second: f64| LEFT + PLOT_WIDTH * second / seconds as f64;
    let bottom = TOP + (PANEL + GAP) * PANELS.len() as f64;
    let mut chart = canvas(WIDTH, bottom + 30.0, &results.title());
    let mut label_x = 0.0_f64;
    for (outcome, fill) in results
        .outcomes
        .iter()
        .zip(["#eaeef2", "#f9fafb"].into_iter().cycle())
    {
        let (from, to) = (x(outcome.start), x(outcome.start + outcome.seconds));
        let band = Rectangle::new()
            .set("x", from)
            .set("y", TOP)
            .set("width", to - from)
            .set("height", bottom - TOP);
        // Short events would overwrite each other's labels.
        label_x = from.midpoint(to).max(label_x + 14.0);
        let label = text(0.0, 0.0, 11.0, &outcome.event).set(
            "transform",
            format!("translate({label_x:.0} {}) rotate(-55)", TOP - 4.0),
        );
        chart = chart.add(band.set("fill", fill)).add(label);
    }
    for ((heading, color, value), row) in PANELS.into_iter().zip(1..) {
        let base = TOP + (PANEL + GAP) * f64::from(row);
        let decades = results
            .samples
            .iter()
            .map(value)
            .fold(10.0, f64::max)
            .log10()
            .ceil();
        let y = |value: f64| base - PANEL * value.max(1.0).log10() / decades;
        for tick in (0..=decades as i32).map(|power| 10_f64.powi(power)) {
            chart = chart.add(
                text(LEFT - 6.0, y(tick) + 3.0, 10.0, &tick.to_string())
                    .set("text-anchor", "end")
                    .set("fill", INK),
            );
        }
        let points = results
            .samples
            .iter()
            .zip(0..)
            .map(|(it, second)| format!("{:.1},{:.0} ", x(f64::from(second)), y(value(it))));
        let line = Polyline::new()
            .set("points", points.collect::<String>())
            .set("fill", "none")
            .set("stroke", color);
        chart = chart
            .add(line)
            .add(text(LEFT + 4.0, base - PANEL - 8.0, 12.0, heading).set("fill", color));
    }
    for minute in (0..=seconds / 60).step_by(1 + seconds / 900) {
        chart = chart.add(
            text(
                x(minute as f64 * 60.0),
                bottom + 16.0,
                10.0,
                &format!("{minute} min"),
            )
            .set("fill", INK),
        );
    }
    chart
}
