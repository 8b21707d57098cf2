//! The elements that charts have in common.

use svg::node::element::{Rectangle, Text};

pub(crate) const INK: &str = "#57606a";
pub(crate) const BLUE: &str = "#2f6fad";
pub(crate) const ORANGE: &str = "#c8703c";

/// Returns a white chart with only a title.
pub(crate) fn canvas(width: f64, height: f64, title: &str) -> svg::Document {
    let background = Rectangle::new()
        .set("width", "100%")
        .set("height", "100%")
        .set("fill", "white");
    svg::Document::new()
        .set("viewBox", (0, 0, width, height))
        .set("width", width)
        .add(background)
        .add(text(16.0, 24.0, 15.0, title).set("font-weight", "bold"))
}

pub(crate) fn text(x: f64, y: f64, size: f64, content: &str) -> Text {
    Text::new(content)
        .set("x", x)
        .set("y", y)
        .set("font-size", size)
        .set("font-family", "sans-serif")
}
