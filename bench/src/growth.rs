//! Charts that plot results against problem size.

use crate::report::number;
use svg::node::element::{Circle, Line, Polyline, Text};

const WIDTH: f64 = 640.0;
const HEIGHT: f64 = 380.0;
const LEFT: f64 = 80.0;
const RIGHT: f64 = 20.0;
const TOP: f64 = 50.0;
const BOTTOM: f64 = 50.0;
const LEGEND: f64 = 18.0;
const COLORS: [&str; 5] = ["#4a7ba6", "#b5543a", "#5c8a3c", "#7d5ba6", "#8a7a3c"];

/// A named series of (size, value) points, sorted by size.
pub type Series = (String, Vec<(f64, f64)>);

/// Draws several series in one chart. The size axis is logarithmic, and the value axis starts at 0.
#[must_use]
pub fn draw(title: &str, size: &str, figure: &str, series: &[Series]) -> svg::Document {
    let points = || series.iter().flat_map(|(_, points)| points.iter().copied());
    let min_size = points().map(|(x, _)| x).fold(f64::MAX, f64::min).max(1.0);
    let max_size = points().map(|(x, _)| x).fold(min_size * 1.01, f64::max);
    let top = points().map(|(_, y)| y).fold(f64::MIN_POSITIVE, f64::max) * 1.1;
    let x_of = |x: f64| {
        LEFT + (WIDTH - LEFT - RIGHT) * (x.max(1.0) / min_size).ln() / (max_size / min_size).ln()
    };
    let y_of = |y: f64| HEIGHT - BOTTOM - (HEIGHT - TOP - BOTTOM) * (y / top);
    let mut chart = svg::Document::new()
        .set(
            "viewBox",
            (0, 0, WIDTH, HEIGHT + LEGEND * series.len() as f64),
        )
        .set("width", WIDTH)
        .set("height", HEIGHT + LEGEND * series.len() as f64)
        .add(text(LEFT, 22.0, 15.0, "start", title))
        .add(text(LEFT, 40.0, 11.0, "start", figure))
        .add(text(WIDTH - RIGHT, HEIGHT - 12.0, 11.0, "end", size));
    for step in 0..=4 {
        let y = top * f64::from(step) / 4.0;
        chart = chart
            .add(line((LEFT, y_of(y)), (WIDTH - RIGHT, y_of(y)), "#dddddd"))
            .add(text(LEFT - 6.0, y_of(y) + 4.0, 11.0, "end", &number(y)));
    }
    let mut sizes: Vec<f64> = points().map(|(x, _)| x).collect();
    sizes.sort_by(f64::total_cmp);
    sizes.dedup();
    for x in sizes {
        chart = chart
            .add(line(
                (x_of(x), HEIGHT - BOTTOM),
                (x_of(x), HEIGHT - BOTTOM + 5.0),
                "#444444",
            ))
            .add(text(
                x_of(x),
                HEIGHT - BOTTOM + 18.0,
                11.0,
                "middle",
                &number(x),
            ));
    }
    for (index, (name, points)) in series.iter().enumerate() {
        let color = COLORS[index % COLORS.len()];
        let path: Vec<String> = points
            .iter()
            .map(|(x, y)| format!("{:.1},{:.1}", x_of(*x), y_of(*y)))
            .collect();
        let path = Polyline::new()
            .set("points", path.join(" "))
            .set("fill", "none")
            .set("stroke", color)
            .set("stroke-width", 2);
        chart = chart.add(path);
        for (x, y) in points {
            let dot = Circle::new()
                .set("cx", x_of(*x))
                .set("cy", y_of(*y))
                .set("r", 3.5)
                .set("fill", color);
            chart = chart
                .add(dot)
                .add(text(x_of(*x), y_of(*y) - 7.0, 10.0, "middle", &number(*y)));
        }
        let y = HEIGHT + LEGEND * index as f64;
        chart = chart
            .add(line((LEFT, y), (LEFT + 24.0, y), color))
            .add(text(LEFT + 30.0, y + 4.0, 12.0, "start", name));
    }
    chart
}

fn line(from: (f64, f64), to: (f64, f64), color: &str) -> Line {
    Line::new()
        .set("x1", from.0)
        .set("y1", from.1)
        .set("x2", to.0)
        .set("y2", to.1)
        .set("stroke", color)
        .set("stroke-width", 1.5)
}

fn text(x: f64, y: f64, size: f64, anchor: &str, content: &str) -> Text {
    Text::new(content)
        .set("x", x)
        .set("y", y)
        .set("font-size", size)
        .set("font-family", "sans-serif")
        .set("text-anchor", anchor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_point_has_a_dot_and_every_series_a_line() {
        let series = [
            (
                "full".to_owned(),
                vec![(1e5, 30.0), (1e6, 31.0), (1e7, 33.0)],
            ),
            ("<digest>".to_owned(), vec![(1e5, 0.1), (1e7, 0.1)]),
        ];
        let rendered = draw("cost", "blocks", "ns per replica", &series).to_string();
        assert_eq!(rendered.matches("<circle").count(), 5);
        assert_eq!(rendered.matches("<polyline").count(), 2);
        assert!(
            rendered.contains("&lt;digest&gt;") && !rendered.contains("NaN"),
            "{rendered}"
        );
        assert!(!draw("nothing", "", "", &[]).to_string().contains("NaN"));
    }
}
